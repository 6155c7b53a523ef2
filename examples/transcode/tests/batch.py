#!/usr/bin/env python3
"""Proves that `transcode run` converts a folder, repeats no finished work, and replaces only its own files.

It needs two cores, because films must finish while an encode is held.
"""

import argparse
import html
import os
import re
import shutil
import signal
import subprocess
import termios
import time
import traceback
from contextlib import suppress
from pathlib import Path

import batch_companions
import batch_copies
import batch_library
import batch_upgrade
from batch_fixture import ROOT, Case, Command, open_bucket, open_case, packets, until

REFUSED = 65


def folder(case: Case) -> None:
    """A folder with odd names and a broken film is converted through a kill. Later runs encode only new films."""
    odd, paths = os.fsdecode(b"c/line\nbreak \xff"), "in --output in/out"
    long = case.film("in/-a long.mp4", seconds=4)
    results = {
        "-a long.mp4": long,
        "a/b b/100%d 'x' \"ü\".mp4": case.film("in/a/b b/100%d 'x' \"ü\".MOV", sound=True),
        f"{odd}.mp4": case.film(f"in/{odd}.mkv"),
    }
    for name in "broken.mp4", "a/text.srt", "cover.jpg", "._a.mp4":
        case.write(f"in/{name}")
    sources = case.contents("in")

    hold, first = case.hold(long), case.start(paths=paths)
    first.until("only one chunk is left", lambda: case.is_held(long) and len(first.lines("done")) == 2)
    case.check_encoded(*results.values())
    assert case.has_ffmpeg()
    first.process.kill()
    first.exits(-signal.SIGKILL)
    until("no ffmpeg is left", lambda: not case.has_ffmpeg())
    assert "-a long.mp4" not in case.results("in/out")
    hold.unlink()

    resumed = case.start(paths=paths).ends(done=1, unchanged=2, failed=1)
    case.check_continued(long)
    assert "broken.mp4" in resumed.lines("failed")[0] and "Invalid data" in resumed.text()
    assert "3 other files left alone" in resumed.text()

    case.start(paths=paths).ends(unchanged=3, failed=1)
    case.check_encoded()

    added = results["a/added.mp4"] = case.film("in/a/added.mp4")
    sources["a/added.mp4"] = added.path.read_bytes()
    case.start(paths=paths).ends(done=1, unchanged=3, failed=1)
    case.check_encoded(added)
    case.check_results(results, "in/out")
    assert {name: it for name, it in case.contents("in").items() if not name.startswith("out/")} == sources
    assert [it.name for it in case.dir.glob("in/out/**/.*")] == [".transcode"]
    case.check_no_state()


def refusals(case: Case) -> None:
    """A batch that cannot succeed is refused with its reason, and creates nothing."""
    case.film("in/a.mp4")
    case.write("texts/a.srt")
    before = case.snapshot()
    for paths, *words in (
        ("in missing --output out", "missing"),
        ("texts --output out", "film"),
        ("in --output in",),
        ("in --output texts/../in/",),
        ("in --output out --crf 60", "--crf"),
        ("in --output out --ladder 144p:1M,72p", "--ladder"),
        ("in", "--output"),
    ):
        reason = case.start(paths=paths).exits(REFUSED).text("err")
        assert reason and all(it in reason for it in words), f"expected {words}"
        assert case.snapshot() == before


def forecast(case: Case, summary: str, paths: str = "in --output out") -> Command:
    before = case.snapshot()
    command = case.start("--dry-run", paths=paths).exits(0)
    assert command.text().rstrip().split("\n")[-1].startswith(summary), f"expected {summary}"
    assert case.snapshot() == before, "the dry run has written files"
    case.check_encoded()
    return command


def dry_run(case: Case) -> None:
    """A dry run finds the films, names their results, and writes nothing."""
    content = case.film("in/a/b.MOV").path.read_bytes()
    for name in "in/bare", "in/._b.mp4", "in/b.bak", "in/.hidden/c.mp4", "in/@eaDir/c.mp4", "far/c.mp4":
        case.write(name, content)
    case.write("in/README")
    (case.dir / "in/link").symlink_to("../far")
    (case.dir / "in/a/loop").symlink_to("..")
    (case.dir / "in/.cache").symlink_to("gone")
    command = forecast(case, "3 to transcode, 0 unchanged, 0 would fail")
    for word in "out/a/b.mp4", "out/bare.mp4", "out/link/c.mp4", ".hidden", "@eaDir":
        assert word in command.text() + command.text("err"), word
    for paths, count in ("in/a/b.MOV far --output out --report r.html", 2), ("in/a/b.MOV --output out/", 1):
        assert any("out/b.mp4" in it for it in forecast(case, f"{count} to transcode", paths).lines("transcode"))


def foreign_file(case: Case) -> None:
    """A file that the batch did not write stays, and its film fails."""
    case.film("in/a.mp4")
    foreign = case.write("out/a.mp4", b"mine")
    assert forecast(case, "0 to transcode, 0 unchanged, 1 would fail").lines("fails")
    for options in [], ["--retry"], ["--again"]:
        assert "out/a.mp4" in case.start(*options).ends(failed=1).text()
        assert foreign.read_bytes() == b"mine"
        case.check_encoded()


def late_foreign_file(case: Case) -> None:
    """A file that appears at the place of a result during the encode stays too."""
    film = case.film("in/a.mp4")
    hold, command = case.hold(film), case.start()
    command.until("the film is held", lambda: case.is_held(film))
    foreign = case.write("out/a.mp4", b"mine")
    hold.unlink()
    command.ends(failed=1)
    assert foreign.read_bytes() == b"mine"


def ctrl_c(case: Case) -> None:
    """Ctrl-C ends ffmpeg, and the same command encodes only the rest."""
    film = case.film("in/a.mp4", seconds=4)
    hold, command = case.hold(film), case.start()
    command.until("only one chunk is left", lambda: case.is_held(film))
    os.killpg(command.process.pid, signal.SIGINT)
    command.exits(1, 128 + signal.SIGINT, -signal.SIGINT)
    until("no ffmpeg is left", lambda: not case.has_ffmpeg())
    case.check_results({})
    hold.unlink()
    case.start().ends(done=1)
    case.check_continued(film)
    case.check_results({"a.mp4": film})
    case.check_no_state()


def obstacle(case: Case) -> None:
    """A film keeps its chunks while a file is in the way of its result. --again continues it too."""
    film = case.film("in/a.mp4", seconds=4)
    hold, command = case.hold(film), case.start("--again")
    command.until("only one chunk is left", lambda: case.is_held(film))
    command.process.kill()
    command.exits(-signal.SIGKILL)
    hold.unlink()
    foreign = case.write("out/a.mp4")
    case.start("--again").ends(failed=1)
    foreign.unlink()
    case.start("--again").ends(done=1)
    assert case.encodes()[film.rate] <= 2
    case.check_no_state()


def space(case: Case) -> None:
    """At most --at-once sources are stored, and no copy of a delivered film."""

    def picture(path: Path) -> bytes:
        return path.read_bytes()[packets(path)[1]]

    def stored(pictures: list[bytes]) -> list[int]:
        files = case.contents(".quorate").values()
        return [at for at, it in enumerate(pictures) if any(it in file for file in files)]

    def is_one_left() -> bool:
        assert len(found := stored(sources)) <= 2, f"the sources {found} are stored"
        return case.is_held(films[3]) and len(command.lines("done")) == 3

    films = [case.film(f"in/{name}.mp4") for name in "abcd"]
    sources = [picture(it.path) for it in films]
    hold, command = case.hold(films[3]), case.start("--at-once=2")
    command.until("only one film is left", is_one_left)
    results = [picture(case.dir / f"out/{name}.mp4") for name in "abc"]
    command.until("only its source is stored", lambda: stored(sources + results) == [3])
    hold.unlink()
    command.ends(done=4)
    case.check_no_state()


def refused_space(case: Case) -> None:
    """The copies of a refused film are freed, although one of its chunks was still running."""
    refused, other = case.film("in/a.mp4", seconds=2), case.film("in/b.mp4")
    (case.control / f"hold-{refused.rate}-1").touch()
    case.fail(refused)
    hold, command = case.hold(other), case.start("--at-once=1")
    command.until("the next film is held", lambda: case.is_held(other))
    picture = refused.path.read_bytes()[packets(refused.path)[1]]
    assert not [name for name, it in case.contents(".quorate").items() if picture in it]
    hold.unlink()
    command.ends(done=1, failed=1)


def full_disk(case: Case) -> None:
    """A full disk stops the batch with that reason, also at its start, and costs no chunks."""
    (state := case.dir / ".quorate").mkdir()
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=50m", "tmpfs", state], check=False).returncode:
        print("full_disk: skipped, because it cannot mount a disk")
        return
    case.stack.callback(lambda: subprocess.run(["umount", "--lazy", state], check=True))
    film = case.film("in/a.mp4", seconds=4)
    hold, command = case.hold(film), case.start()
    command.until("only one chunk is left", lambda: case.is_held(film))
    with suppress(OSError):
        (state / "filler").write_bytes(bytes(50 << 20))
    hold.unlink()
    assert "make room" in command.exits(1).text("err")
    assert "make room" in case.start().exits(1).text("err")
    (state / "filler").unlink()
    case.start().ends(done=1)
    assert case.encodes()[film.rate] <= 2


def missing_encoder(case: Case) -> None:
    """An ffmpeg without the encoder is refused before any work."""
    case.film("in/a.mp4")
    wrapper = case.base / "bin/ffmpeg"
    wrapper.write_text(wrapper.read_text().rstrip() + " | grep -v libx264\n")
    assert "libx264" in case.start().exits(os.EX_UNAVAILABLE).text("err")
    assert not (case.dir / "out").exists()


def no_able_worker(case: Case) -> None:
    """A picture that the encoder refuses fails one film, and an encoder that no worker has stops the batch."""
    wrapper = case.base / "bin/ffmpeg"
    refusal = """case "$*" in *' scale=256:144,setsar=1 '*) echo too small >&2; exit 1 ;; esac\nexec """
    wrapper.write_text(wrapper.read_text().replace("exec ", refusal))
    case.start_cluster(slots=2)
    case.film("in/a.mp4")
    case.film("in/b.mp4", more="-s 320x180")
    command = case.start("--encoder-option=tune=film", "--at-once=1").ends(done=1, failed=1)
    assert "with this size or depth" in command.text()
    options = "--encoder=h264_absent", "--encoder-option=b=1M", "--at-once=1"
    command = case.spawn(case.transcode, "run", "in", "--output=new", *options)
    assert "lacks the encoder h264_absent" in command.exits(os.EX_UNAVAILABLE).text("err")
    assert "0 failed, 2 unfinished" in command.text()
    (cancel,) = re.findall(r"quorate (pipeline cancel .*)", command.text("err"))
    case.spawn(case.quorate, *cancel.split()).exits(0)


def skips(case: Case) -> None:
    """Only another content, other settings, a missing result or --again repeat a film."""

    def is_skipped(*options: str) -> None:
        case.start(*options).ends(unchanged=1)
        case.check_encoded()

    def is_encoded(*options: str) -> None:
        case.start(*options).ends(done=1)
        case.check_encoded(film)
        case.check_results({"a.mp4": film})

    film = case.film("in/a.mp4")
    is_encoded()
    assert forecast(case, "0 to transcode, 1 unchanged").lines("unchanged")
    # The output of this batch is no input of another one.
    forecast(case, "1 to transcode", ". --output other")
    for option in "--drop=all", "--accept-damage", "--threads=2", "--report=r.html":
        is_skipped(option)
    film.path.touch()
    (case.dir / "out/a.mp4").touch()
    is_skipped()
    shutil.rmtree(case.dir / ".quorate", ignore_errors=True)
    is_skipped()
    original, case.dir = case.dir, Path(shutil.copytree(case.dir, case.base / "copy", copy_function=shutil.copy))
    is_skipped()
    case.dir = original
    (case.dir / "out/a.mp4").unlink()
    is_encoded()
    is_encoded("--again")
    before, film = film.path.stat(), case.film("in/a.mp4")
    os.utime(film.path, ns=(before.st_atime_ns, before.st_mtime_ns))
    is_encoded()
    is_encoded("--crf=20")


def edited_result(case: Case) -> None:
    """An edited result stays, even if its size and its modification time are the same."""
    case.film("in/a.mp4")
    case.start().ends(done=1)
    result = case.dir / "out/a.mp4"
    before, edited = result.stat(), result.read_bytes()[::-1]
    result.write_bytes(edited)
    os.utime(result, ns=(before.st_atime_ns, before.st_mtime_ns))
    for options in [], ["--crf=20"], ["--again"]:
        case.start(*options).ends(failed=1)
        assert result.read_bytes() == edited


def other_source(case: Case) -> None:
    """A film does not replace the result of another film with its name."""
    film, _ = case.film("in/a.mp4"), case.film("other/a.mp4")
    case.start().ends(done=1)
    case.start(paths="other --output out").ends(failed=1)
    case.check_results({"a.mp4": film})
    case.start().ends(unchanged=1)


def ladder(case: Case) -> None:
    """HLS gives a directory for each film. A shorter ladder removes the former rendition, and nothing else."""
    film = case.film("in/a/b.MOV")
    case.start("--package=hls", "--ladder=144p,72p").ends(done=1)
    case.write("out/a/b/notes.txt")
    before = case.results()
    assert "a/b/72p.m3u8" in before, before
    case.start("--package=hls", "--ladder=144p,72p").ends(unchanged=1)
    case.start("--package=hls", "--ladder=144p").ends(done=1)
    assert case.results() == {it for it in before if "72p" not in it}, case.results()
    assert case.frames("out/a/b/master.m3u8") == film.rate


def failed_check(case: Case) -> None:
    """A result that fails a check gets another name, and is repeated only with --retry or other settings."""
    film = case.film("in/a.mp4")
    for options, encodes in ([], True), ([], False), (["--retry"], True):
        assert "quality" in case.start("--quality=psnr=99", *options).ends(failed=1).text()
        assert bool(case.encodes()) == encodes, case.encodes()
        case.check_results({"a.failed.mp4": film})
    (link := case.dir / "in/z.mp4").symlink_to("../out/a.failed.mp4")
    assert "among the sources" in case.start().exits(REFUSED).text("err")
    link.unlink()
    case.start().ends(done=1)
    case.check_results({"a.mp4": film})


def damage(case: Case) -> None:
    """Films that a worker refuses stop no other film, and are repeated only with a new source or --retry."""
    damaged, refused, good = case.film("in/a.mp4", seconds=2), case.film("in/b.mp4"), case.film("in/c.mp4")
    content = bytearray(damaged.path.read_bytes())
    for packet in packets(damaged.path)[damaged.rate + 2 : -2]:
        middle = (packet.start + packet.stop) // 2
        content[middle : packet.stop] = bytes(packet.stop - middle)
    damaged.path.write_bytes(content)
    failure = case.fail(refused)
    first = case.start().ends(done=1, failed=2)
    assert case.encodes()[damaged.rate], "the damage was found before the encode"
    failure.unlink()
    for command in first, case.start().ends(unchanged=1, failed=2):
        assert "--accept-damage" in command.text() and "injected failure" in command.text()
    case.check_encoded()
    repaired = case.film("in/a.mp4")
    case.start().ends(done=1, unchanged=1, failed=1)
    case.start("--retry").ends(done=1, unchanged=2)
    case.check_results({"a.mp4": repaired, "b.mp4": refused, "c.mp4": good})
    case.check_no_state()


def changing_source(case: Case) -> None:
    """If a source changes during its encode, the old pictures never count as the result of the new ones."""
    old = case.film("in/a.mp4")
    hold, command = case.hold(old), case.start()
    command.until("the film is held", lambda: case.is_held(old))
    new = case.film("in/a.mp4")
    hold.unlink()
    command.exits(0, 1)
    case.start().exits(0)
    case.check_results({"a.mp4": new})
    case.check_no_state()


def report(case: Case) -> None:
    """One page names all films as text. It replaces an earlier report, but no other file."""
    case.film("in/<good>&.mp4")
    case.write("in/<broken>&.mp4")
    page = case.write("r.html", b"mine")
    assert "r.html" in case.start("--report=r.html").exits(1, REFUSED).text("err")
    assert page.read_bytes() == b"mine"
    case.check_encoded()
    page.unlink()
    for done in 1, 0:
        case.start("--report=r.html").ends(done=done, unchanged=1 - done, failed=1)
        for name in "good", "broken":
            assert f"<{name}>&" in html.unescape(page.read_text()) and f"<{name}>" not in page.read_text(), name


def one_film(case: Case) -> None:
    """One film with --local replaces its output, and is not repeated."""
    film, paths = case.film("a.mkv"), "a.mkv --output out/b.mp4 --no-compare"
    case.write("out/b.mp4")
    case.start(paths=paths).exits(0)
    case.check_encoded(film)
    assert "is unchanged" in case.start(paths=paths).exits(0).text()
    case.check_encoded()
    case.check_results({"b.mp4": film})
    case.check_no_state()


def lock(case: Case) -> None:
    """A running batch excludes a second one only for the same output."""
    film, _ = case.film("in/a.mp4"), case.film("other/b.mp4")
    hold, first = case.hold(film), case.start()
    first.until("the film is held", lambda: case.is_held(film))
    for paths in "in --output out", "other --output ./out/":
        assert case.start(paths=paths).exits(1, REFUSED, os.EX_TEMPFAIL).text("err")
        case.check_encoded()
    case.start(paths="other --output elsewhere").ends(done=1)
    hold.unlink()
    first.ends(done=1)
    case.check_results({"a.mp4": film})


def terminal(case: Case) -> None:
    """While a batch runs, a terminal shows its films, the time left and the saved bytes."""
    case.film("in/first.mp4")
    hold = case.hold(case.film("in/running.mp4"))
    screen, device = os.openpty()
    for end in screen, device:
        case.stack.callback(os.close, end)
    os.set_blocking(screen, False)
    termios.tcsetwinsize(device, (40, 160))
    case.env["TERM"] = "xterm"
    command = case.start(terminal=device)

    def shows(*patterns: str) -> bool:
        with suppress(BlockingIOError), command.log.with_suffix(".out").open("ab") as log:
            log.write(os.read(screen, 1 << 16))
        text = re.sub(r"\x1b\[[\d;?]*[A-Za-z]", "", command.text())
        return all(re.search(it, text) for it in patterns)

    patterns = r"first\.mp4", r"running\.mp4", r"\d ?\w* left(?! alone)", r"[1-9][\d.]* ?\w*B\b.* saved"
    command.until(f"the screen shows {patterns}", lambda: shows(*patterns))
    hold.unlink()
    until("the screen shows the summary", lambda: shows("2 transcoded, 0 unchanged, 0 failed"))
    command.exits(0)


def cluster(case: Case) -> None:
    """A batch runs on a cluster, with and without access to its blob store."""
    case.start_cluster()
    case.write("in/broken.mp4")
    results = {name: case.film(f"in/{name}") for name in ("a.mp4", "x/100% a.mp4")}
    case.start().ends(done=2, failed=1)
    case.check_encoded(*results.values())
    del case.env["QUORATE_BLOBS"]
    added = results["x/100% b.mp4"] = case.film("in/x/100% b.mp4", seconds=2, sound=True)
    case.start().ends(done=1, unchanged=2, failed=1)
    case.check_encoded(added)
    (case.dir / "out/a.mp4").unlink()
    case.start().ends(done=1, unchanged=2, failed=1)
    case.check_results(results)


def demand(case: Case) -> None:
    """A batch starts as many films as the workers take."""
    case.start_cluster(slots=8)
    films = {f"{name}.mp4": case.film(f"in/{name}.mp4") for name in "abcdef"}
    holds = [case.hold(film) for film in films.values()]
    command = case.start()
    command.until("all films are held", lambda: all(map(case.is_held, films.values())))
    for hold in holds:
        hold.unlink()
    command.ends(done=6)
    case.check_results(films)


def at_once(case: Case) -> None:
    """--at-once limits the films although slots are free, and the longest films start first."""
    case.start_cluster(slots=8)
    _, middle, long = (case.film(f"in/{seconds}.mp4", seconds) for seconds in (1, 2, 3))
    middle_hold, long_hold = case.hold(middle), case.hold(long)
    command = case.start("--at-once=2")
    command.until("the long films are held", lambda: case.is_held(middle) and case.is_held(long))
    case.check_encoded(middle, long)
    middle_hold.unlink()
    command.until("two films are done", lambda: len(command.lines("done")) == 2)
    assert "2.mp4" in command.lines("done")[0]
    long_hold.unlink()
    command.ends(done=3)


def from_bucket(case: Case) -> None:
    """A prefix in a bucket is read like a directory."""
    film, paths = case.film("a.mkv"), "s3://films/in --output out"
    objects = {"in/x/100% a.mkv": film.path, "in/a.srt": case.write("a.srt"), "inside/b.mkv": film.path}
    bucket = open_bucket(case, objects)
    assert "1 other file left alone" in case.start(paths=paths).ends(done=1).text()
    case.start(paths=paths).ends(unchanged=1)
    case.check_encoded()
    case.check_results({"x/100% a.mp4": film})
    assert "out/b.mp4" in forecast(case, "1 to transcode", "s3://films/inside/b.mkv --output out").text()
    assert set(bucket.names()) == set(objects)
    case.check_no_state()


def to_bucket(case: Case) -> None:
    """Results in a bucket are not repeated, and replace no foreign object."""
    film, _, paths = case.film("in/x/100% a.mkv"), case.film("in/b.mp4"), "in --output s3://films/out"
    bucket = open_bucket(case, {"out/b.mp4": case.write("foreign", b"mine")})
    case.start(paths=paths).ends(done=1, failed=1)
    case.check_no_state()
    case.start(paths=paths).ends(unchanged=1, failed=1)
    case.check_encoded()
    for key in bucket.names():
        bucket.evaluate(f"s3.download_file('films', {key!r}, {str(case.write(key))!r})")
    assert (case.dir / "out/b.mp4").read_bytes() == b"mine"
    (case.dir / "out/b.mp4").unlink()
    case.check_results({"x/100% a.mp4": film})


def pipeline(case: Case) -> None:
    """`quorate pipeline run` delivers each of two films."""
    films = [case.film(f"in/{name}.mp4", seconds=2, sound=True) for name in "ab"]
    (case.base / "bin/transcode").symlink_to(case.transcode)
    # The copy keeps the local state out of the checkout.
    shutil.copy(ROOT / "examples/transcode/pipeline.toml", case.dir)
    case.spawn(case.quorate, "pipeline", "run", "pipeline.toml", "in/*.mp4", "--local", "--to=out").exits(0)
    frames = sorted(case.frames(f"out/{it}") for it in case.results() if it.endswith(".mp4"))
    assert frames == [it.rate * it.seconds for it in films], f"{case.results()} have {frames} frames"


QUICK = [
    folder,
    refusals,
    dry_run,
    foreign_file,
    *batch_upgrade.QUICK,
    *batch_companions.QUICK,
    batch_copies.save_space,
]
ALL = [*QUICK, late_foreign_file, ctrl_c, space, skips, edited_result, other_source, ladder, failed_check, damage]
ALL += [obstacle, refused_space, full_disk, missing_encoder, no_able_worker]
ALL += [changing_source, report, one_film, lock, terminal, cluster, demand, at_once, from_bucket, to_bucket, pipeline]
ALL += [*batch_library.ALL, *batch_companions.OTHERS, *batch_copies.ALL, *batch_upgrade.OTHERS]


def main() -> None:
    tests = {it.__name__: it for it in ALL}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("transcode", type=Path)
    parser.add_argument("--quorate", type=Path, help="by default in the directory of transcode")
    parser.add_argument("--ffmpeg", type=Path, help="another ffmpeg than that on the PATH, next to its ffprobe")
    parser.add_argument("--full", action="store_true")
    parser.add_argument("--only", action="append", choices=tests, default=[])
    arguments = parser.parse_args()
    quorate = arguments.quorate or arguments.transcode.with_name("quorate")
    if arguments.ffmpeg:
        os.environ["PATH"] = f"{arguments.ffmpeg.absolute().parent}:{os.environ['PATH']}"
    # A background job of a shell ignores SIGINT, and its children would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    failed = []
    for test in [tests[it] for it in arguments.only] or (ALL if arguments.full else QUICK):
        start = time.monotonic()
        try:
            with open_case(arguments.transcode.resolve(), quorate.resolve()) as case:
                test(case)
            print(f"{test.__name__}: passed in {time.monotonic() - start:.1f} s", flush=True)
        except (AssertionError, LookupError, OSError, subprocess.TimeoutExpired):
            traceback.print_exc()
            failed.append(f"--only {test.__name__}")
    if failed:
        raise SystemExit(f"repeat the failed tests with {' '.join(failed)}")


if __name__ == "__main__":
    main()

"""The tests of `batch.py` for `--exclude`, `--sidecars` and the pictures of the report."""

import base64
import json
import os
import re
import shutil

from batch_fixture import Case, Command, open_bucket, run

REFUSED = 65
SIDECARS = "--sidecars"


def texts(case: Case, directory: str = "out") -> dict[str, bytes]:
    """Returns the files in the output other than films and records."""
    names = (name for name in case.results(directory) if not name.endswith((".mp4", ".m4s", ".m3u8", ".mpd")))
    return {name: (case.dir / directory / name).read_bytes() for name in names}


def dry_run(case: Case, *options: str) -> Command:
    before = case.snapshot()
    command = case.start("--dry-run", *options).exits(0)
    assert case.snapshot() == before, "the dry run has written files"
    return command


def exclude(case: Case) -> None:
    """An excluded film is not encoded, and its earlier result neither follows a copy of it nor loses its name."""
    film = case.film("in/a.mov")
    case.write("in/extras/broken.mp4")
    case.write("in/b[1].mp4")
    patterns = "--exclude=extras/", "--exclude=in/b[1].mp4"
    forecast = dry_run(case, *patterns, "--exclude=*.iso")
    assert forecast.lines("skip") == ["in/b[1].mp4 (--exclude in/b[1].mp4)", "in/extras/broken.mp4 (--exclude extras/)"]
    assert '"*.iso" matches no input' in forecast.text() and forecast.text().endswith("2 films excluded\n")
    case.start(*patterns).ends(done=1)
    shutil.copy(film.path, case.dir / "in/copy.mov")
    case.film("in/a.mkv")
    planned = dry_run(case, *patterns, "--exclude=/a.mov").lines("transcode")
    assert planned == ["in/a.mkv → out/a.mkv.mp4 (new)", "in/copy.mov → out/copy.mp4 (new)"], planned
    for pattern, reason in ("*.{mov,mp4,mkv}", "all films"), ("", "empty"):
        assert reason in case.start(f"--exclude={pattern}").exits(REFUSED).text("err")


def sidecars(case: Case) -> None:
    """The copies follow their sidecars and their film without an encode. Edited and foreign files stay."""
    case.film("in/d/film.mkv")
    case.film("in/d/film.2.mkv")
    for name in "film.en.srt", "film.nfo", "film-poster.jpg", "film.mkv.xmp", "film.2.srt", "other.srt":
        case.write(f"in/d/{name}", name.encode())
    case.write("out/d/film-poster.jpg", b"mine")
    options = SIDECARS, "--exclude=film.2.mkv"
    assert len(dry_run(case, *options).lines("sidecar")) == 3
    first = case.start(*options).ends(done=1)
    assert "no batch has written it" in first.lines("kept")[0] and "2 other files left alone" in first.text()
    copies = {"d/film.en.srt": b"film.en.srt", "d/film.nfo": b"film.nfo", "d/film.mp4.xmp": b"film.mkv.xmp"}
    copies["d/film-poster.jpg"] = b"mine"
    assert texts(case) == copies

    def repeat(*more: str) -> Command:
        command = case.start(*options, *more).ends(unchanged=1)
        case.check_encoded()
        assert texts(case) == copies, texts(case)
        return command

    odd = os.fsdecode(b"d/film.\xff.srt")
    for name in "in/d/film.en.srt", "in/d/film.nfo", f"in/{odd}":
        case.write(name, b"new")
    case.write("out/d/film.nfo", b"edited")
    (case.dir / "in/d/film.mkv.xmp").unlink()
    assert dry_run(case, *options).lines("remove") == ["out/d/film.mp4.xmp"]
    copies = {"d/film.en.srt": b"new", odd: b"new", "d/film.nfo": b"edited", "d/film-poster.jpg": b"mine"}
    assert "Sidecars: 2 copied, 0 unchanged, 1 removed, 2 kept" in repeat().text()
    assert not repeat("--exclude=*.srt").lines("removed")

    # A command without the option moves only the result, as does one that is killed after that.
    (case.dir / "in/d/film.nfo").unlink()
    (case.dir / "in/d").rename(case.dir / "in/e")
    assert case.start("--exclude=film.2.mkv").ends(unchanged=1).lines("moved") and texts(case) == copies
    copies = {"e/film.en.srt": b"new", f"e{odd[1:]}": b"new", "e/film-poster.jpg": b"film-poster.jpg"}
    copies |= {"d/film.nfo": b"edited", "d/film-poster.jpg": b"mine"}
    repeat()

    (case.dir / "in/e/film.mkv").rename(case.dir / "in/new.mkv")
    (case.dir / "in/e/film.en.srt").unlink()
    case.write("in/new.en.srt", b"renamed")
    copies = {"new.en.srt": b"renamed", "d/film.nfo": b"edited", "d/film-poster.jpg": b"mine"}
    repeat()
    assert not (case.dir / "out/e").exists()


def interrupted_sidecar(case: Case) -> None:
    """A copy that a kill left behind its record is replaced. An unreadable sidecar, or a deleted film, keeps its copy."""
    film, paths = case.film("in/a.mp4"), "in/a.mp4 --output out/"
    sidecar = case.write("in/a.srt", b"old")
    assert "with a slash" in case.start(SIDECARS, paths="in/a.mp4").exits(REFUSED).text("err")
    case.start(SIDECARS, paths=paths).ends(done=1)
    (file,) = case.dir.glob("out/.transcode/*.sidecar.json")
    former = json.loads(file.read_text())["written"]
    sidecar.write_bytes(b"newer")
    case.start(SIDECARS, paths=paths).ends(unchanged=1)
    record = json.loads(file.read_text())
    file.write_text(json.dumps(record | {"written": record["written"] + former}))
    case.write("out/a.srt", b"old")
    assert "sidecar in/a.srt → out/a.srt" in case.start(SIDECARS).ends(unchanged=1).text()
    sidecar.unlink()
    sidecar.symlink_to("missing")
    assert "in/a.srt" in case.start(SIDECARS).exits(1).lines("failed")[0]
    sidecar.unlink()
    film.path.unlink()
    case.film("in/b.mp4")
    case.start(SIDECARS).ends(done=1)
    assert texts(case) == {"a.srt": b"newer"}


def picture_sizes(case: Case) -> list[str]:
    sizes = []
    for jpeg in re.findall(r'base64,([^"]+)', (case.dir / "r.html").read_text()):
        file = case.write("picture.jpg", base64.b64decode(jpeg))
        sizes.append(run("ffprobe", "-v", "quiet", "-show_entries", "stream=width,height", "-of", "csv=p=0", file))
    return [size.strip() for size in sizes]


def pictures(case: Case) -> None:
    """The report shows the films of an earlier command in their displayed shape, and the next report reuses the pictures."""
    case.film("in/a.mp4", more="-vf setsar=9/8 -crf 51")
    upright = case.film("upright.mp4")
    turned = case.dir / "in/b.mp4"
    run("ffmpeg", "-i", upright.path, "-c", "copy", turned)
    # The matrix of the track header turns the film by a quarter.
    content = bytearray(turned.read_bytes())
    matrix = content.rindex(b"tkhd") + 44
    content[matrix : matrix + 20] = bytes.fromhex("00000000 00010000 00000000 ffff0000 00000000")
    turned.write_bytes(content)
    case.start().ends(done=2)
    case.start("--report=r.html").ends(unchanged=2)
    assert picture_sizes(case) == ["480,240"] * 2 + ["270,480"] * 2, picture_sizes(case)
    page = (case.dir / "r.html").read_text()
    (grown,) = re.findall(r'<tr class="grown">.*', page)
    assert "in/a.mp4" in grown
    (case.dir / "r.html").write_text(re.sub(r'base64,[^"]+', "base64,AAAA", page))
    case.start("--report=r.html").ends(unchanged=2)
    assert (case.dir / "r.html").read_text().count('base64,AAAA"') == 4


def companions_in_buckets(case: Case) -> None:
    """Patterns, sidecars and pictures work from a bucket to segments in a bucket."""
    film, text = case.film("a.mp4", seconds=2), case.write("a.srt", b"text")
    objects = {"in/a.mp4": film.path, "in/a.srt": text, "in/a.nfo": text, "in/x/b.mp4": text}
    bucket = open_bucket(case, objects)
    options, output = (SIDECARS, "--package=hls", "--report=r.html"), "--output s3://films/out"
    case.start(*options, "--exclude=s3://films/in/x", paths=f"s3://films/in {output}").ends(done=1)
    assert {"out/a/master.m3u8", "out/a.srt", "out/a.nfo"} <= set(bucket.names())
    assert picture_sizes(case) == ["480,270"] * 2
    bucket.evaluate("s3.delete_object(Bucket='films', Key='in/a.nfo')")
    again = case.start(*options, paths=f"s3://films/in/a.mp4 {output}").ends(unchanged=1)
    assert "0 copied, 1 unchanged, 1 removed" in again.text() and "out/a.nfo" not in bucket.names()


QUICK = [exclude, sidecars]
OTHERS = [interrupted_sidecar, pictures, companions_in_buckets]

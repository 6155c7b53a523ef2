#!/usr/bin/env python3
"""The tests of `batch.py` that continue what the releases have left, and the program that records that.

`batch_upgrade.py TRANSCODE DIRECTORY` records with the program of the newest release.
"""

import shutil
import signal
import sys
from contextlib import suppress
from pathlib import Path

import device_films
from batch_fixture import ROOT, Case, Film, open_case, until
from gallery import lost_facts

CORPUS = ROOT / "tests/corpus"
SMALL = "-crf 35"
# A film with this codec is encoded despite --copy-same-codec.
OTHER_CODEC = "-c:v mpeg4 -q:v 20"
OPTIONS = "--sidecars", "--copy-same-codec"
FINISHED_FILM = "in/plain.mkv --output one.mp4 --no-compare"
# The key of an unfinished film outside a batch covers the absolute path of its result.
FIXED_DIRECTORY = Path("/tmp/quorate-corpus")
UNFINISHED_FILM = f"alone.mp4 --output {FIXED_DIRECTORY}/two.mp4 --no-compare"
# The number of frames in a chunk, by which the encodes are counted.
UNFINISHED_IN_BATCH_RATE = 15
UNFINISHED_FILM_RATE = 16
JOB_DIRECTORIES = ".quorate/transcode/*/work/*/j*"
# Only a build with all features can move its clock.
TEN_YEARS_LATER = {"TEST_CLOCK_OFFSET_MS": str(10 * 365 * 86_400_000)}


def record(case: Case, out: Path) -> None:
    """Records a batch with results, a copy, a sidecar and a failure, and a film of its own. Each has an unfinished film too."""
    case.film("in/plain.mkv", sound=True, more=f"{SMALL} {OTHER_CODEC}")
    case.write("in/plain.en.srt", b"subtitles")
    device_films.iphone(case, "in/phone.MOV", more=SMALL)
    device_films.iphone_with_data(case, "in/data.MOV", more=f"{SMALL} {OTHER_CODEC}")
    damaged = case.film("in/damaged.mp4", seconds=2, sound=True, more=f"{SMALL} -movflags faststart")
    damaged.path.write_bytes(damaged.path.read_bytes()[:-6000])
    case.start(*OPTIONS).ends(done=3, failed=1)
    case.start(paths=FINISHED_FILM).exits(0)

    in_batch = device_films.iphone(case, "in/unfinished.MOV", seconds=3, more=f"{SMALL} {OTHER_CODEC}")
    kill_before_last_chunk(case, in_batch, *OPTIONS)
    alone = case.film("alone.mp4", seconds=3, sound=True, more=SMALL)
    create_fixed_directory(case)
    kill_before_last_chunk(case, alone, paths=UNFINISHED_FILM)
    assert (in_batch.rate, alone.rate) == (UNFINISHED_IN_BATCH_RATE, UNFINISHED_FILM_RATE)
    shutil.copytree(case.dir, out, ignore=shutil.ignore_patterns(".gitignore"))


def kill_before_last_chunk(case: Case, film: Film, *options: str, paths: str = "in --output out") -> None:
    interrupted = len(list(case.dir.glob(JOB_DIRECTORIES)))
    case.hold(film)
    command = case.start(*options, paths=paths)
    command.until("only one chunk is left", lambda: case.is_held(film))
    # A worker removes the directory of a job after its completion is in the log.
    command.until("the others are completed", lambda: len(list(case.dir.glob(JOB_DIRECTORIES))) == interrupted + 1)
    command.process.kill()
    command.exits(-signal.SIGKILL)
    until("no ffmpeg is left", lambda: not case.has_ffmpeg())


def create_fixed_directory(case: Case) -> None:
    """Waits until no other test has the directory, and removes it at the end of this one."""

    def is_created() -> bool:
        with suppress(FileExistsError):
            FIXED_DIRECTORY.mkdir(mode=0o700)
            return True
        return False

    until(f"{FIXED_DIRECTORY} is gone; remove it if no test is running", is_created)
    case.stack.callback(shutil.rmtree, FIXED_DIRECTORY)


def copy_recording(case: Case, version: str) -> dict[str, bytes]:
    """Returns the finished films of the batch."""
    shutil.copytree(CORPUS / version / "transcode", case.dir, dirs_exist_ok=True, copy_function=shutil.copy)
    # A worker refuses a directory that others can write to, and git does not keep the mode.
    for work in case.dir.glob(".quorate/transcode/*/work"):
        work.chmod(0o700)
    return {name: content for name, content in case.contents("out").items() if name.endswith(".mp4")}


def from_0_1_3(case: Case) -> None:
    """No finished film or chunk runs again, the failure is remembered, and the copy of a sidecar is still the batch's own."""
    finished = copy_recording(case, "0.1.3")
    case.write("in/plain.en.srt", b"corrected")
    assert "3 unchanged, 1 would fail" in case.start("--dry-run", *OPTIONS).exits(0, 1).text()
    batch = case.start(*OPTIONS).ends(done=1, unchanged=3, failed=1)
    assert case.encodes() == {UNFINISHED_IN_BATCH_RATE: 1}, case.encodes()
    assert finished.items() <= case.contents("out").items()
    assert not lost_facts(case.dir / "in/unfinished.MOV", case.dir / "out/unfinished.mp4")
    assert case.frames("out/unfinished.mp4") == 3 * UNFINISHED_IN_BATCH_RATE
    assert (case.dir / "out/plain.en.srt").read_bytes() == b"corrected"
    assert "data tracks (such as motion or GPS logs): 1 film" in batch.text()
    assert "--renew" not in batch.text()

    assert "is unchanged" in case.start(paths=FINISHED_FILM).exits(0).text()
    case.check_encoded()
    create_fixed_directory(case)
    case.start(paths=UNFINISHED_FILM).exits(0)
    assert case.encodes() == {UNFINISHED_FILM_RATE: 1}, case.encodes()
    assert case.frames(f"{FIXED_DIRECTORY}/two.mp4") == 3 * UNFINISHED_FILM_RATE
    case.check_no_state()


def from_0_1_2(case: Case) -> None:
    """No finished film or chunk runs again, the failed films get another try, and --renew adds the tags for galleries.

    The recording has three results, two failures, one film of a command of its own, and a film that lacks its last chunk.
    """
    finished = copy_recording(case, "0.1.2")
    first = case.start().ends(done=3, unchanged=3)
    # By their numbers of frames: overlapping.mkv, the short and the full chunk of recording.mkv, and one chunk of unfinished.MOV.
    assert case.encodes() == {14: 2, 15: 1, 16: 1}, case.encodes()
    assert finished.items() <= case.contents("out").items()
    assert not lost_facts(case.dir / "in/unfinished.MOV", case.dir / "out/unfinished.mp4")
    assert "data tracks (such as motion or GPS logs): 1 film" in first.text()

    assert "missing in 2 results of version 0.1.2" in first.text()
    assert lost_facts(case.dir / "in/phone.MOV", case.dir / "out/phone.mp4")
    renewed = case.follow_advice(first, "--renew").ends(unchanged=4)
    assert "2 renewed" in renewed.text() and "--renew" not in renewed.text()
    case.check_encoded()
    for name in "phone", "data":
        assert not lost_facts(case.dir / f"in/{name}.MOV", case.dir / f"out/{name}.mp4")
    for source in case.dir.glob("in/p*"):
        assert (case.dir / f"out/{source.stem}.mp4").stat().st_mtime_ns == source.stat().st_mtime_ns, source
    case.start("--subtitles=1").ends(unchanged=6)
    assert "is unchanged" in case.start(paths="in/plain.mp4 --output one.mp4 --no-compare").exits(0).text()
    case.check_no_state()


def from_0_1_2_years_later(case: Case) -> None:
    case.env |= TEN_YEARS_LATER
    from_0_1_2(case)


def from_0_1_3_years_later(case: Case) -> None:
    case.env |= TEN_YEARS_LATER
    from_0_1_3(case)


QUICK = [from_0_1_2, from_0_1_3]
OTHERS = [from_0_1_2_years_later, from_0_1_3_years_later]

if __name__ == "__main__":
    transcode, directory = (Path(it).resolve() for it in sys.argv[1:])
    with open_case(transcode, transcode.with_name("quorate")) as new_case:
        record(new_case, directory)

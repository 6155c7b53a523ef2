#!/usr/bin/env python3
"""The tests of `batch.py` that continue what version 0.1.2 has left, and the program that records that.

`batch_upgrade.py TRANSCODE DIRECTORY` records with the program of a release.
"""

import shutil
import signal
import sys
from pathlib import Path

import device_films
from batch_fixture import ROOT, Case, open_case, until
from gallery import lost_facts

CORPUS = ROOT / "tests/corpus/0.1.2/transcode"
SMALL = "-crf 35"
ONE_FILM = "in/plain.mp4 --output one.mp4 --no-compare"
# By their numbers of frames: overlapping.mkv, the short and the full chunk of recording.mkv, and one chunk of unfinished.MOV.
EXPECTED_ENCODES = {14: 2, 15: 1, 16: 1}
YEAR_MS = 365 * 24 * 3600 * 1000


def record(case: Case, out: Path) -> None:
    """Records three results, two failures, one film of a command of its own, and a film that lacks its last chunk."""
    case.film("in/plain.mp4", sound=True, more=SMALL)
    device_films.iphone(case, "in/phone.MOV", more=SMALL)
    device_films.iphone_with_data(case, "in/data.MOV", more=SMALL)
    case.start("--drop=data").ends(done=3)
    case.start(paths=ONE_FILM).exits(0)
    device_films.overlapping_cues(case, "in/overlapping.mkv", more=SMALL)
    device_films.interrupted_recording(case, "in/recording.mkv", more=SMALL)
    case.start().ends(unchanged=2, failed=3)
    unfinished = device_films.iphone(case, "in/unfinished.MOV", seconds=4, more=SMALL)
    case.hold(unfinished)
    command = case.start()
    command.until("only one chunk is left", lambda: case.is_held(unfinished))
    command.process.kill()
    command.exits(-signal.SIGKILL)
    until("no ffmpeg is left", lambda: not case.has_ffmpeg())
    shutil.copytree(case.dir, out, ignore=shutil.ignore_patterns(".gitignore"))


def upgrade(case: Case) -> None:
    """No finished film or chunk runs again, the failed films get another try, and --renew adds the tags for galleries."""
    shutil.copytree(CORPUS, case.dir, dirs_exist_ok=True, copy_function=shutil.copy)
    finished = {name: it for name, it in case.contents("out").items() if name.endswith(".mp4")}
    first = case.start().ends(done=3, unchanged=3)
    assert case.encodes() == EXPECTED_ENCODES, case.encodes()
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
    assert "is unchanged" in case.start(paths=ONE_FILM).exits(0).text()
    case.check_no_state()


def upgrade_years_later(case: Case) -> None:
    """The same with the clock ten years ahead. Only a build with all features can move it."""
    case.env["TEST_CLOCK_OFFSET_MS"] = str(10 * YEAR_MS)
    upgrade(case)


if __name__ == "__main__":
    transcode, directory = (Path(it).resolve() for it in sys.argv[1:])
    with open_case(transcode, transcode.with_name("quorate")) as new_case:
        record(new_case, directory)

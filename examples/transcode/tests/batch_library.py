"""The tests of `batch.py` with what a real library contains: clips of phones, several languages, and films that are renamed."""

import json
import os
import shutil
from pathlib import Path

import device_films
from batch_fixture import Case, Command, Film, open_bucket, run
from gallery import exiftool, lost_facts, seen_by_gallery


def tracks(film: Path) -> list[str]:
    """Returns the kind and the language of each track other than the picture."""
    streams = json.loads(run("ffprobe", "-v", "quiet", "-show_streams", "-of", "json", film))["streams"]
    return [f"{it['codec_type']} {it.get('tags', {}).get('language', 'und')}" for it in streams[1:]]


def repeats(case: Case, *options: str, films: tuple[Film, ...] = (), unchanged: int) -> Command:
    command = case.start(*options).ends(done=len(films), unchanged=unchanged)
    case.check_encoded(*films)
    return command


def phone_clip(case: Case) -> None:
    """The command of the README converts the clip of an iPhone, names what is left out, and keeps what galleries show."""
    film = device_films.iphone_with_data(case, "in/IMG_1.MOV")
    os.utime(film.path, (0, 1_152_360_000))
    command = case.start("--report=r.html").ends(done=1)
    result = case.dir / "out/IMG_1.mp4"
    assert set(seen_by_gallery(film.path)) == {"latitude", "longitude", "time", "make", "model", "Live Photo"}
    assert not lost_facts(film.path, result)
    assert result.stat().st_mtime == 1_152_360_000
    (record,) = case.dir.glob("out/.transcode/*.json")
    assert json.loads(record.read_text())["outcome"]["Ok"]["left_out"] == ["data"]
    assert "data tracks (such as motion or GPS logs): 1 film" in command.text()
    assert "data tracks" in (case.dir / "r.html").read_text()
    for option in "--drop=none", "--drop=afd":
        refused = case.start(option).ends(failed=1)
        assert "1 film needs an option" in refused.text()
        case.follow_advice(refused, "--drop").ends(unchanged=1)


def other_cameras(case: Case) -> None:
    """Galleries find the time, place and camera that other containers state."""
    created = "-metadata creation_time=2006-07-08T12:00:00Z"
    android = case.film("in/android.mov", more=f"{created} -metadata location=+51.5932-000.2431/ -metadata make=Oppo")
    windows = case.film("in/windows.wmv", more=f"-c:v wmv2 -q:v 2 {created}")
    camcorder = device_films.camcorder(case, "in/00001.MTS")
    case.film("in/remuxed.mkv", more=device_films.APPLE_KEYS)
    case.start().ends(done=4)
    for source, facts in (android.path, 4), (windows.path, 1), (camcorder, 2):
        assert len(seen_by_gallery(source)) == facts, seen_by_gallery(source)
        assert not lost_facts(source, case.dir / f"out/{source.stem}.mp4"), source
    assert seen_by_gallery(case.dir / "out/remuxed.mp4")["latitude"] == "48.8577"
    case.start("--package=mkv", paths="in/00001.MTS --output out/").ends(done=1)
    assert not lost_facts(camcorder, case.dir / "out/00001.mkv")


def edited_places(case: Case) -> None:
    """A place that an editor has corrected in the source stays corrected, and one that it removes from the result is gone."""
    corrected = case.film("in/corrected.mp4", more="-metadata location=-33.8584-070.2945/")
    exiftool("-overwrite_original", "-GPSCoordinates=1.5, 2.5", corrected.path)
    device_films.iphone(case, "in/phone.MOV")
    case.start().ends(done=2)
    assert seen_by_gallery(case.dir / "out/corrected.mp4") == {"latitude": "1.5", "longitude": "2.5"}
    result = case.dir / "out/phone.mp4"
    assert b"+48.8577" in result.read_bytes()
    exiftool("-overwrite_original", "-gps*=", result)
    assert b"+48.8577" not in result.read_bytes()


def containers(case: Case) -> None:
    """A film whose subtitles MP4 cannot hold becomes Matroska, unless an option or an extension asks for MP4."""
    plain, anime = case.film("in/plain.mkv"), device_films.overlapping_cues(case, "in/anime.mkv")
    assert "out/anime.mkv" in repeats(case, films=(plain, anime), unchanged=0).text()
    case.check_results({"plain.mp4": plain, "anime.mkv": anime})
    repeats(case, unchanged=2)
    repeats(case, "--package=mkv", films=(plain,), unchanged=1)
    (case.dir / "out/plain.mkv").unlink()
    repeats(case, unchanged=2)
    repeats(case, "--subtitles=none", films=(anime,), unchanged=1)
    assert case.frames("out/anime.mp4") and not tracks(case.dir / "out/anime.mp4")
    assert not (case.dir / "out/anime.mkv").exists()
    # The result of another film with that path stays.
    other = device_films.overlapping_cues(case, "in/plain.mkv")
    repeats(case, films=(other, anime), unchanged=0)
    case.check_results({"plain.mp4": plain, "plain.mkv": other, "anime.mkv": anime})
    repeats(case, unchanged=2)
    for paths, result in ("in/anime.mkv", "anime.quorate.mkv"), ("in/anime.mkv --output one.mp4", "one.mp4"):
        first = case.start("--no-compare", paths=paths).exits(0)
        assert ("overlaps between subtitles" in first.text()) == result.endswith("mp4")
        assert tracks(case.dir / result) == ["subtitle und"]
        assert f"{result} is unchanged" in case.start(paths=paths).exits(0).text()


def languages(case: Case) -> None:
    """Languages are preferences in a batch, and demands for one film."""
    two = "-map 0 -map 1 -map 1 -map 2 -metadata:s:a:0 language=ger -metadata:s:a:1 language=eng -metadata:s:s language=eng"
    both = case.film("in/both.mkv", sound=True, inputs=device_films.subtitles(case), more=two)
    case.film("in/untagged.mkv", sound=True)
    case.film("in/silent.mkv")
    command = case.start("--audio=en", "--subtitles=eng").ends(done=3)
    assert tracks(case.dir / "out/both.mp4") == ["audio eng", "subtitle eng"]
    assert tracks(case.dir / "out/untagged.mp4") == ["audio und"]
    assert command.text().count("No audio track matches") == 1 and "Warning" not in command.text()
    for _ in range(2):
        warned = repeats(case, "--audio=eng,jpn", "--subtitles=eng", unchanged=3).text()
        assert warned.count("Warning") == 1 and "no film has a track for --audio jpn" in warned
    repeats(case, "--audio=deu", films=(both,), unchanged=2)
    assert "1 (ger), 2 (eng)" in case.start("--audio=fre", paths="in/both.mkv").exits(os.EX_DATAERR).text("err")


def small_changes(case: Case) -> None:
    """An option repeats only the films whose result it changes."""
    silent, loud = case.film("in/silent.mp4"), case.film("in/loud.mp4", sound=True)
    repeats(case, films=(silent, loud), unchanged=0)
    for option in "--subtitles=none", "--eight-bit", "--ladder=1080p", "--crf=22", "--package=mp4":
        repeats(case, option, unchanged=2)
    repeats(case, "--audio-kbps=64", films=(loud,), unchanged=1)
    repeats(case, "--audio=none", films=(loud,), unchanged=1)
    repeats(case, "--audio=none", "--ladder=72p", films=(silent, loud), unchanged=0)


def same_stem(case: Case) -> None:
    """Two films with one stem both get a result, and the names of earlier results stay."""
    first = case.film("in/a.MOV")
    case.start().ends(done=1)
    second, third, fourth = case.film("in/a.mp4"), case.film("in/b.MOV"), case.film("in/b.mp4")
    repeats(case, films=(second, third, fourth), unchanged=1)
    results = {"a.mp4": first, "a.mp4.mp4": second, "b.MOV.mp4": third, "b.mp4": fourth}
    case.check_results(results)
    first.path.unlink()
    fourth.path.unlink()
    repeats(case, unchanged=2)
    results["b.avi.mp4"] = case.film("in/b.avi", more="-bf 0")
    case.start().ends(done=1, unchanged=2)
    case.film("other/a.mp4")
    results["c.mp4"] = case.film("other/c.mp4")
    assert "2 films have the same name" in case.start(paths="in other --output out").ends(1, 2, 2).text()
    case.check_results(results)


def renamed_sources(case: Case) -> None:
    """An unedited result moves with its source, if that is gone from a directory of the command and the new name is free."""
    names = "moved", "copied", "edited", "blocked"
    moved, copied, edited, blocked = (case.film(f"in/old/{name}.mp4") for name in names)
    case.start().ends(done=4)
    (case.dir / "in/new").mkdir()
    moved.path.rename(case.dir / "in/new/Show - 1.MOV")
    before = case.snapshot()
    assert case.start("--dry-run").exits(0).lines("move") == ["out/old/moved.mp4 → out/new/Show - 1.mp4"]
    assert case.snapshot() == before
    assert len(repeats(case, unchanged=4).lines("moved")) == 1
    assert not repeats(case, unchanged=4).lines("moved")

    shutil.copy(copied.path, case.dir / "in/new")
    for film in edited, blocked:
        film.path.rename(case.dir / "in/new" / film.path.name)
    with (case.dir / "out/old/edited.mp4").open("ab") as result:
        result.write(b"mine")
    foreign = case.write("out/new/blocked.mp4", b"mine")
    case.start().ends(done=2, unchanged=2, failed=1)
    assert foreign.read_bytes() == b"mine"
    foreign.unlink()
    # This command does not read the directory in which the source was.
    case.start(paths="in/new/blocked.mp4 --output out/").ends(done=1)
    kept = {"old/copied.mp4": copied, "old/edited.mp4": edited, "old/blocked.mp4": blocked, "blocked.mp4": blocked}
    case.check_results(kept | {"new/Show - 1.mp4": moved, "new/copied.mp4": copied, "new/edited.mp4": edited})


def renamed_in_bucket(case: Case) -> None:
    """A directory of segments moves too, also in a bucket. A source in a bucket is skipped if an option cannot change it."""
    film, paths = case.film("in/a.mp4"), "in --output s3://films/out"
    bucket = open_bucket(case, {"in/c.mp4": film.path})
    case.start("--package=hls", paths=paths).ends(done=1)
    before = {it for it in bucket.names() if it.startswith("out/a/")}
    film.path.rename(case.dir / "in/b.mp4")
    assert case.start("--package=dash", paths=paths).ends(unchanged=1).lines("moved")
    assert {it for it in bucket.names() if it.startswith(("out/a", "out/b"))} == {
        it.replace("/a/", "/b/") for it in before
    }
    case.start(paths="s3://films/in --output out").ends(done=1)
    case.start("--subtitles=none", paths="s3://films/in --output out").ends(unchanged=1)


def advice(case: Case) -> None:
    """The summary groups the failures by cause. The command of a group converts its films, and repeats no other."""
    case.film("real/good.mp4")
    (case.dir / "in").symlink_to("real")
    second = "-f lavfi -i smptebars=s=128x72:d=1"
    dashcams = [case.film(f"in/it's {name}.mp4", inputs=second, more="-map 0 -map 1") for name in "ab"]
    download = case.film("in/download.mkv", seconds=2)
    download.path.write_bytes(download.path.read_bytes()[:-2000])
    recording = device_films.interrupted_recording(case, "in/recording.mkv")
    case.write("in/empty.mp4", b"")
    first = case.start().ends(done=2, failed=4)
    for words in (
        "2 films need an option",
        "1 film is damaged",
        "1 film is not readable",
        "ends abruptly",
        "in/good.mp4",
    ):
        assert first.text().count(words) == 1, words
    assert case.frames("out/recording.mp4") == 2 * recording.rate - 1
    second_run = case.follow_advice(first, "--drop").ends(done=2, unchanged=2, failed=2)
    case.check_encoded(*dashcams)
    case.follow_advice(second_run, "--accept-damage").ends(done=1, unchanged=4, failed=1)
    case.start().ends(unchanged=5, failed=1)

    case.film("tiny/small.mp4", more="-s 48x32")
    refused = case.start("--codec=av1", paths="tiny --output av1").ends(failed=1)
    case.follow_advice(refused, "h264").ends(done=1)
    assert (case.dir / "av1/h264/small.mp4").exists()


ALL = [
    phone_clip,
    other_cameras,
    edited_places,
    containers,
    languages,
    small_changes,
    same_stem,
    renamed_sources,
    renamed_in_bucket,
    advice,
]

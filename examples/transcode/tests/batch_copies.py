"""The tests of `batch.py` for the options that copy instead of encoding, and for `--sdr`."""

import json
import re
import struct
from pathlib import Path

import device_films
from batch_fixture import Case, Command, run
from gallery import lost_facts

SMALL = "-crf 40"
HLG = "-pix_fmt yuv420p10le -color_primaries bt2020 -color_trc arib-std-b67 -colorspace bt2020nc"


def probe(film: Path, entries: str, streams: str = "v") -> str:
    report = run("ffprobe", "-v", "quiet", "-select_streams", streams, "-show_entries", entries, "-of", "csv=p=0", film)
    return " ".join(report.replace(",", " ").split())


def packets(film: Path, stream: str) -> list[tuple[float, str]]:
    """Returns the time from the first frame and the hash of each packet of a stream."""
    entries = "-show_entries", "packet=pts_time,data_hash", "-show_data_hash", "md5"
    report = json.loads(run("ffprobe", "-v", "quiet", "-select_streams", stream, *entries, "-of", "json", film))
    origin = float(probe(film, "stream=start_time").split()[0])
    return [(float(it["pts_time"]) - origin, it["data_hash"]) for it in report["packets"]]


def check_copied(source: Path, result: Path, stream: str) -> None:
    expected, found = packets(source, stream), packets(result, stream)
    assert [it[1] for it in found] == [it[1] for it in expected], f"{result} has other packets in {stream}"
    assert max(abs(a[0] - b[0]) for a, b in zip(found, expected)) < 0.002, f"{stream} has moved in {result}"


def forecast(case: Case, *options: str) -> Command:
    return case.start("--dry-run", *options).exits(0)


def save_space(case: Case) -> None:
    """The recipe of the README copies what has the codec, keeps what would grow, and does neither twice."""
    same = case.film("in/same.mp4", sound=True)
    small = case.film("in/small.webm", more="-c:v libvpx -crf 63 -b:v 10k")
    large = case.film("in/large.mkv", sound=True, more="-pix_fmt yuv444p -c:a eac3 -ac 6")
    options = "--copy-same-codec", "--only-if-smaller", "--audio-codec=copy"
    plan = forecast(case, *options)
    assert plan.lines("copy") == [
        "in/same.mp4 → out/same.mp4 (new; it is H.264 already; as a file if that is smaller)"
    ], plan.text()
    assert "its codec is vp8" in plan.text() and "2 to transcode, 1 to copy" in plan.text()
    case.start(*options).ends(done=3)
    case.check_encoded(small, large)
    check_copied(same.path, case.dir / "out/same.mp4", "v")
    check_copied(large.path, case.dir / "out/large.mp4", "a")
    assert (case.dir / "out/small.webm").read_bytes() == small.path.read_bytes()
    assert case.results() == {"same.mp4", "small.webm", "large.mp4"}
    case.start(*options).ends(unchanged=3)
    case.check_encoded()


def same_codec(case: Case) -> None:
    """A copy keeps rotation, tags and the trimmed end of a clip, and only the films that the option affects are repeated."""
    phone = device_films.iphone(case, "in/phone.MOV")
    stream = case.film("in/stream.ts", sound=True)
    trimmed = case.film("in/trimmed.mp4", seconds=2, more="-bf 3 -b_strategy 0")
    content = bytearray(trimmed.path.read_bytes())
    struct.pack_into(">I", content, content.rindex(b"elst") + 12, 1000 * (trimmed.rate + 2) // trimmed.rate)
    struct.pack_into(">I", content, content.rindex(b"tkhd") + 24, 1000 * (trimmed.rate + 2) // trimmed.rate)
    trimmed.path.write_bytes(content)
    other = case.film("in/other.avi", more="-c:v mpeg4")
    case.start().ends(done=4)
    copied = case.start("--copy-same-codec").ends(done=3, unchanged=1)
    case.check_encoded()
    assert copied.text().count("The video is copied") == 3
    check_copied(phone.path, case.dir / "out/phone.mp4", "v")
    assert not lost_facts(phone.path, case.dir / "out/phone.mp4")
    assert case.frames("out/stream.mp4") == stream.rate
    assert len(probe(case.dir / "out/trimmed.mp4", "frame=key_frame").split()) == trimmed.rate + 2
    case.start("--copy-same-codec", "--crf=30").ends(done=1, unchanged=3)
    case.check_encoded(other)
    case.start("--copy-same-codec", "--crf=30", "--ladder=72p").ends(done=4)


def hidden_margins(case: Case) -> None:
    """The copy of a Live Photo hides the same margins, with each version of ffmpeg."""
    film = case.film("in/live.mov")
    content = bytearray(film.path.read_bytes())
    aperture = struct.pack(">I4s8i", 40, b"clap", 224, 1, 128, 1, -16, 2, 8, 2)
    # The movie is at the end of the file, so no offset changes.
    for kind in b"moov", b"trak", b"mdia", b"minf", b"stbl", b"stsd", b"avc1":
        start = content.rindex(kind) - 4
        (size,) = struct.unpack_from(">I", content, start)
        struct.pack_into(">I", content, start, size + len(aperture))
    film.path.write_bytes(content[: start + size] + aperture + content[start + size :])
    assert "The video is copied" in case.start("--copy-same-codec").ends(done=1).text()
    result = (case.dir / "out/live.mp4").read_bytes()
    width, _, height, _, x, x_unit, y, y_unit = struct.unpack_from(">8i", result, result.index(b"clap") + 4)
    assert (width, height, x / x_unit, y / y_unit) == (224, 128, -8, 4)


def other_forms(case: Case) -> None:
    """The copy of a file does not outlive a change of its source, and a line names a result in the other container."""
    case.film("in/a.flv", more="-c:v flv -q:v 31")
    case.film("in/b.mkv", more=SMALL)
    case.start("--only-if-smaller").ends(done=2)
    assert "a.flv" in case.results()
    case.film("in/a.flv")
    case.film("in/b.mkv")
    case.start("--only-if-smaller", "--crf=40").ends(done=2)
    assert case.results() == {"a.mp4", "b.mp4"}
    assert "out/a.mp4 stays next to out/a.mkv" in case.start("--package=mkv").ends(done=2).text()
    assert case.results() == {"a.mp4", "b.mp4", "a.mkv", "b.mkv"}


def parameters_in_packets(case: Case) -> None:
    """Only a copy of HEVC whose header has the parameter sets is marked as such."""
    hevc = "-c:v libx265 -x265-params log-level=none:repeat-headers=1"
    case.film("in/usual.mp4", more=hevc)
    bare = case.film("in/bare.mp4", more=hevc).path
    content = bytearray(bare.read_bytes())
    start = content.rindex(b"hvcC") - 4
    (size,) = struct.unpack_from(">I", content, start)
    # The box ends after its fields, the last of which counts the parameter sets. These become a box of free space.
    struct.pack_into(">I", content, start, 31)
    struct.pack_into(">BI4s", content, start + 30, 0, size - 31, b"free")
    bare.write_bytes(content)
    case.start("--codec=hevc", "--copy-same-codec").ends(done=2)
    case.check_encoded()
    tags = [probe(case.dir / f"out/{name}.mp4", "stream=codec_tag_string") for name in ("usual", "bare")]
    assert tags == ["hvc1", "hev1"], tags


def only_if_smaller(case: Case) -> None:
    """The option replaces results that have grown without encoding again, follows a renamed source, and can be taken back."""
    case.film("in/large.mp4")
    small = case.film("in/small.wmv", more="-c:v wmv2 -q:v 31")
    case.film("in/stream.ts", sound=True, more=SMALL)
    case.start().ends(done=3)
    assert len(forecast(case, "--only-if-smaller").lines("copy")) == 2
    case.start("--only-if-smaller").ends(done=2, unchanged=1)
    case.check_encoded()
    (copy,) = case.dir.glob("out/small.*")
    assert copy.stat().st_size <= small.path.stat().st_size and probe(copy, "stream=codec_name") == "wmv2"
    assert (case.dir / "out/stream.mp4").stat().st_size < (case.dir / "in/stream.ts").stat().st_size

    flash = case.film("in/flash.flv", more="-c:v flv -q:v 31")
    case.start("--only-if-smaller").ends(done=1, unchanged=3)
    assert (case.dir / "out/flash.flv").read_bytes() == flash.path.read_bytes()
    flash.path.rename(case.dir / "in/moved.flv")
    assert "does not save a tenth" in forecast(case, "--only-if-smaller").text()
    case.start("--only-if-smaller").ends(unchanged=4)
    assert case.results() == {"large.mp4", copy.name, "stream.mp4", "moved.flv"}
    case.start().ends(done=3, unchanged=1)
    assert case.results() == {"large.mp4", "small.mp4", "stream.mp4", "moved.mp4"}


def never_undone(case: Case) -> None:
    """No copy undoes a size, segments, a conversion of the colors or a choice of tracks, or replaces its source."""
    case.film("in/a.mkv", sound=True, more=f"-crf 51 {HLG}")
    for number, option in enumerate(["--ladder=128p", "--sdr", "--audio=none", "--package=hls"]):
        command = case.start("--only-if-smaller", "--crf=1", option, paths=f"in --output out{number}").ends(done=1)
        assert ("are copied" in command.text()) == (option == "--audio=none"), command.text()
        assert (f"not copied, because {option.split('=')[0]}" in command.text()) == (number < 2), command.text()
    assert probe(case.dir / "out0/a.mp4", "stream=height") == "128"
    assert probe(case.dir / "out1/a.mp4", "stream=color_transfer") == "bt709"
    assert probe(case.dir / "out2/a.mp4", "stream=codec_name", "a") == ""
    source = case.film("own/b.flv", more="-c:v flv -q:v 31").path
    before = source.stat().st_ino
    case.start("--only-if-smaller", paths="own/b.flv --output own/").ends(done=1)
    assert source.stat().st_ino == before


def audio_copy(case: Case) -> None:
    """Copied sound stays in step if it starts early or late, and a track that does not fit becomes AAC with a note."""
    sine = "-f lavfi -i sine=d=2:r=48000"
    late = case.film("in/late.mkv", seconds=2, inputs=f"-itsoffset 0.4 {sine}", more="-c:a ac3")
    early = case.film("in/early.mkv", seconds=2, inputs=sine, more="-c:a eac3 -vf setpts=PTS+0.5/TB -fps_mode vfr")
    mixed = case.film("in/mixed.mkv", inputs=sine, more="-map 0 -map 1 -map 1 -c:a:0 pcm_s16le -c:a:1 flac")
    case.film("in/silent.mp4")
    case.start().ends(done=4)
    command = case.start("--audio-codec=copy").ends(done=3, unchanged=1)
    assert re.findall(r"Audio track .*", command.text()) == [
        "Audio track 1 (pcm_s16le) became AAC, because MP4 cannot hold it; --package mkv keeps it."
    ]
    check_copied(late.path, case.dir / "out/late.mp4", "a")
    check_copied(early.path, case.dir / "out/early.mp4", "a")
    check_copied(mixed.path, case.dir / "out/mixed.mp4", "a:1")
    command = case.start("--audio-codec=copy", "--package=mkv").ends(done=4)
    assert "became AAC" not in command.text()
    check_copied(late.path, case.dir / "out/late.mkv", "a")
    check_copied(mixed.path, case.dir / "out/mixed.mkv", "a:0")
    last_packets = [packets(it, "a")[-1] for it in (early.path, case.dir / "out/early.mkv")]
    assert abs(last_packets[0][0] - last_packets[1][0]) < 0.002, last_packets
    assert "became AAC" in case.start("--audio-codec=copy", "--package=hls", paths="in/late.mkv -o hls").exits(0).text()


def lossless_sound(case: Case) -> None:
    """The TrueHD of a disc makes the film Matroska, and a dry run names a track that would become AAC."""
    disc = case.film("in/disc.mkv", sound=True, more="-c:a truehd -ar 48000 -ac 2 -strict experimental")
    case.start("--audio-codec=copy").ends(done=1)
    check_copied(disc.path, case.dir / "out/disc.mkv", "a")
    assert "audio track 1 (truehd) becomes AAC" in forecast(case, "--audio-codec=copy", "--package=mp4").text()


def one_copy(case: Case) -> None:
    """One film is copied into the form that its name demands."""
    film = case.film("a.mp4", sound=True, more=SMALL)
    command = case.start("--copy-same-codec", "--report=r.html", paths="a.mp4 --output b.mkv").exits(0)
    case.check_encoded()
    assert re.search(r"copied video +ok", command.text()) and "The video is copied" in (case.dir / "r.html").read_text()
    check_copied(film.path, case.dir / "b.mkv", "v")
    assert "is unchanged" in case.start("--copy-same-codec", paths="a.mp4 --output b.mkv").exits(0).text()
    case.start("--only-if-smaller", "--no-compare", paths="a.mp4").exits(0)
    check_copied(film.path, case.dir / "a.quorate.mp4", "v")


def sdr(case: Case) -> None:
    """The note advises the option, which repeats only the HDR film. An ffmpeg without its filters fails before any work."""
    hdr = case.film("in/hdr.mp4", more=HLG)
    case.film("in/plain.mp4")
    assert "add --sdr" in case.start().ends(done=2).text()
    case.start("--sdr").ends(done=1, unchanged=1)
    case.check_encoded(hdr)
    assert probe(case.dir / "out/hdr.mp4", "stream=pix_fmt,color_transfer") == "yuv420p bt709"
    verify = case.transcode, "verify", "out/hdr.mp4", "--source", "in/hdr.mp4"
    case.spawn(*verify, "--sdr").exits(0)
    case.spawn(*verify).exits(1)
    wrapper = case.base / "bin/ffmpeg"
    wrapper.write_text(wrapper.read_text().replace("exec ", 'case "$*" in *-filters*) exit ;; esac\nexec '))
    assert "lacks the filter" in case.start("--sdr", paths="in --output new").exits(69).text("err")
    assert not (case.dir / "new").exists()


ALL = [
    same_codec,
    hidden_margins,
    other_forms,
    lossless_sound,
    parameters_in_packets,
    only_if_smaller,
    never_undone,
    audio_copy,
    one_copy,
    sdr,
]

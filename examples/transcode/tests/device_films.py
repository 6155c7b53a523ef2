"""Creates films with the tracks and tags that phones, camcorders and browsers write."""

import re
from pathlib import Path

from batch_fixture import Case, Film, run

APPLE_TAGS = {
    "location.ISO6709": "+48.8577+002.2950+035.000/",
    "creationdate": "2019-07-24T23:30:00+0200",
    "make": "Apple",
    "model": "iPhone",
    "content.identifier": "0A1B2C3D-0000-4000-8000-000000000001",
}
APPLE_KEYS = " ".join(f"-metadata com.apple.quicktime.{name}={value}" for name, value in APPLE_TAGS.items())
# The ID of a camcorder's message, and its entries with the local time 2011-07-24 23:30:09+02:00 and the maker Canon.
CAMCORDER = bytes.fromhex("17ee8c60f84d11d98cd60800200c9a66") + b"MDPM\x03"
CAMCORDER += bytes.fromhex("1804201107 1924233009 e010113001")


def rename_box(film: Film, old: bytes, new: bytes) -> None:
    start, _, end = film.path.read_bytes().rpartition(old)
    assert start, old
    film.path.write_bytes(start + new + end)


def subtitles(case: Case, first_end_ms: int = 300) -> str:
    """Returns the input of a subtitle track whose second cue starts at 400 ms."""
    path = case.base / "text.srt"
    path.write_text(f"1\n00:00:00,100 --> 00:00:00,{first_end_ms}\nA\n\n2\n00:00:00,400 --> 00:00:00,600\nB\n")
    return f"-i {path}"


def iphone(case: Case, name: str, seconds: int = 1, more: str = "") -> Film:
    options = f"-movflags use_metadata_tags {APPLE_KEYS} {more}"
    return case.film(name, seconds, sound=True, more=options)


def iphone_with_data(case: Case, name: str, more: str = "") -> Film:
    options = f"-movflags use_metadata_tags {APPLE_KEYS} -c:s mov_text -f mp4 {more}"
    film = case.film(name, sound=True, inputs=subtitles(case), more=options)
    rename_box(film, b"tx3g", b"mebx")
    rename_box(film, b"sbtl", b"meta")
    return film


def overlapping_cues(case: Case, name: str, more: str = "") -> Film:
    return case.film(name, inputs=subtitles(case, first_end_ms=900), more=more)


def interrupted_recording(case: Case, name: str, more: str = "") -> Film:
    """Returns a film of two seconds without its last frame."""
    film = case.film(name, seconds=2, more=f"-bf 0 -live 1 {more}")
    film.path.write_bytes(film.path.read_bytes()[:-20])
    return film


def camcorder(case: Case, name: str) -> Path:
    raw = case.film("raw.h264", more="-bf 0")
    message = b"\0\0\1\6\5" + bytes([len(CAMCORDER)]) + CAMCORDER + b"\x80"
    # It precedes the settings of x264, and each key frame.
    stream = re.sub(rb"(?=\0\0\x01[\x06\x65])", lambda _: message, raw.path.read_bytes())
    raw.path.write_bytes(stream)
    path = case.write(name)
    # The packets of a raw stream have no times. MP4 gets them from the rate.
    timed = case.base / "timed.mp4"
    run("ffmpeg", "-nostdin", "-y", "-r", raw.rate, "-i", raw.path, "-c", "copy", timed)
    run("ffmpeg", "-nostdin", "-y", "-i", timed, "-c", "copy", "-f", "mpegts", "-mpegts_m2ts_mode", "1", path)
    return path

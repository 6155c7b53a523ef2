"""Reads what a gallery shows about a clip, with exiftool, which Immich and PhotoPrism use."""

import json
import os
import re
import subprocess
from functools import cache
from pathlib import Path

# Each fact, and the tags of exiftool from which a gallery takes it, the preferred one first.
FACTS = {
    "latitude": ["GPSLatitude"],
    "longitude": ["GPSLongitude"],
    "time": ["CreationDate", "DateTimeOriginal", "CreateDate"],
    "make": ["Make", "AndroidMake"],
    "model": ["Model", "AndroidModel"],
    "lens": ["LensModel", "CameraLensModel"],
    "Live Photo": ["ContentIdentifier"],
    "capture rate": ["AndroidCaptureFps", "AndroidCaptureFPS"],
}


@cache
def find_exiftool() -> Path:
    script = Path(__file__).resolve().parents[3] / "tools/find-program.sh"
    return Path(subprocess.check_output([script, "exiftool"], text=True).strip())


def exiftool(*arguments: str | Path) -> bytes:
    program = find_exiftool()
    # That of conda-forge needs the perl next to it.
    env = os.environ | {"PATH": f"{program.parent}:{os.defpath}"}
    return subprocess.run([program, *arguments], env=env, capture_output=True, check=False).stdout


def seen_by_gallery(film: Path) -> dict[str, str]:
    # With a #, exiftool prints a number.
    names = [f"-{name}{'#' * name.startswith('GPS')}" for tags in FACTS.values() for name in tags]
    tags = json.loads(exiftool("-json", *names, film.absolute()))[0]
    facts = {}
    for fact, candidates in FACTS.items():
        values = [text for name in candidates if (text := plain(tags.get(name, "")))]
        if values:
            facts[fact] = values[0]
    return facts


def plain(value: object) -> str:
    """Returns a value without what differs between containers: digits beyond a meter, and the marks of UTC and summer time."""
    if isinstance(value, float):
        return f"{value:.5f}".rstrip("0").rstrip(".")
    text = re.sub(r"(\.\d+)?Z$| DST$", "", str(value).strip())
    text = re.sub(r"(?<=\d)T(?=\d)", " ", text)
    return "" if text.startswith(("0000:", "1970:01:01")) else text


def lost_facts(source: Path, result: Path) -> list[str]:
    """Returns the facts of a source that a gallery does not find in its result."""
    found = seen_by_gallery(result)
    wanted = seen_by_gallery(source)
    # exiftool reads the time of Matroska in UTC, and then the local one under the same name.
    if result.suffix == ".mkv":
        times = exiftool("-a", "-s3", "-DateTimeOriginal", result.absolute()).decode().splitlines()
        if "time" in wanted and wanted["time"] in map(plain, times):
            found["time"] = wanted["time"]
    return [fact for fact, value in wanted.items() if found.get(fact) != value]

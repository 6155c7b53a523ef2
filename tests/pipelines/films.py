"""Compares the results of examples/films with their sources."""

import json
import re
from pathlib import Path

from support import run

# The encoder loses less than this, so a frame below it is damaged or misplaced.
PSNR_MIN_DB = 28


def timestamps(film: Path, streams: str) -> list[int]:
    report = run("ffprobe", "-select_streams", streams, "-show_entries", "frame=pts", "-of", "json", film)
    return [frame["pts"] for frame in json.loads(report)["frames"]]


def sound(film: Path) -> str:
    return run("ffmpeg", "-nostdin", "-i", film, "-map", "0:a", "-f", "md5", "-") if timestamps(film, "a") else ""


def check_films(sources: Path, results: Path) -> dict[Path, bytes]:
    """Checks that each source has a result with its path, its frames and its sound. Returns the results."""
    names = {it.relative_to(sources) for it in sources.rglob("*.mkv")}
    found = {it.relative_to(results): it.read_bytes() for it in results.rglob("[!.]*") if it.is_file()}
    assert names and names == set(found), f"expected {names}, and found {set(found)}"
    for name in names:
        source, result = sources / name, results / name
        for streams in "v", "a":
            assert timestamps(source, streams) == timestamps(result, streams), f"{name}: other frames in {streams}"
        assert sound(source) == sound(result), f"{name}: another sound"
        report = run("ffmpeg", "-nostdin", "-i", source, "-i", result, "-lavfi", "psnr=f=-", "-f", "null", "-")
        worst = min(float(it) for it in re.findall(r"psnr_avg:(\S+)", report))
        assert worst > PSNR_MIN_DB, f"{name}: a frame has only {worst} dB"
    return found

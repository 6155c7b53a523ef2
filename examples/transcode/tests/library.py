#!/usr/bin/env python3
"""Converts a directory of real films with the command of the README, and prints how many succeeded.

It also compares what exiftool finds in each source and in its result. It fails unless all is well.
"""

import argparse
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from gallery import lost_facts


def convert(transcode: Path, films: Path, directory: Path, options: list[str]) -> str:
    """Runs the batch in a directory, and shows and returns its output."""
    command = [str(transcode), "run", str(films), "--output", "out/", "--local", *options]
    lines = []
    with subprocess.Popen(command, cwd=directory, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout
        for line in process.stdout:
            print(line, end="", flush=True)
            lines.append(line)
    return "".join(lines)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("transcode", type=Path)
    parser.add_argument("films", type=Path)
    parser.add_argument("options", nargs=argparse.REMAINDER, help="further options of transcode run")
    arguments = parser.parse_args()
    version = subprocess.check_output(["ffmpeg", "-version"], text=True).split()[2]
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        output = convert(arguments.transcode.resolve(), arguments.films.resolve(), directory, arguments.options)
        counts = re.search(r"^(\d+) transcoded, \d+ unchanged, (\d+) failed", output, re.MULTILINE)
        if not counts:
            sys.exit("the batch has not ended with a summary")
        changed = 0
        for source, result in re.findall(r"^done +(.*) → (.*) \(.* → .*\)$", output, re.MULTILINE):
            if os.path.isfile(source) and (lost := lost_facts(Path(source), directory / result)):
                print(f"{source}: exiftool does not find the same {', '.join(lost)} in its result")
                changed += 1
    done, failed = map(int, counts.groups())
    print(f"{done} of {done + failed} films converted with ffmpeg {version}; galleries miss something in {changed}")
    sys.exit(1 if failed or changed else 0)


if __name__ == "__main__":
    main()

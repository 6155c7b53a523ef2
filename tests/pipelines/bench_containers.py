#!/usr/bin/env python3
"""Compares a local run of a stage with an image against `xargs -P2 docker run --rm`. No round has a cache."""

import argparse
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from engines import Engine
from support import ENVIRONMENT

PIPELINE = """[[stages]]
name = "upper"
image = "{image}"
shell = 'tr a-z A-Z < "$WORK_INPUT" > "$WORK_OUTPUT_DIR/$WORK_INPUT_STEM.txt"'
"""


def measure(command: list[str], directory: Path, texts: dict[str, str]) -> float:
    """Returns the seconds of a command that receives the names on stdin, and must write the right results."""
    for name in "in", "out":
        (directory / name).mkdir()
    for name, text in texts.items():
        (directory / "in" / name).write_text(text)
    start = time.monotonic()
    done = subprocess.run(
        command, cwd=directory, env=ENVIRONMENT, input="\n".join(texts), capture_output=True, text=True, check=False
    )
    seconds = time.monotonic() - start
    assert done.returncode == 0, f"{command} exited with {done.returncode}:\n{done.stderr[-2000:]}"
    found = {it.name: it.read_text() for it in directory.glob("out/[!.]*")}
    assert found == {name: text.upper() for name, text in texts.items()}, f"the results of {command} are wrong"
    return seconds


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quorate", type=Path, help="an optimized build of the program quorate")
    parser.add_argument("--engine", default="docker")
    parser.add_argument("--files", type=int, default=100, help="input files (default: %(default)s)")
    parser.add_argument("--rounds", type=int, default=3, help="measurements of each contender (default: %(default)s)")
    parser.add_argument("--dir", default=".", help="where both write; use a disk, because memory needs no sync")
    arguments = parser.parse_args()
    if arguments.files < 1 or arguments.rounds < 1:
        parser.error("use at least 1 file and 1 round")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    texts = {f"{it}.txt": f"text {it}\n" * 100 for it in range(arguments.files)}
    rounds: dict[str, list[float]] = {"Quorate": [], "xargs": []}
    with ExitStack() as stack:
        base = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=arguments.dir))).resolve()
        engine = Engine(stack, arguments.engine, base)
        stack.callback(engine.remove_containers, base)
        image = engine.image()
        # Neither contender pays for the first start.
        engine("run", "--rm", image, "sh", "-c", ":")
        quorate = [str(arguments.quorate.resolve()), "pipeline", "run", "upper.toml", "in/*.txt", "--local"]
        quorate += ["--slots=2", "--to=out", f"--engine={engine.program}"]
        for number in range(arguments.rounds):
            for name in sorted(rounds, reverse=bool(number % 2)):
                directory = Path(tempfile.mkdtemp(dir=base))
                (directory / "upper.toml").write_text(PIPELINE.format(image=image))
                xargs = ["xargs", "-P2", "-n1", engine.program, "run", "--rm", f"--volume={directory}:/data", image]
                xargs += ["sh", "-euc", 'tr a-z A-Z < "/data/in/$0" > "/data/out/$0"']
                rounds[name].append(measure(xargs if name == "xargs" else quorate, directory, texts))
                print(f"round {number + 1}, {name}: {rounds[name][-1]:.2f} s", file=sys.stderr)
    print(f"| {arguments.files} files | Median in s | Ratio | Each round in s |\n| --- | --- | --- | --- |")
    for name, times in rounds.items():
        median, each = statistics.median(times), ", ".join(f"{it:.2f}" for it in times)
        print(f"| {name} | {median:.2f} | {median / statistics.median(rounds['xargs']):.2f} | {each} |")


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Compares the time of a run without changes with that of Snakemake. Both have done all the work once before."""

import argparse
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from counts import SETTLED_S, Films
from projects import Project
from support import ENVIRONMENT

SNAKEFILE = """FILMS = glob_wildcards("in/{film}.mkv").film

rule index:
    input: expand("out/{film}.{ext}", film=FILMS, ext=["jpg", "mp4"])
    output: "out/index.txt"
    shell: "echo index - >> ../commands; exec > {output}; echo Films; cat out/*/* | LC_ALL=C sort"

rule thumbnail:
    input: "in/{film}.mkv"
    output: "out/{film}.jpg"
    shell: "echo thumbnail - >> ../commands; head -n 1 {input} > {output}"

rule encode:
    input: "in/{film}.mkv", "logo.png"
    output: "out/{film}.mp4"
    params: crf=23
    shell: "echo encode - >> ../commands; exec > {output}; cat {input}; echo {params.crf}"
"""


def measure(films: Films, command: list[str], jobs: int) -> float:
    """Returns the seconds of a run, which must start this number of commands and leave the right results."""
    project = films.project
    project.clear_log()
    env = ENVIRONMENT | {"XDG_CACHE_HOME": str(project.base / "cache")}
    # Without its bytecode, Snakemake would compile itself in each run.
    env.pop("PYTHONDONTWRITEBYTECODE", None)
    start = time.monotonic()
    done = subprocess.run(command, cwd=project.dir, env=env, capture_output=True, text=True, check=False)
    seconds = time.monotonic() - start
    assert done.returncode == 0, f"{command} exited with {done.returncode}:\n{done.stderr[-2000:]}"
    assert len(project.logged()) == jobs, f"{command} has started {len(project.logged())} commands, not {jobs}"
    project.check_results(films.results(films.crf))
    return seconds


def print_table(rounds: dict[str, list[float]]) -> None:
    print("| Run without changes | Median in s | Ratio | Each round in s |")
    print("| --- | --- | --- | --- |")
    for name, times in rounds.items():
        median, each = statistics.median(times), ", ".join(f"{it:.2f}" for it in times)
        ratio = f"{median / statistics.median(rounds['Snakemake']):.2f}" if "Snakemake" in rounds else ""
        print(f"| {name} | {median:.2f} | {ratio} | {each} |")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quorate", type=Path, help="an optimized build of the program quorate")
    parser.add_argument("snakemake", type=Path, help="the program snakemake")
    parser.add_argument("--films", type=int, default=2000, help="input files (default: %(default)s)")
    parser.add_argument("--rounds", type=int, default=7, help="measurements of each contender (default: %(default)s)")
    parser.add_argument("--only", choices=("Quorate", "Snakemake"), help="measure only this one")
    parser.add_argument("--dir", default=".", help="where both write; use a disk, because memory needs no sync")
    arguments = parser.parse_args()
    if arguments.films < 1 or arguments.rounds < 1:
        parser.error("use at least 1 film and 1 round")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    quorate = arguments.quorate.resolve()
    commands = {
        "Quorate": [str(quorate), "pipeline", "run", "films.toml", "in/**/*.mkv", "--local", "--to=out"],
        # The first run is real, because `--touch` sleeps for 0.1 s in each job. This scheduler needs no solver.
        "Snakemake": [str(arguments.snakemake.absolute()), "--cores=all", "--scheduler=greedy"],
    }
    order = [name for name in commands if arguments.only in (None, name)]
    rounds: dict[str, list[float]] = {name: [] for name in order}
    with ExitStack() as stack:
        base = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=arguments.dir))).resolve()
        films = {name: Films(Project(stack, quorate, base / name), arguments.films) for name in order}
        for it in films.values():
            it.project.write(it.files() | {"Snakefile": SNAKEFILE})
        time.sleep(SETTLED_S)
        for number in range(arguments.rounds + 1):
            for name in order:
                seconds = measure(films[name], commands[name], 0 if number else 2 * arguments.films + 1)
                print(f"round {number}," if number else "first run,", f"{name}: {seconds:.2f} s", file=sys.stderr)
                if number:
                    rounds[name].append(seconds)
            order.reverse()
    print_table(rounds)


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Checks the examples of the user docs against the real programs, package, chart and crates, without running them.

This covers the examples that no test can follow, because they need a cluster, a film or an application of the reader.
It needs a Python with the package `quorate`, and helm.
"""

import argparse
import sys
import time
from collections.abc import Callable
from pathlib import Path

import chart_values
import command_lines
import definitions
import python_names
import rust_code
from manual import ROOT, Manual, Verdict


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the directory with quorate and transcode")
    parser.add_argument("artifacts", type=Path, help="the messages in JSON of the `cargo build` of these programs")
    parser.add_argument("--source", type=Path, default=ROOT, help="the source tree with the docs, if it is another")
    arguments = parser.parse_args()
    manual = Manual.read(arguments.source.resolve())
    programs = arguments.programs.resolve()
    checks: dict[str, Callable[[], list[Verdict]]] = {
        "command lines": lambda: command_lines.check_commands(manual, programs),
        "settings": lambda: command_lines.check_variables(manual, programs),
        "pipelines": lambda: definitions.check_pipelines(manual, programs),
        "fan-outs": lambda: definitions.check_fanouts(manual, programs),
        "values of the chart": lambda: chart_values.check(manual),
        "names of Python": lambda: python_names.check(manual),
        "pieces of Rust": lambda: rust_code.check(manual, arguments.artifacts),
    }
    failed = False
    for name, check in checks.items():
        started = time.monotonic()
        verdicts = check()
        problems = [f"{verdict.example}\n{verdict.problem}" for verdict in verdicts if verdict.problem]
        if not verdicts:
            problems.append("the docs have no such example, so the search for them is broken")
        for problem in problems:
            print(f"FAIL: {name}: {problem}", flush=True)
        if problems:
            failed = True
        else:
            print(f"ok: {len(verdicts)} {name} ({time.monotonic() - started:.0f} s)", flush=True)
    sys.exit(failed)


if __name__ == "__main__":
    main()

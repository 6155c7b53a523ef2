#!/usr/bin/env python3
"""Tests the upgrade from the last release to the present binary. README.md describes the scenarios."""

import argparse
import fnmatch
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import adoption
import backlog
import local
import outage
import rolling
import runs
from baseline import COMMIT, VERSION, Build
from support import ENVIRONMENT, HERE, ROOT, run


def test_python_package(_stack: ExitStack, _directory: Path, old: Build, present: Path) -> None:
    """Runs the tests of the released package with the present servers."""
    env = {**ENVIRONMENT, "QUORATE": str(present), "PYTHONPATH": str(old.python / "src")}
    tests = [f"test_{name}" for name in ("queue", "worker", "election", "cluster", "asyncio", "batches", "causes")]
    subprocess.run([sys.executable, "-m", "unittest", "--quiet", *tests], cwd=old.python / "tests", env=env, check=True)


def test_move(_stack: ExitStack, _directory: Path, old: Build, present: Path) -> None:
    """Moves queues from a cluster of the release, and back."""
    command = [sys.executable, str(ROOT / "tests/sites/moves.py"), str(present), "--old", str(old.quorate)]
    subprocess.run(command, env={**ENVIRONMENT, "PYTHONPATH": str(HERE)}, check=True)


SCENARIOS: dict[str, Callable[[ExitStack, Path, Build, Path], None]] = {
    **rolling.SCENARIOS,
    "backlog": backlog.test,
    "adoption": adoption.test,
    "outage": outage.test,
    "local": local.test,
    "runs": runs.test,
    "move": test_move,
    "python": test_python_package,
}


def build(directory: Path) -> Build:
    """Compiles the release, unless an earlier run has done so."""
    if code := subprocess.call([HERE / "build-commit.sh", COMMIT, directory]):
        sys.exit(code)
    built = directory / COMMIT
    return Build(built / "bin/quorate", built / "source/clients/python", built / "bin")


def use_program(quorate: Path, directory: Path) -> Build:
    """Combines an existing program of the release with the Python package from the git history."""
    if VERSION not in run(quorate, "--version").split():
        sys.exit(f"{quorate} is not version {VERSION}")
    run("git", "-C", ROOT, "archive", "--output", directory / "source.tar", COMMIT)
    shutil.unpack_archive(directory / "source.tar", directory / "source")
    print(f"skipped: the Rust clients of {VERSION}, because --old compiles nothing", flush=True)
    return Build(quorate, directory / "source/clients/python", None)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=Path, nargs="+", metavar="QUORATE", help="a build of the present commit")
    default = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "upgrade"
    parser.add_argument("--dir", type=Path, default=default, help="for the build of the release, and for data and logs")
    parser.add_argument("--scenario", default="*", metavar="PATTERN", help="run only these scenarios, such as 'raft-*'")
    parser.add_argument("--old", type=Path, metavar="QUORATE", help=f"an existing build of {VERSION}")
    options = parser.parse_args()
    directory = options.dir.resolve()
    for binary in filter(None, [*options.binaries, options.old]):
        if not binary.is_file():
            parser.error(f"{binary} does not exist; build it first")
    selected = fnmatch.filter(SCENARIOS, options.scenario)
    if not selected:
        parser.error(f"no scenario matches {options.scenario}; these exist: {', '.join(SCENARIOS)}")

    runs = directory / "run"
    shutil.rmtree(runs, ignore_errors=True)
    runs.mkdir(parents=True)
    old = use_program(options.old.resolve(), runs) if options.old else build(directory)
    for number, binary in enumerate(options.binaries, 1):
        for name in selected:
            work = runs / f"{number}/{name}"
            work.mkdir(parents=True)
            print(f"testing {name} from {VERSION} to {binary}; data and logs are in {work}", flush=True)
            start = time.monotonic()
            with ExitStack() as stack:
                SCENARIOS[name](stack, work, old, binary.resolve())
            print(f"passed: {name} in {time.monotonic() - start:.0f} s", flush=True)


if __name__ == "__main__":
    main()

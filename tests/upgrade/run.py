#!/usr/bin/env python3
"""Tests the upgrade from earlier commits to the present binary. README.md describes the steps."""

import argparse
import os
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import backlog
import migration
import rolling
from support import ENVIRONMENT, HERE, ROOT

RELEASED = "2ca280bf"
PRERELEASE = "9854bab"


def test_python_package(released: Path, present: Path) -> None:
    """Runs the tests of the released package with the present servers."""
    package = released / "source/clients/python"
    # A new cluster accepts values of 512 KiB, so the tests need larger ones to see a rejection.
    for file in package / "tests/test_queue.py", package / "tests/test_worker.py":
        file.write_text(file.read_text().replace('"x" * 70_000', '"x" * 600_000').replace('"65536"', '"524288"'))
    env = {**ENVIRONMENT, "QUORATE": str(present), "PYTHONPATH": str(package / "src")}
    tests = ["test_queue", "test_worker", "test_election", "test_cluster"]
    subprocess.run([sys.executable, "-m", "unittest", "--quiet", *tests], cwd=package / "tests", env=env, check=True)
    print("ok: the tests of the released Python package", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=Path, nargs="+", metavar="QUORATE", help="a build of the present commit")
    default = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "upgrade"
    parser.add_argument("--dir", type=Path, default=default, help="for the earlier builds, and for data and logs")
    options = parser.parse_args()
    directory = options.dir.resolve()
    for binary in options.binaries:
        if not binary.is_file():
            parser.error(f"{binary} does not exist; build it first")
    for build in [RELEASED, directory, "--clients"], [PRERELEASE, directory]:
        if code := subprocess.call([HERE / "build-commit.sh", *build]):
            sys.exit(code)

    shutil.rmtree(directory / "run", ignore_errors=True)
    for number, binary in enumerate(options.binaries, 1):
        work, present = directory / f"run/{number}", binary.resolve()
        work.mkdir(parents=True)
        print(f"testing {binary}; data and logs are in {work}", flush=True)
        with ExitStack() as stack:
            rolling.test(stack, work, directory / RELEASED, present)
        with ExitStack() as stack:
            backlog.test(stack, work / "backlog", directory / RELEASED / "bin/quorate", present)
        with ExitStack() as stack:
            migration.test(stack, work, directory / PRERELEASE / "bin/quorate", present)
        test_python_package(directory / RELEASED, present)
    print("all upgrade tests passed")


if __name__ == "__main__":
    main()

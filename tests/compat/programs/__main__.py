"""Compares the programs, the `.proto` files, the Python package and the chart with the release, or records them."""

import argparse
import shutil
import sys
import tempfile
from pathlib import Path

import facts

from . import acceptance, commands, snapshot
from .guards import GUARDS

ROOT = Path(__file__).resolve().parents[3]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quorate", type=Path, help="the binary, with the other programs beside it")
    parser.add_argument("--record", type=Path, metavar="SOURCE", help="replace the release with this source tree")
    arguments = parser.parse_args()
    quorate = arguments.quorate.absolute()
    with tempfile.TemporaryDirectory() as directory:
        current = Path(directory, "current")
        snapshot.take(quorate, arguments.record or ROOT, current)
        verdicts = [facts.report(name, guard(snapshot.RELEASED, current)) for name, guard in GUARDS.items()]
        released_pages = commands.split_pages((snapshot.RELEASED / "help.txt").read_text())
        verdicts.append(facts.report("flags that --help leaves out", acceptance.breaks(quorate, released_pages)))
        if not all(verdicts):
            sys.exit("Keep what the release offers, and add new things beside it. See tests/compat/README.md.")
        # A new record has passed the guards, so it includes all earlier releases.
        if arguments.record:
            shutil.rmtree(snapshot.RELEASED)
            shutil.copytree(current, snapshot.RELEASED)


main()

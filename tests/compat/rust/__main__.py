"""Compares the public Rust items with those of the release, or records them."""

import argparse
import gc
import json
import sys
from pathlib import Path

import facts

from .exceptions import excuse
from .packages import list_packages

COMPAT = Path(__file__).resolve().parents[1]
RELEASED = COMPAT / "released/rust.tsv"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("metadata", type=Path, help="the output of `cargo metadata`")
    parser.add_argument("documents", type=Path, help="the directory with the JSON files of rustdoc")
    parser.add_argument("--record", action="store_true", help="replace the list of the release")
    arguments = parser.parse_args()
    # Rustdoc's files become millions of objects without cycles. The collector would double the time.
    gc.disable()
    packages = json.loads(arguments.metadata.read_bytes())["packages"]
    released = facts.parse(RELEASED.read_text())
    found = facts.breaks(released, list_packages(packages, arguments.documents, released))
    if not facts.report("Rust API", excuse(found, (COMPAT / "exceptions.txt").read_text(), released)):
        sys.exit("Keep the released items, and add new ones beside them. See tests/compat/README.md.")
    # A new record has passed the guard, so it includes all earlier releases.
    if arguments.record:
        RELEASED.write_text(facts.dump(list_packages(packages, arguments.documents, None)))


main()

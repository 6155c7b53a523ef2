#!/usr/bin/env python3
"""Reads intended.toml, the list of the intended changes. As a program, it makes those of the examples in a directory."""

import re
import sys
import tomllib
from pathlib import Path

FILE = Path(__file__).with_name("intended.toml")
FIELDS = {"api": {"message", "reason"}, "example": {"file", "old", "new", "reason"}}

Entry = dict[str, str]


def read(kind: str, file: Path = FILE) -> list[Entry]:
    """Returns the entries of one kind. Raises `ValueError` if any entry of the file is incomplete."""
    tables = tomllib.loads(file.read_text())
    for name, entries in tables.items():
        if name not in FIELDS:
            raise ValueError(f"{file}: [[{name}]] is unknown; write one of {sorted(FIELDS)}")
        for entry in entries:
            if entry.keys() != FIELDS[name] or not entry["reason"].strip():
                raise ValueError(f"{file}: an entry of [[{name}]] needs exactly {sorted(FIELDS[name])}: {entry}")
    return list(tables.get(kind, []))


def unexcused(breaks: list[str], entries: list[Entry]) -> list[str]:
    """Returns the breaks that no entry excuses, and a line for each entry that excuses nothing."""
    excused: set[str] = set()
    problems = []
    for entry in entries:
        pattern = re.escape(entry["message"]).replace("…", ".*")
        matches = {line for line in breaks if re.fullmatch(pattern, line)}
        if not matches:
            problems.append(f"this entry excuses nothing: {entry['message']}")
        excused |= matches
    return [line for line in breaks if line not in excused] + problems


def edit(source: Path, entries: list[Entry]) -> None:
    """Makes the changes in a copy of the release. Raises `ValueError` for an entry that changes nothing."""
    for entry in entries:
        file = source / entry["file"]
        text = file.read_text()
        if entry["old"] not in text or entry["old"] == entry["new"]:
            raise ValueError(f"this entry for {entry['file']} changes nothing: {entry['old']}")
        file.write_text(text.replace(entry["old"], entry["new"]))


if __name__ == "__main__":
    edit(Path(sys.argv[1]), read("example"))

"""The list of guards. Each takes the released and the current snapshot, and returns a line for each break."""

import json
from collections.abc import Callable
from pathlib import Path

import facts

from . import chart, commands, exceptions, openapi, sources, tables

Guard = Callable[[Path, Path], list[str]]


def listed(file: str, read: Callable[[str], facts.Facts]) -> Guard:
    """Returns the guard that compares the facts in a file."""
    return lambda *snapshots: facts.breaks(*(read((snapshot / file).read_text()) for snapshot in snapshots))


def documents(released: Path, current: Path) -> list[str]:
    """Compares the OpenAPI documents."""
    old, new = (json.loads((snapshot / "openapi.json").read_text()) for snapshot in (released, current))
    for title, document in [*old.items(), *new.items()]:
        exceptions.apply(title, document)
    return [f"{title}: {line}" for title in old for line in openapi.breaks(old[title], new.get(title, {"paths": {}}))]


GUARDS: dict[str, Guard] = {
    "OpenAPI documents": documents,
    ".proto files": lambda released, current: sources.proto_breaks(released / "proto", current / "proto"),
    "commands and flags": listed("help.txt", lambda text: commands.describe(commands.split_pages(text))),
    "settings": listed("configuration.txt", tables.settings),
    "metrics": listed("metrics.txt", tables.metrics),
    "Python package": lambda released, current: sources.python_breaks(released / "python", current / "python"),
    "values of the chart": lambda released, current: chart.breaks(released / "chart", current / "chart"),
}

"""The items of several crates, and the paths by which a user imports them."""

import json
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from .features import Features, Gate, gate_of

# The format of Rust 1.95. Add another one as soon as the tests in tests/compat pass with it.
FORMATS = {57}
# The exit code if the guard cannot run.
UNKNOWN_FORMAT = 116
# These belong to the test hook `planted-bugs`, although they exist without the feature.
TEST_HOOK_PATHS = {"quorate_core::planted", "quorate_core::planted_bugs"}


@dataclass(eq=False)
class Crate:
    """The output of rustdoc for one crate."""

    name: str
    features: Features
    document: dict[str, Any] = field(repr=False)

    @staticmethod
    def load(path: Path, features: dict[str, list[str]]) -> "Crate":
        """Reads a file of rustdoc. Exits if its format is unknown."""
        document = json.loads(path.read_bytes())
        if document["format_version"] not in FORMATS:
            print(
                f"not checked: this rustdoc writes JSON format {document['format_version']}, "
                f"but the guard reads {sorted(FORMATS)}: "
                "use Rust 1.95, or add the format to FORMATS in tests/compat/rust/crates.py and run the guard's tests",
                file=sys.stderr,
            )
            sys.exit(UNKNOWN_FORMAT)
        return Crate(path.stem, Features(features), document)

    def items(self, ids: list[int | None]) -> list["Item"]:
        """Returns the items with these IDs, except private ones."""
        return [Item(self, id) for id in ids if str(id) in self.document["index"] and id is not None]


@dataclass(frozen=True)
class Item:
    """A module, type, function, field, `impl` block or `use` declaration."""

    crate: Crate
    id: int

    @property
    def json(self) -> Any:
        return self.crate.document["index"][str(self.id)]

    @property
    def name(self) -> str:
        return str(self.json["name"])

    @property
    def kind(self) -> str:
        return str(next(iter(self.json["inner"])))

    @property
    def inner(self) -> Any:
        """The part of the item that depends on its kind."""
        return self.json["inner"][self.kind]

    @property
    def gate(self) -> Gate:
        return gate_of(self.json)

    @property
    def is_released(self) -> bool:
        """Whether the item exists without test hooks."""
        return self.crate.features.is_released(self.gate)

    @property
    def is_public(self) -> bool:
        """Whether the item is released and documented."""
        return self.is_released and {"other": "#[doc(hidden)]"} not in self.json["attrs"]


@dataclass(frozen=True)
class Export:
    """An importable path. Its target is an item, or the name of an item in a crate of another project."""

    path: str
    target: Item | str
    crate: Crate
    gate: Gate


class Workspace:
    """The crates whose items are guarded, which refer to each other."""

    def __init__(self, crates: list[Crate]) -> None:
        self.crates = crates
        self.definitions = {
            (summary["kind"], *summary["path"]): item
            for crate in crates
            for id, summary in crate.document["paths"].items()
            if summary["crate_id"] == 0
            for item in crate.items([int(id)])
        }

    def resolve(self, crate: Crate, id: int) -> Item | str:
        """Returns the item that an ID in a crate refers to, or a name if the item is private or foreign."""
        summary = crate.document["paths"].get(str(id))
        local = crate.items([id])
        if local and local[0].json["crate_id"] == 0:
            return local[0]
        if summary is None:
            return "?"
        if item := self.definitions.get((summary["kind"], *summary["path"])):
            return item
        # Rustdoc knows only where a foreign item is defined. Deep modules are mostly private, and change with versions.
        owner, *modules, name = summary["path"] if len(summary["path"]) > 1 else ["", *summary["path"]]
        if owner in ("core", "alloc", "std"):
            return "::".join(["std", *modules[:1], name])
        return "::".join([owner, *modules[:2], name])

    def exports(self) -> Iterator[Export]:
        """Returns each documented path of each crate, and the old paths of items that have moved into a module."""
        for crate in self.crates:
            root = Item(crate, crate.document["root"])
            if root.is_public:
                yield from self._walk(Export(crate.name, root, crate, ()), ())

    def _walk(self, export: Export, parents: tuple[Item, ...]) -> Iterator[Export]:
        if export.path in TEST_HOOK_PATHS:
            return
        yield export
        module = export.target
        if isinstance(module, Item) and module.kind == "module" and module not in parents:
            for name, target, gate in (*self._children(module, ()), *self._old_paths(module)):
                # Conditions in another crate refer to the features of that crate.
                gate = export.gate + (gate if module.crate is export.crate else ())
                yield from self._walk(Export(f"{export.path}::{name}", target, export.crate, gate), (*parents, module))

    def _old_paths(self, parent: Item) -> Iterator[tuple[str, Item | str, Gate]]:
        """Returns the hidden re-exports of what a module below `parent` documents under the same name."""
        modules = [it for _, it, _ in self._children(parent, ()) if isinstance(it, Item) and it.kind == "module"]
        grouped = {(name, target) for module in modules for name, target, _ in self._children(module, ())}
        for item in parent.crate.items(parent.inner["items"]):
            if item.kind == "use" and item.is_released and not item.is_public and item.inner["id"] is not None:
                name, target = item.inner["name"], self.resolve(item.crate, item.inner["id"])
                if (name, target) in grouped:
                    yield name, target, item.gate

    def _children(self, parent: Item, globs: tuple[Item, ...]) -> Iterator[tuple[str, Item | str, Gate]]:
        for item in parent.crate.items(parent.inner["items" if parent.kind == "module" else "variants"]):
            if not item.is_public or item.kind == "impl":
                continue
            if item.kind != "use":
                yield item.name, item, item.gate
                continue
            use = item.inner
            target = use["source"] if use["id"] is None else self.resolve(item.crate, use["id"])
            if isinstance(target, str):
                yield "*" if use["is_glob"] else use["name"], target, item.gate
            elif not use["is_glob"]:
                if target.is_public:
                    yield use["name"], target, item.gate
            elif target not in globs:
                for name, child, gate in self._children(target, (*globs, parent)):
                    yield name, child, item.gate + (gate if target.crate is item.crate else ())

"""Lists what the published packages offer: their targets, features and items."""

from pathlib import Path
from typing import Any

from facts import Facts

from .crates import Crate, Workspace
from .features import Features
from .listing import list_items

# `buf breaking` guards the contents of its modules.
GENERATED = "quorate_proto"


def list_packages(packages: list[Any], documents: Path, released: Facts | None) -> Facts:
    """Takes the packages of `cargo metadata`, the directory of rustdoc's files, and `released` as in `list_items`."""
    found: Facts = {}
    crates = []
    for package in (package for package in packages if package["publish"] != []):
        # Rustdoc writes no file for a library with `doc = false`.
        targets = {(it["kind"][0], it["name"]) for it in package["targets"] if it["doc"] or it["kind"] == ["bin"]}
        found[f"crate {package['name']}"] = {f"{kind} {name}" for kind, name in targets if kind in ("lib", "bin")}
        found |= list_features(package["name"], package["features"])
        for library in (name for kind, name in targets if kind == "lib"):
            crate = Crate.load(documents / f"{library}.json", package["features"])
            if library == GENERATED:
                items = list_items(Workspace([crate]), released)
                found |= {path: facts for path, facts in items.items() if path.count("::") == 1}
            else:
                crates.append(crate)
    return found | list_items(Workspace(crates), released)


def list_features(package: str, table: dict[str, list[str]]) -> Facts:
    """Returns the features of a package, each with the features of the same package that it enables."""
    features = Features(table)
    return {
        f"feature {package}/{name}": {f"enables {it}" for it in features.implied(name) - {name} if it in table}
        for name in features.names()
    }

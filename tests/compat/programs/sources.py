"""Runs the tools that compare source files: buf for the `.proto` files, and griffe for the Python package."""

import ast
import subprocess
from collections.abc import Iterator
from pathlib import Path

import griffe

from .exceptions import ADDED_OPTION


def proto_breaks(released: Path, current: Path) -> list[str]:
    """Compares two directories of `.proto` files by buf's strictest rules, which also protect generated code."""
    config = '{"version": "v2", "breaking": {"use": ["FILE"]}}'
    command = ["buf", "breaking", "--config", config, "--against", str(released.resolve())]
    done = subprocess.run(command, cwd=current, capture_output=True, text=True, check=False)
    found = ((done.stdout + done.stderr).splitlines() or ["buf has failed"]) if done.returncode else []
    return [line for line in found if not ADDED_OPTION.search(line)]


def write_stubs(sources: Path, stubs: Path) -> None:
    """Copies the Python modules without the bodies of functions, except for `__init__`, which defines attributes."""
    for source in sources.rglob("*.py"):
        module = ast.parse(source.read_text())
        for node in ast.walk(module):
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and node.name != "__init__":
                node.body = [ast.Expr(ast.Constant(...))]
        stub = stubs / source.relative_to(sources).with_suffix(".pyi")
        stub.parent.mkdir(parents=True, exist_ok=True)
        stub.write_text(ast.unparse(module) + "\n")


def python_breaks(released: Path, current: Path) -> list[str]:
    """Compares the packages `quorate` in two directories."""
    old, new = (
        griffe.load("quorate", search_paths=[path], try_relative_path=False, allow_inspection=False)
        for path in (released, current)
    )
    found = [f"{it.obj.path}: {it.kind.value}{subject(it)}" for it in griffe.find_breaking_changes(old, new)]
    # Griffe accepts a name that has only left `__all__`, and a base class that has replaced another one.
    found += [f"quorate.{name}: is not in __all__" for name in old.exports or [] if name not in (new.exports or [])]
    for name in old.classes.keys() & new.classes.keys():
        lost = set(bases(old.classes[name])) - set(bases(new.classes[name]))
        found += [f"quorate.{name}: is no subclass of {base}" for base in sorted(lost)]
    return found


def subject(breakage: griffe.Breakage) -> str:
    """Returns the name of the parameter that a break concerns, if any."""
    parameter = breakage.old_value or breakage.new_value
    return f" ({parameter.name})" if isinstance(parameter, griffe.Parameter) else ""


def bases(derived: griffe.Class) -> Iterator[str]:
    """Returns the names of the direct and indirect base classes."""
    for ancestor in (derived, *derived.mro()):
        yield from (str(base).partition("[")[0] for base in ancestor.bases)

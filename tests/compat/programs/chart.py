"""Compares the values of two Helm charts. Values that were valid must stay valid, and the defaults must stay."""

import json
from pathlib import Path

import yaml

import facts

from .openapi import Comparison


def breaks(released: Path, current: Path) -> list[str]:
    """Compares `values.schema.json` and `values.yaml` in two directories."""
    old, new = (json.loads((chart / "values.schema.json").read_text()) for chart in (released, current))
    found = list(Comparison(old, new, is_request=True).schemas("values", old, new))
    old, new = (yaml.safe_load((chart / "values.yaml").read_text()) for chart in (released, current))
    return found + facts.breaks(defaults("values", old), defaults("values", new))


def defaults(path: str, value: object) -> facts.Facts:
    """Returns the default of each value. Helm merges maps, so a map can gain keys. A list counts as one value."""
    if not isinstance(value, dict):
        return {path: {f"default {json.dumps(value, sort_keys=True)}"}}
    found = {path: {"default map"}}
    for key, inner in value.items():
        found |= defaults(f"{path}.{key}", inner)
    return found

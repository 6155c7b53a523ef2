"""Cargo features, and the `cfg` conditions under which an item exists."""

import itertools
import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from typing import Any

# Only the tests of Quorate enable these, so neither they nor their items are released.
TEST_HOOKS = {"planted-bugs", "next-level", "sim", "simulation"}
# Rustdoc prints a condition in the debug format of the compiler, where `(#0)` ends a source position.
TOKEN = re.compile(r'\(#\d+\)|(\w+)\(|name: "(\w+)", value: (?:Some\("([^"]*)"\)|None)|(\))')

# The conditions of an item and of everything that encloses it.
Gate = tuple[str, ...]


def gate_of(item: dict[str, Any]) -> Gate:
    """Returns the `cfg` attributes of an item."""
    texts = (attribute.get("other", "") for attribute in item["attrs"] if isinstance(attribute, dict))
    return tuple(text for text in texts if text.startswith("#[attr = CfgTrace("))


def holds(condition: str, enabled: frozenset[str]) -> bool:
    """Evaluates a `cfg` attribute. Conditions on the platform hold, since rustdoc has seen the item."""

    def operands(tokens: Iterator[re.Match[str]]) -> Iterator[bool]:
        for token in tokens:
            operator, name, value, end = token.groups()
            if end:
                return
            if operator:
                values = list(operands(tokens))
                yield {"Any": any(values), "Not": not all(values)}.get(operator, all(values))
            elif name:
                yield value in enabled if name == "feature" else name != "test"

    return "feature" not in condition or all(operands(TOKEN.finditer(condition)))


@dataclass(frozen=True, eq=False)
class Features:
    """The table `[features]` of a crate."""

    table: dict[str, list[str]]

    def names(self) -> list[str]:
        """Returns the released features."""
        return sorted(self.table.keys() - TEST_HOOKS)

    def implied(self, *names: str) -> frozenset[str]:
        """Returns these features and all that they enable, including those of dependencies as `crate/feature`."""
        return frozenset(names).union(*(self.implied(*self.table.get(name, [])) for name in names))

    def is_released(self, gate: Gate) -> bool:
        """Returns whether an item exists without test hooks."""
        return all(holds(condition, frozenset(self.names())) for condition in gate)

    @cache  # noqa: B019 - there is one instance for each crate
    def selections(self, gate: Gate, minimal: bool) -> set[str]:
        """Returns the choices of up to two features with which an item exists, such as `with [client]`.

        The list of the release needs only the `minimal` ones, which enable no other choice.
        """
        names = [name for name in self.names() if name != "default"]
        choices = (choice for count in range(3) for choice in itertools.combinations(names, count))
        enabled = {choice: self.implied(*choice) for choice in choices}
        found = [choice for choice in enabled if all(holds(condition, enabled[choice]) for condition in gate)]
        if minimal:
            rank = {choice: (enabled[choice], len(choice)) for choice in found}
            found = [choice for choice in found if not any(other < rank[choice] for other in rank.values())]
        return {f"with [{', '.join(choice)}]" for choice in found}

"""Compares OpenAPI documents. A request that was valid must stay valid, and a response must keep what it had."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from math import inf
from typing import Any

METHODS = ("get", "put", "post", "delete", "patch", "head")
UPPER_BOUNDS = ("maximum", "exclusiveMaximum", "maxLength", "maxItems", "maxProperties")
LOWER_BOUNDS = ("minimum", "exclusiveMinimum", "minLength", "minItems", "minProperties")

Json = dict[str, Any]


def breaks(released: Json, current: Json) -> Iterator[str]:
    """Returns one line for each change of a document that breaks a client of the release."""
    requests = Comparison(released, current, is_request=True)
    responses = Comparison(released, current, is_request=False)
    # Generated clients have a type for each name.
    old_names, new_names = (it.get("components", {}).get("schemas", {}).keys() for it in (released, current))
    yield from (f"schema {name}: is missing" for name in sorted(old_names - new_names))
    for path, operations in released["paths"].items():
        for method in filter(operations.__contains__, METHODS):
            route = f"{method.upper()} {path}"
            old, new = operations[method], current["paths"].get(path, {}).get(method)
            if new is None:
                yield f"{route}: is missing"
                continue
            if old.get("operationId") != new.get("operationId"):
                yield f"{route}: has another operationId"
            yield from requests.schemas(f"{route} parameters", parameters(old), parameters(new))
            yield from requests.messages(f"{route} request", old.get("requestBody", {}), new.get("requestBody", {}))
            for status, response in old["responses"].items():
                if status in new["responses"]:
                    yield from responses.messages(f"{route} {status}", response, new["responses"][status])
                else:
                    yield f"{route} {status}: is missing"


def parameters(operation: Json) -> Json:
    """Returns the parameters of an operation as the schema of an object."""
    named = {f"{it['in']}:{it['name']}": it for it in operation.get("parameters", [])}
    return {
        "properties": {name: it.get("schema", {}) for name, it in named.items()},
        "required": [name for name, it in named.items() if it.get("required")],
    }


def resolve(document: Json, node: Json) -> Json:
    """Replaces a reference with its target."""
    if "$ref" not in node:
        return node
    target = document
    for key in node["$ref"].split("/")[1:]:
        target = target[key]
    return resolve(document, target) | {key: value for key, value in node.items() if key != "$ref"}


def alternatives(document: Json, schema: Json) -> list[Json]:
    """Splits a schema into alternatives that have at most one type, and no `allOf`, `oneOf` or `anyOf`."""
    schema = resolve(document, schema)
    if schema.get("if") == {"type": "array"} and {"then", "else"} <= schema.keys():
        return alternatives(document, schema["then"]) + alternatives(document, schema["else"])
    found = [{key: value for key, value in schema.items() if key not in ("allOf", "oneOf", "anyOf")}]
    if isinstance(schema.get("type"), list):
        found = [{"type": type} if type == "null" else found[0] | {"type": type} for type in schema["type"]]
    choices = [[part] for part in schema.get("allOf", [])] + [schema[it] for it in ("oneOf", "anyOf") if it in schema]
    for choice in choices:
        found = [merge(left, right) for left in found for part in choice for right in alternatives(document, part)]
    return found


def merge(left: Json, right: Json) -> Json:
    """Returns a schema with the fields of both."""
    properties = left.get("properties", {}) | right.get("properties", {})
    return left | right | {"properties": properties, "required": left.get("required", []) + right.get("required", [])}


@dataclass(frozen=True)
class Comparison:
    """Compares parts of two documents. `enclosing` has the pairs of schemas that are being compared, to end cycles."""

    released: Json
    current: Json
    is_request: bool
    enclosing: tuple[tuple[int, int], ...] = ()

    def messages(self, place: str, old: Json, new: Json) -> Iterator[str]:
        """Compares the bodies and headers of requests or responses."""
        old, new = resolve(self.released, old), resolve(self.current, new)
        if new.get("required") and not old.get("required"):
            yield f"{place}: is now required"
        for group in ("content", "headers"):
            for name, part in old.get(group, {}).items():
                if name in new.get(group, {}):
                    yield from self.schemas(
                        f"{place} {name}", part.get("schema", {}), new[group][name].get("schema", {})
                    )
                else:
                    yield f"{place} {name}: is missing"

    def schemas(self, place: str, old: Json, new: Json) -> Iterator[str]:
        """Compares each released alternative with the current one that is most similar."""
        if (id(old), id(new)) in self.enclosing:
            return
        inner = replace(self, enclosing=(*self.enclosing, (id(old), id(new))))
        olds, news = alternatives(self.released, old), alternatives(self.current, new)
        for before in olds:
            matches = [list(inner.alternative(place, before, it)) for it in news if self.fits(before, it)]
            if matches:
                yield from min(matches, key=len)
            elif self.is_request or before.get("type") != "null":
                yield f"{place}: lost the type {before.get('type', 'any')}"
        for after in news:
            if not self.is_request and not any(self.fits(before, after) for before in olds):
                yield f"{place}: can now have the type {after.get('type', 'any')}"

    def fits(self, old: Json, new: Json) -> bool:
        """Returns whether the receiver's type includes the sender's."""
        sender, receiver = (it.get("type") for it in ((old, new) if self.is_request else (new, old)))
        return receiver in (sender, None) or (sender, receiver) == ("integer", "number")

    def alternative(self, place: str, old: Json, new: Json) -> Iterator[str]:
        """Compares two schemas of the same type."""
        for name, field in old.get("properties", {}).items():
            if name in new.get("properties", {}):
                yield from self.schemas(f"{place}.{name}", field, new["properties"][name])
            else:
                yield f"{place}.{name}: is missing"
        for key in ("items", "additionalProperties", "propertyNames"):
            before, after = old.get(key, {}), new.get(key, {})
            if isinstance(before, dict) and isinstance(after, dict) and (before or (after and self.is_request)):
                yield from self.schemas(f"{place}[]", before, after)
        for index, (before, after) in enumerate(zip(old.get("prefixItems", []), new.get("prefixItems", []))):
            yield from self.schemas(f"{place}[{index}]", before, after)
        if "enum" in new:
            yield from (f"{place}: lost the value {it}" for it in old.get("enum", []) if it not in new["enum"])
        for key in ("default", "format"):
            if key in old and not includes(new.get(key), old[key]):
                yield f"{place}: lost the {key} {old[key]}"
        was_required, is_required = (set(it.get("required", [])) for it in (old, new))
        if self.is_request:
            yield from (f"{place}.{name}: is now required" for name in sorted(is_required - was_required))
            yield from (f"{place}: has a stricter {key}" for key in stricter(old, new))
        else:
            optional = (was_required - is_required) & new.get("properties", {}).keys()
            yield from (f"{place}.{name}: can now be absent" for name in sorted(optional))


def includes(new: object, old: object) -> bool:
    """Returns whether two values are equal, except that objects may have gained fields."""
    if isinstance(new, dict) and isinstance(old, dict):
        return all(includes(new.get(key), value) for key, value in old.items())
    return new == old


def stricter(old: Json, new: Json) -> Iterator[str]:
    """Returns the keywords with which `new` rejects values that `old` accepts."""
    yield from (key for key in UPPER_BOUNDS if new.get(key, inf) < old.get(key, inf))
    yield from (key for key in LOWER_BOUNDS if new.get(key, -inf) > old.get(key, -inf))
    yield from (key for key in ("const", "uniqueItems") if key in new and new[key] != old.get(key))
    if "pattern" in new and not extends(new["pattern"], old.get("pattern", "")):
        yield "pattern"
    if "enum" in new and "enum" not in old:
        yield "enum"
    if new.get("additionalProperties") is False and old.get("additionalProperties") is not False:
        yield "additionalProperties"


def extends(new: str, old: str) -> bool:
    """Returns whether a regular expression visibly includes another one: as itself, `OLD|MORE` or `^(OLD)?$`."""
    is_anchored = old.startswith("^") and old.endswith("$") and "|" not in old
    return new == old or new.startswith(f"{old}|") or (is_anchored and new == f"^({old[1:-1]})?$")

"""JSON, in which one value that Python cannot decode does not affect the others in a response."""

import base64
import json
import re
from collections.abc import Mapping
from typing import Any

from ._typed import plain

# The fields whose values are those of applications.
FIELDS = ("payload", "checkpoint", "result")
TOKEN = re.compile(r'("[^"\\]*(?:\\.[^"\\]*)*")(\s*:)?|[\[\]{},]')
CONSTANT = re.compile(r'"[^"\\]*(?:\\.[^"\\]*)*"|(Infinity|NaN)')

_USUAL = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=plain)
_ESCAPING = json.JSONEncoder(separators=(",", ":"), default=plain)


def to_json(value: object) -> bytes:
    """Encodes what `json.dumps` does, except NaN, and the types of `plain`."""
    try:
        return _USUAL.encode(value).encode()
    except ValueError:
        # UTF-8 has no lone surrogates, and JSON no infinity.
        return CONSTANT.sub(_as_number, _ESCAPING.encode(value)).encode()


def _as_number(token: re.Match[str]) -> str:
    if token[1] == "NaN":
        raise ValueError("NaN is not a value of JSON; use None or a text")
    return "1e999" if token[1] else token[0]


def from_json(text: bytes) -> Any:
    """Decodes a response. One of `FIELDS` that is too deep, or has too long an integer, contains its exception."""
    try:
        return json.loads(text)
    except (ValueError, RecursionError):
        outline, values = _cut_out_fields(text.decode())
        return json.loads(outline, object_hook=lambda o: o | {f: _decode(values[o[f]]) for f in FIELDS if f in o})


def payload_text(response: bytes, index: int) -> str:
    """Returns the JSON of the payload of a lease as its producer has written it."""
    outline, values = _cut_out_fields(response.decode())
    return values[int(json.loads(outline)["leases"][index]["payload"])]


def _cut_out_fields(text: str) -> tuple[str, list[str]]:
    """Replaces the value of each of `FIELDS` with its index in the returned list."""
    outline: list[str] = []
    values: list[str] = []
    copied, start, depth = 0, None, 0
    for token in TOKEN.finditer(text):
        if start is None:
            if token[2] and token[1][1:-1] in FIELDS:
                start = token.end()
        elif depth == 0 and token[0] in (",", "}"):
            outline.append(f"{text[copied:start]}{len(values)}")
            values.append(text[start : token.start()])
            copied, start = token.start(), None
        else:
            depth += (token[0] in ("[", "{")) - (token[0] in ("]", "}"))
    return "".join(outline) + text[copied:], values


def _decode(text: str) -> Any:
    try:
        return json.loads(text)
    except (ValueError, RecursionError) as error:
        return error


def pack(field: str, value: object) -> dict[str, object]:
    """Returns the field for a payload, a result or a checkpoint."""
    if isinstance(value, bytes):
        return {f"{field}_base64": base64.b64encode(value).decode()}
    return {field: value}


def unpack(field: str, document: Mapping[str, Any]) -> Any:
    """Reverses `pack`. Raises `ValueError` if Python cannot decode the value."""
    value, encoded = document.get(field), document.get(f"{field}_base64")
    if isinstance(value, Exception):
        raise ValueError(f"Python cannot decode the {field}: {value}")  # noqa: TRY004 (it is no wrong type)
    return value if encoded is None else base64.b64decode(encoded)

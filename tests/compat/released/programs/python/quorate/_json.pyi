"""JSON, in which one value that Python cannot decode does not affect the others in a response."""
import base64
import json
import re
from collections.abc import Mapping
from typing import Any
from ._typed import plain
FIELDS = ('payload', 'checkpoint', 'result')
TOKEN = re.compile('("[^"\\\\]*(?:\\\\.[^"\\\\]*)*")(\\s*:)?|[\\[\\]{},]')
CONSTANT = re.compile('"[^"\\\\]*(?:\\\\.[^"\\\\]*)*"|(Infinity|NaN)')
_USUAL = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(',', ':'), default=plain)
_ESCAPING = json.JSONEncoder(separators=(',', ':'), default=plain)

def to_json(value: object) -> bytes:
    ...

def _as_number(token: re.Match[str]) -> str:
    ...

def from_json(text: bytes) -> Any:
    ...

def payload_text(response: bytes, index: int) -> str:
    ...

def _cut_out_fields(text: str) -> tuple[str, list[str]]:
    ...

def _decode(text: str) -> Any:
    ...

def pack(field: str, value: object) -> dict[str, object]:
    ...

def unpack(field: str, document: Mapping[str, Any]) -> Any:
    ...

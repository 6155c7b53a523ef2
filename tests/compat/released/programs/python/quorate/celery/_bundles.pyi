"""Several messages in one, because a busy worker has more events than it can send one after the other."""
import json
from typing import Any
from .._attempt import Attempt
from ._jobs import from_document, to_document
CONTENT_TYPE = 'application/x-quorate-bundle'

def bundled(messages: list[dict[str, Any]]) -> dict[str, Any]:
    ...

def unbundled(message: dict[str, Any], attempt: Attempt) -> list[dict[str, Any]]:
    ...

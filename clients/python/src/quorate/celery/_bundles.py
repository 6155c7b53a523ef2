"""Several messages in one, because a busy worker has more events than it can send one after the other."""

import json
from typing import Any

from .._attempt import Attempt
from ._jobs import from_document, to_document

CONTENT_TYPE = "application/x-quorate-bundle"


def bundled(messages: list[dict[str, Any]]) -> dict[str, Any]:
    if len(messages) == 1:
        return messages[0]
    body = json.dumps([to_document(message) for message in messages])
    return {"body": body, "content-type": CONTENT_TYPE, "headers": {}, "properties": {"delivery_info": {}}}


def unbundled(message: dict[str, Any], attempt: Attempt) -> list[dict[str, Any]]:
    if message.get("content-type") != CONTENT_TYPE:
        return [message]
    return [from_document(document, attempt) for document in json.loads(message["body"])]

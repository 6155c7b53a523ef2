"""Converts the messages of kombu to the payloads and options of jobs, and back."""

import base64
import json
from collections.abc import Mapping
from datetime import datetime, timedelta, timezone
from typing import Any

from celery.utils.time import maybe_iso8601, maybe_make_aware
from kombu.utils import json as kombu_json

from .._attempt import Attempt
from .._json import to_json
from .._options import JobOptions
from ._options import Settings

LABEL_BYTES_MAX = 1024
LAST_PRIORITY = 15
# The first line of a packed document. It is no JSON, so the cluster returns the bytes as they are.
PACKED = b"celery-message-1"


def is_task(message: Mapping[str, Any]) -> bool:
    return "task" in message["headers"] and "id" in message["headers"]


def to_document(message: Mapping[str, Any]) -> dict[str, Any]:
    """Returns a message as a value of JSON. The body stays a text, because a signature covers its exact bytes."""
    body = message["body"]
    # kombu's JSON preserves types such as datetime and UUID.
    payload: dict[str, Any] = json.loads(kombu_json.dumps({**message, "body": None}))
    payload["body"] = body if isinstance(body, str) else base64.b64encode(body).decode()
    payload["properties"]["body_encoding"] = "utf-8" if isinstance(body, str) else "base64"
    return payload


def packed(payload: Mapping[str, Any]) -> bytes:
    """Returns a document in its shortest form, which has a line for all but the body, and then the body itself."""
    body, is_text = payload["body"], payload["properties"]["body_encoding"] == "utf-8"
    content = body.encode(errors="surrogatepass") if is_text else base64.b64decode(body)
    return b"\n".join([PACKED, to_json({**payload, "body": None}), content])


def unpacked(data: bytes) -> dict[str, Any]:
    """Reverses `packed`."""
    if not data.startswith(PACKED + b"\n"):
        raise ValueError("it is not JSON")
    _, head, content = data.split(b"\n", 2)
    payload: dict[str, Any] = json.loads(head)
    is_text = payload["properties"]["body_encoding"] == "utf-8"
    return payload | {"body": content.decode(errors="surrogatepass") if is_text else base64.b64encode(content).decode()}


def options_of(message: Mapping[str, Any], settings: Settings) -> JobOptions:
    headers, properties = message["headers"], message["properties"]
    priority = min(max(int(properties.get("priority") or 0), 0), LAST_PRIORITY)
    options = JobOptions(
        priority=LAST_PRIORITY - priority if settings.larger_priority_first else priority,
        max_attempts=settings.max_attempts,
    )
    if is_task(message):
        # An expired task is delivered, because only a worker can record it as revoked.
        labels = {"task": str(headers["task"]), "task_id": str(headers["id"])}
        options["labels"] = {key: text for key, text in labels.items() if len(text.encode()) <= LABEL_BYTES_MAX}
        options["not_before"] = _future(headers.get("eta"))
    elif expiration_ms := properties.get("expiration"):
        options["deadline"] = datetime.now(timezone.utc) + timedelta(milliseconds=int(expiration_ms))
    return options


def _future(eta: str | None) -> datetime | None:
    """Reads an ETA as a worker does. The worker waits for the rest if its clock is behind that of the cluster."""
    try:
        moment = maybe_iso8601(eta)
    except (AttributeError, TypeError, ValueError) as error:
        raise ValueError(f"the ETA {eta!r} is invalid; pass a datetime") from error
    moment = moment and maybe_make_aware(moment)
    return moment if moment and moment > datetime.now(timezone.utc) else None


def from_document(payload: Any, attempt: Attempt) -> dict[str, Any]:
    """Reverses `to_document`. Raises an exception of any type for the job of another producer."""
    message: dict[str, Any] = kombu_json.loads(json.dumps(payload | {"body": None})) | {"body": payload["body"]}
    if not (isinstance(message["headers"], dict) and isinstance(message["body"], str)):
        raise TypeError("the headers or the body have the wrong type")
    if message["properties"].get("body_encoding") == "utf-8":
        # Older versions of kombu do not know this name for a body without an encoding.
        message["properties"]["body_encoding"] = None
    message["properties"]["delivery_tag"] = attempt.lease_id
    message["properties"]["delivery_info"]["redelivered"] = attempt.grant["attempt"] > 1
    return message

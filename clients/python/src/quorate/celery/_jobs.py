"""Converts the queues and messages of kombu to queues and jobs, and back."""

import base64
import json
from collections.abc import Mapping
from datetime import datetime, timedelta, timezone
from typing import Any

from celery.utils.time import maybe_iso8601, maybe_make_aware
from kombu.utils import json as kombu_json

from .._attempt import Attempt
from .._json import to_json, unpack
from .._options import JobOptions, NewJob, document

LABEL_BYTES_MAX = 1024
LAST_PRIORITY = 15
# A killed worker costs each of its prefetched tasks an attempt, so the default of a queue is too low.
ATTEMPTS = 20


def is_task(message: Mapping[str, Any]) -> bool:
    return "task" in message["headers"] and "id" in message["headers"]


def to_job(message: Mapping[str, Any], settings: Mapping[str, Any]) -> bytes:
    """Returns the request that enqueues a message. `settings` is `broker_transport_options`."""
    headers, properties, body = message["headers"], message["properties"], message["body"]
    # kombu's JSON preserves types such as datetime and UUID.
    payload = json.loads(kombu_json.dumps({**message, "body": None}))
    payload["body"] = body if isinstance(body, str) else base64.b64encode(body).decode()
    payload["properties"]["body_encoding"] = "utf-8" if isinstance(body, str) else "base64"
    priority = min(max(int(properties.get("priority") or 0), 0), LAST_PRIORITY)
    options = JobOptions(
        priority=LAST_PRIORITY - priority if settings.get("larger_priority_first") else priority,
        max_attempts=settings.get("max_attempts", ATTEMPTS),
    )
    if is_task(message):
        # An expired task is delivered, because only a worker can record it as revoked.
        labels = {"task": str(headers["task"]), "task_id": str(headers["id"])}
        options["labels"] = {key: text for key, text in labels.items() if len(text.encode()) <= LABEL_BYTES_MAX}
        options["not_before"] = _future(headers.get("eta"))
    elif expiration_ms := properties.get("expiration"):
        options["deadline"] = datetime.now(timezone.utc) + timedelta(milliseconds=int(expiration_ms))
    return to_json(document(NewJob(payload, **options)))


def _future(eta: str | None) -> datetime | None:
    """Reads an ETA as a worker does. The worker waits for the rest if its clock is behind that of the cluster."""
    try:
        moment = maybe_iso8601(eta)
    except (AttributeError, TypeError, ValueError) as error:
        raise ValueError(f"the ETA {eta!r} is invalid; pass a datetime") from error
    moment = moment and maybe_make_aware(moment)
    return moment if moment and moment > datetime.now(timezone.utc) else None


def from_job(attempt: Attempt) -> dict[str, Any]:
    """Reverses `to_job`. Raises an exception of any type for the job of another producer."""
    payload = unpack("payload", attempt.grant)
    message: dict[str, Any] = kombu_json.loads(json.dumps(payload | {"body": None})) | {"body": payload["body"]}
    if not (isinstance(message["headers"], dict) and isinstance(message["body"], str)):
        raise TypeError("the headers or the body have the wrong type")
    message["properties"]["delivery_tag"] = attempt.lease_id
    message["properties"]["delivery_info"]["redelivered"] = attempt.grant["attempt"] > 1
    return message

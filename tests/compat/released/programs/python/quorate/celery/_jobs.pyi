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
ATTEMPTS = 20

def is_task(message: Mapping[str, Any]) -> bool:
    ...

def to_job(message: Mapping[str, Any], settings: Mapping[str, Any]) -> bytes:
    ...

def _future(eta: str | None) -> datetime | None:
    ...

def from_job(attempt: Attempt) -> dict[str, Any]:
    ...

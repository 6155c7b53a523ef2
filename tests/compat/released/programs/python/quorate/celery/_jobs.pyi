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
PACKED = b'celery-message-1'

def is_task(message: Mapping[str, Any]) -> bool:
    ...

def to_document(message: Mapping[str, Any]) -> dict[str, Any]:
    ...

def packed(payload: Mapping[str, Any]) -> bytes:
    ...

def unpacked(data: bytes) -> dict[str, Any]:
    ...

def options_of(message: Mapping[str, Any], settings: Settings) -> JobOptions:
    ...

def _future(eta: str | None) -> datetime | None:
    ...

def from_document(payload: Any, attempt: Attempt) -> dict[str, Any]:
    ...

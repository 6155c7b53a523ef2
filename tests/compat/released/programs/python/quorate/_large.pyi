"""Moves the values that are too large for a job to the blob store.

As in the Rust library, the job then has an empty value, and a file of JSON as its last input or output, which
`_blobs.value` reads. A value that fits stays in the job, where clients without the store can read it.
"""
from collections.abc import Mapping
from typing import Any
from weakref import WeakSet
from . import _blobs
from ._attempt import RETRY_SECONDS
from ._client import Client, Outage
from ._errors import Cancelled, QuorateError, Rejected
from ._job import BaseJob
from ._json import pack, to_json
from ._servers import Servers
INLINE_BYTES_MAX = 512 * 1024
ALWAYS_FITS = 64 * 1024
VALUE_BYTES_MAX = 256 * 1024 * 1024
RETURN_SECONDS_MAX = 300
_above_level_1: WeakSet[Servers] = WeakSet()

async def encode_job(client: Client, job: Mapping[str, Any]) -> bytes:
    ...

async def fit_result(job: BaseJob[Any], result: object) -> object:
    ...

async def _attach_result(job: BaseJob[Any], content: bytes) -> None:
    ...

async def store(client: Client, subject: str, content: bytes, name: str) -> _blobs.Blob:
    ...

async def _fits(client: Client, content: bytes) -> bool:
    ...

def _is_final(error: QuorateError) -> bool:
    ...

def _check_size(subject: str, content: bytes) -> None:
    ...

def _no_room(subject: str, content: bytes, reason: object) -> Rejected:
    ...

def is_lost(error: QuorateError) -> bool:
    ...

def return_delay(attempt: int) -> int:
    ...

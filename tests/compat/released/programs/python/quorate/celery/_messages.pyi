"""Sends and receives messages, each in the first of three forms that the cluster accepts.

1. The payload is the JSON document of `_jobs.py`. A worker of 0.1.1 reads only this form.
2. The payload is the packed document, whose body is neither escaped nor encoded.
3. The packed document is a file in the blob store, and the input of the job. The cleanup deletes it after the job.

The cluster decides what fits, because its limit depends on its machine level.
"""
from collections.abc import Mapping
from functools import cached_property
from typing import Any
from weakref import WeakKeyDictionary
from .. import _blobs
from .._attempt import Attempt, Outcome, limited
from .._client import Client, log, new_key
from .._errors import QuorateError, Rejected, Unavailable
from .._io import run
from .._json import to_json, unpack
from .._large import ALWAYS_FITS, INLINE_BYTES_MAX, is_lost, return_delay, store
from .._options import JobOptions, NewJob, document
from .._time import now
from ._jobs import from_document, options_of, packed, to_document, unpacked
from ._options import Settings
PUBLISH_TIMEOUTS = 8
REQUESTS = '_quorate_requests'
STORED = {'message': 'in the input, which needs a worker of Quorate 0.1.2'}
PAUSE_FACTOR = 3
_paused_until: WeakKeyDictionary[Client, float] = WeakKeyDictionary()

def send(client: Client, settings: Settings, message: Mapping[str, Any], path: str, options: JobOptions | None=None) -> Any:
    ...

class _Requests:
    """The requests for one message. That for a path changes only when the cluster has rejected it."""

    def __init__(self, content: dict[str, Any]) -> None:
        self._content = content
        self._file: _blobs.Blob | None = None
        self._latest: dict[str, tuple[int, str, bytes]] = {}

    def send(self, client: Client, path: str, options: JobOptions) -> Any:
        ...

    def _request(self, client: Client, form: int, options: JobOptions) -> tuple[int, str, bytes]:
        ...

    @cached_property
    def _packed(self) -> bytes:
        ...

def receive(client: Client, attempt: Attempt) -> dict[str, Any] | Outcome:
    ...

def _download(client: Client, file: _blobs.Blob) -> bytes:
    ...

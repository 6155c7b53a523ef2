"""Queries to a root of scatter/gather.

They do not use the retries of `Client.call`. A root has already retried the shards, and has no idempotency keys.
"""
import math
import random
import ssl
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, ClassVar, Literal
from urllib.parse import quote
from ._client import PAUSE_MAX, PAUSE_MIN, TIMEOUT_MAX, Client, cutoff_for, segment
from ._errors import OutcomeUnknown, Unavailable
from ._http import Request, header_lines
from ._io import BLOCKING, ON_LOOP, Io, run
from ._json import from_json, to_json, unpack
from ._time import Duration, now, seconds
from ._typed import Mismatch, reader
REPORT = 'application/vnd.quorate.answer+json'
KEYS_MAX = 64
OWN_HEADERS = ('accept', 'connection', 'content-length', 'host', 'transfer-encoding')

class InsufficientShards(Unavailable):
    """Too few shards have responded for the policy of the fan-out. The message names up to five, with their reasons."""

@dataclass(frozen=True)
class MissingShard:
    """A shard whose response is not in the result. `partial` is an inner node of a tree that lacks some of its own."""
    id: str
    outcome: Literal['failed', 'timed_out', 'skipped', 'unneeded', 'partial']
    reason: str
    'A code such as `connect`, `status` or `deadline`. Empty for `partial`.'
    detail: str
    'The description of its last failed call. Empty if there is none.'

@dataclass(frozen=True)
class Answer:
    """The merged responses of the shards."""
    result: Any
    'A value of JSON, or bytes if the result is not JSON.'
    complete: bool
    'Whether the result contains the whole response of each shard that the query has selected.'
    missing: list[MissingShard]

class BaseFanOut:
    """What `FanOut` and `AsyncFanOut` have in common."""
    _io: ClassVar[Io] = BLOCKING

    def __init__(self, name: str, servers: str | Sequence[str] | None=None, *, token: str | None=None, ssl_context: ssl.SSLContext | None=None, timeout: Duration=10.0, idempotent: bool=False) -> None:
        self.name, self._is_idempotent = (name, idempotent)
        self._client = Client.create(servers, 7073, token, ssl_context, timeout, self._io)

    async def _query(self, body: object, selection: str, deadline: Duration | None, headers: Mapping[str, str], result_type: Any) -> Answer:
        ...

    async def _send(self, headers: str, body: bytes, end: float) -> Any:
        ...

    def _report(self, server: int, path: str, status: int, text: bytes) -> Any:
        ...

class FanOut(BaseFanOut):
    """A fan-out that is defined on its roots. Threads can share this object.

    `servers` is a list of addresses, or one text with commas. The default is QUORATE_SERVERS, or localhost:7073.
    `timeout` is the default deadline. Only with `idempotent` is a query repeated if its response is lost.
    """

    def query(self, body: object=None, *, key: str | Sequence[str] | None=None, range: tuple[str, str | None] | None=None, deadline: Duration | None=None, headers: Mapping[str, str] | None=None, result_type: Any=Any) -> Answer:
        ...

class AsyncFanOut(BaseFanOut):
    """Has the arguments and the method of `FanOut`, which describes them. A query can be cancelled."""
    _io = ON_LOOP

    async def query(self, body: object=None, *, key: str | Sequence[str] | None=None, range: tuple[str, str | None] | None=None, deadline: Duration | None=None, headers: Mapping[str, str] | None=None, result_type: Any=Any) -> Answer:
        ...

def _selection(key: str | Sequence[str] | None, range: tuple[str, str | None] | None) -> str:
    ...

def _escaped(key: object) -> str:
    ...

def _headers(body: object, headers: Mapping[str, str]) -> str:
    ...

def _missing(shards: list[Any]) -> list[MissingShard]:
    ...

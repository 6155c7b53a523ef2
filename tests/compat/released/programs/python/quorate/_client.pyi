"""HTTP requests to a cluster, with failover and retries."""
import logging
import math
import os
import random
import socket
import ssl
from collections.abc import AsyncIterator, Mapping, Sequence
from functools import lru_cache
from typing import Any, BinaryIO, NamedTuple
from urllib.parse import quote, urlencode
from ._errors import NotFound, OutcomeUnknown, OverQuota, QuorateError, Rejected, Unavailable
from ._http import Request, Upload, header_lines
from ._io import BLOCKING, Io
from ._json import from_json, to_json
from ._servers import Servers
from ._time import Duration, now, seconds
log = logging.getLogger('quorate')
TIMEOUT_MAX = 1800.0
KEY_TTL_MAX = 3600
KEY_MARGIN = 30.0
RENEWAL_TIMEOUT_MIN = 1.0
OVERTIME = 0.25
PAUSE_MIN, PAUSE_MAX = (0.05, 1.0)

class WrongServer(NotFound):
    """The server has no such route."""

class Response(NamedTuple):
    body: Any
    sent: float
    text: bytes

@lru_cache(256)
def segment(name: str) -> str:
    ...

def default_name() -> str:
    ...

def new_key() -> str:
    ...

def cutoff_for(end: float) -> float:
    ...

class Outage:
    """Logs the failures of a request that is repeated without end: once when they begin, and once when they end."""

    def __init__(self, subject: str) -> None:
        self._subject = subject
        self._code: str | None = None

    def failed(self, error: QuorateError) -> None:
        ...

    def succeeded(self) -> None:
        ...

class Client:
    """The servers of one cluster, and a way to wait for them. Threads and forked processes can share it."""

    def __init__(self, servers: Servers, io: Io, timeout: float) -> None:
        self.servers, self.io, self.timeout = (servers, io, timeout)

    @classmethod
    def create(cls, servers: str | Sequence[str] | None, default_port: int, token: str | None, ssl_context: ssl.SSLContext | None, timeout: Duration, io: Io=BLOCKING) -> 'Client':
        ...

    def using(self, io: Io) -> 'Client':
        ...

    def renewal_timeout(self, lease: float) -> float:
        ...

    async def call(self, method: str, path: str, body: object=None, *, key: str | None=None, retried_for: float | None=None, wait: float=0.0, timeout: float | None=None, cutoff: float=math.inf, one_round: bool=False, headers: Mapping[str, str] | None=None, into: BinaryIO | None=None) -> Response:
        ...

    async def get(self, path: str) -> Any:
        ...

    async def change(self, method: str, path: str, body: object=None) -> Any:
        ...

    async def items(self, path: str, may_be_absent: bool=False, **filters: str | None) -> AsyncIterator[Any]:
        ...

    def _decode(self, server: int, path: str, status: int, text: bytes) -> Any:
        ...

def _error_of(problem: Mapping[str, str]) -> QuorateError:
    ...

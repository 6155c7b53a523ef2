"""The addresses of a cluster, its credentials, and the idle connections to it."""
import copy
import os
import ssl
import weakref
from collections.abc import Hashable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple
from urllib.parse import urlsplit
from ._errors import OutcomeUnknown, Unavailable
from ._http import Connection, FileError, Request
from ._io import Io
from ._time import now
from ._tls import Recipe, context_from_files, recipe_of
from ._token import read_token
IDLE_MAX = 20.0
FRESH = 0.002
IDLE_CONNECTIONS_MAX = 64
redirects: dict[int, str] = {}

class _Address(NamedTuple):
    url: str
    host: str
    port: int
    has_tls: bool
    host_header: str

class _Idle(NamedTuple):
    connection: Connection
    owner: object
    address: _Address
    since: float

def _variable(name: str) -> str | None:
    ...

def _parse(server: str) -> _Address:
    ...

def _close_all(pools: dict[type[Io], list[_Idle]]) -> None:
    ...

class Servers:
    """Sends a request to one of the servers. It has no lock, which a fork could copy while it is held."""

    def __init__(self, servers: str | Sequence[str] | None, default_port: int, token: str | None, ssl_context: ssl.SSLContext | None) -> None:
        if servers is None:
            servers = _variable('QUORATE_SERVERS') or f'127.0.0.1:{default_port}'
        if isinstance(servers, str):
            servers = servers.split(',')
        self._addresses = [_parse(server.strip()) for server in servers if server.strip()]
        if not self._addresses:
            raise ValueError('the list of servers is empty; write http://HOST:PORT')
        self._default_port, self._token, self._ssl_context = (default_port, token, ssl_context)
        self._files = tuple((_variable(f'QUORATE_SERVERS_{name}') for name in ('TOKEN_FILE', 'CA', 'CERT', 'KEY')))
        self._token_file = self._files[0]
        self._new_context: Recipe = partial(context_from_files, *self._files[1:])
        self.is_incomplete_copy = False
        self.current = 0
        self._open_pools()
        self._authorization()
        if any((address.has_tls for address in self._addresses)):
            self._tls()

    def _open_pools(self) -> None:
        ...

    def __getstate__(self) -> dict[str, Any]:
        ...

    def __setstate__(self, state: dict[str, Any]) -> None:
        ...

    def __len__(self) -> int:
        ...

    def identity(self) -> Hashable:
        ...

    def for_keeper(self) -> 'Servers':
        ...

    def leave(self, server: int) -> None:
        ...

    def url(self, server: int) -> str:
        ...

    async def exchange(self, io: Io, server: int, request: Request, timeout: float) -> tuple[int, bytes]:
        ...

    def _address(self, server: int) -> _Address:
        ...

    def _authorization(self) -> str:
        ...

    def _tls(self) -> ssl.SSLContext:
        ...

def _take(pool: list[_Idle], owner: object, address: _Address) -> Connection | None:
    ...

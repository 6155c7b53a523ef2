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

# A server closes a connection after 30 idle seconds.
IDLE_MAX = 20.0
# A connection that has just responded is not checked. That would be three of the seven system calls of a request.
FRESH = 0.002
# A server accepts 1,024 connections by default, so a burst of tasks must not keep many.
IDLE_CONNECTIONS_MAX = 64

# For tests: the address that replaces the servers of each client with this default port.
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
    """Returns a variable unless it is empty, without the carriage return that a script with CRLF line ends leaves in it."""
    return os.environ.get(name, "").rstrip("\r\n") or None


def _parse(server: str) -> _Address:
    url = urlsplit(server if "://" in server else f"http://{server}")
    has_more = "@" in url.netloc or " " in url.netloc or url.path.strip("/") or url.query
    if url.scheme not in ("http", "https") or not url.hostname or not url.port or has_more:
        raise ValueError("a server address is invalid; write http://HOST:PORT or https://HOST:PORT")
    authority = url.netloc if url.netloc.isascii() else f"{url.hostname.encode('idna').decode()}:{url.port}"
    return _Address(url.geturl(), url.hostname, url.port, url.scheme == "https", f"Host: {authority}\r\n")


def _close_all(pools: dict[type[Io], list[_Idle]]) -> None:
    for pool in pools.values():
        for idle in pool:
            idle.connection.close()


class Servers:
    """Sends a request to one of the servers. It has no lock, which a fork could copy while it is held."""

    def __init__(
        self,
        servers: str | Sequence[str] | None,
        default_port: int,
        token: str | None,
        ssl_context: ssl.SSLContext | None,
    ) -> None:
        if servers is None:
            servers = _variable("QUORATE_SERVERS") or f"127.0.0.1:{default_port}"
        if isinstance(servers, str):
            servers = servers.split(",")
        self._addresses = [_parse(server.strip()) for server in servers if server.strip()]
        if not self._addresses:
            raise ValueError("the list of servers is empty; write http://HOST:PORT")
        self._default_port, self._token, self._ssl_context = default_port, token, ssl_context
        self._files = tuple(_variable(f"QUORATE_SERVERS_{name}") for name in ("TOKEN_FILE", "CA", "CERT", "KEY"))
        self._token_file = self._files[0]
        self._new_context: Recipe = partial(context_from_files, *self._files[1:])
        self.is_incomplete_copy = False
        self.current = 0
        # The servers that have reported a version with which this package works.
        self.supported: set[int] = set()
        self._open_pools()
        # A wrong file is reported now, and not as an outage.
        self._authorization()
        if any(address.has_tls for address in self._addresses):
            self._tls()

    def _open_pools(self) -> None:
        self._pools: dict[type[Io], list[_Idle]] = {}
        weakref.finalize(self, _close_all, self._pools)

    def __getstate__(self) -> dict[str, Any]:
        return self.__dict__ | {"_pools": None}

    def __setstate__(self, state: dict[str, Any]) -> None:
        self.__dict__.update(state)
        self._open_pools()

    def __len__(self) -> int:
        return len(self._addresses)

    def identity(self) -> Hashable:
        """Returns a value that is equal for the same servers with the same credentials."""
        return tuple(map(self._address, range(len(self)))), self._token, self._files, self._ssl_context

    def for_keeper(self) -> "Servers":
        """Returns a copy that another process can use."""
        servers = copy.copy(self)
        servers._addresses = list(map(self._address, range(len(self))))
        if self._ssl_context:
            servers._new_context, is_exact = recipe_of(self._ssl_context)
            servers._ssl_context, servers.is_incomplete_copy = None, not is_exact
        return servers

    def leave(self, server: int) -> None:
        """Turns to the next server, unless another request has done so already."""
        if self.current == server:
            self.current = (server + 1) % len(self._addresses)

    def url(self, server: int) -> str:
        return self._address(server).url

    async def exchange(self, io: Io, server: int, request: Request, timeout: float) -> tuple[int, bytes]:
        """Returns the status and the body of the response. Raises `Unavailable` if the request was not sent."""
        address, owner, pool = self._address(server), io.owner(), self._pools.setdefault(type(io), [])
        try:
            headers = address.host_header + self._authorization()
            connection = _take(pool, owner, address) or await Connection.open(
                io, address.host, address.port, self._tls() if address.has_tls else None, timeout
            )
        except (OSError, ValueError) as error:
            raise Unavailable(f"cannot connect to {address.url}: {error}", "unavailable") from error
        try:
            response = await connection.exchange(request, headers, timeout)
        except BaseException as error:
            connection.close()
            if isinstance(error, FileError) and error.__cause__:
                raise error.__cause__ from None
            if isinstance(error, OSError):
                raise OutcomeUnknown(f"no response from {address.url}: {error}") from error
            raise
        if connection.stays_open and len(pool) < IDLE_CONNECTIONS_MAX:
            pool.append(_Idle(connection, owner, address, now()))
        else:
            connection.close()
        return response

    def _address(self, server: int) -> _Address:
        redirect = redirects.get(self._default_port)
        return _parse(redirect) if redirect else self._addresses[server]

    def _authorization(self) -> str:
        """Returns the header. Reads the file each time, so that the token can be replaced."""
        token = self._token
        if token is None and self._token_file:
            token = read_token(self._token_file)
        if token is None:
            return ""
        token = token.strip()
        if not (token and token.isascii() and token.isprintable()):
            raise ValueError("the token is empty or contains invalid characters")
        return f"Authorization: Bearer {token}\r\n"

    def _tls(self) -> ssl.SSLContext:
        """Reads the files each time, so that certificates can be renewed."""
        return self._ssl_context or self._new_context()


def _take(pool: list[_Idle], owner: object, address: _Address) -> Connection | None:
    """Returns a connection that the caller can use, and closes those that it passes over."""
    # The newest connection is used first, so the others would stay open after a burst.
    with suppress(IndexError):
        while now() - pool[0].since >= IDLE_MAX:
            pool.pop(0).connection.close()
    while True:
        try:
            connection, its_owner, its_address, since = pool.pop()
        except IndexError:
            return None
        idle = now() - since
        if its_owner == owner and its_address == address and (idle < FRESH or idle < IDLE_MAX and connection.is_open()):
            return connection
        connection.close()

"""HTTP requests to a cluster, with failover and retries."""

import http.client
import logging
import math
import os
import random
import selectors
import socket
import ssl
import time
import uuid
import weakref
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, NamedTuple
from urllib.parse import SplitResult, quote, urlsplit

from ._errors import NotFound, OutcomeUnknown, OverQuota, QuorateError, Rejected, Unavailable
from ._json import from_json, to_json
from ._lease import now
from ._token import read_token

log = logging.getLogger("quorate")

# All retries of a request must end well within the hour for which the cluster stores its idempotency key.
TIMEOUT_MAX = 1800.0
# The longest time for which a cluster stores an idempotency key.
KEY_TTL_MAX = 3600
# The time by which a key outlasts the retries, because a sidecar and a server can each retry the last one for 10 s.
KEY_MARGIN = 30.0
# A healthy server responds within this time, however short a lease is.
RENEWAL_TIMEOUT_MIN = 1.0
# The time for the response to a long poll that ends with the timeout of its caller.
OVERTIME = 0.25
# A server closes a connection after 30 idle seconds.
IDLE_MAX = 20.0
# The limits of the pause between two rounds over all servers.
PAUSE_MIN, PAUSE_MAX = 0.05, 1.0


class Response(NamedTuple):
    body: Any
    # The clock before the successful attempt was sent, from which the validity of a lease counts.
    sent: float


def segment(name: str) -> str:
    """Escapes a name for a path."""
    return quote(name, safe="")


def default_name() -> str:
    """Returns a name for this process that is valid for a worker and for a candidate."""
    host = "".join(c if c.isascii() and c.isalnum() else "-" for c in socket.gethostname().lower())
    return f"{host.strip('-')[:100] or 'host'}-{os.getpid()}"


def new_key() -> str:
    """Returns an idempotency key."""
    return uuid.uuid4().hex


def cutoff_for(end: float) -> float:
    """Returns the time at which a wait until `end` abandons its requests. Even the shortest wait gets a response."""
    return max(end + OVERTIME, now() + RENEWAL_TIMEOUT_MIN)


class Outage:
    """Logs the failures of a request that is repeated without end: once when they begin, and once when they end."""

    def __init__(self, subject: str) -> None:
        self._subject = subject
        self._code: str | None = None

    def failed(self, error: QuorateError) -> None:
        if error.code != self._code:
            log.warning("%s: %s; retrying", self._subject, error)
        self._code = error.code

    def succeeded(self) -> None:
        if self._code is not None:
            log.warning("%s: the cluster responds again", self._subject)
        self._code = None


def _variable(name: str) -> str | None:
    """Returns a variable unless it is empty, without the carriage return that a script with CRLF line ends leaves in it."""
    return os.environ.get(name, "").rstrip("\r\n") or None


def _parse_server(server: str) -> SplitResult:
    url = urlsplit(server if "://" in server else f"http://{server}")
    has_more = "@" in url.netloc or url.path.strip("/") or url.query
    if url.scheme not in ("http", "https") or not url.hostname or not url.port or has_more:
        raise ValueError("a server address is invalid; write http://HOST:PORT or https://HOST:PORT")
    return url


def _is_reusable(connection: http.client.HTTPConnection) -> bool:
    """An idle connection is readable only if the server has closed it."""
    if connection.sock is None:
        return False
    with getattr(selectors, "PollSelector", selectors.SelectSelector)() as selector:
        selector.register(connection.sock, selectors.EVENT_READ)
        return not selector.select(0)


class _IdleConnection(NamedTuple):
    connection: http.client.HTTPConnection
    server: int
    process: int
    since: float


def _close_all(connections: list[_IdleConnection]) -> None:
    for idle in connections:
        idle.connection.close()


class Client:
    """The servers of one cluster. Threads can share it, and a forked process opens its own connections."""

    def __init__(
        self,
        servers: str | Sequence[str] | None,
        default_port: int,
        token: str | None,
        ssl_context: ssl.SSLContext | None,
        timeout: float,
    ) -> None:
        if servers is None:
            servers = _variable("QUORATE_SERVERS") or f"127.0.0.1:{default_port}"
        if isinstance(servers, str):
            servers = servers.split(",")
        self._servers = [_parse_server(server.strip()) for server in servers if server.strip()]
        if not self._servers:
            raise ValueError("the list of servers is empty; write http://HOST:PORT")
        if not 0 < timeout <= TIMEOUT_MAX:
            raise ValueError(f"the timeout is out of range; use more than 0 and at most {TIMEOUT_MAX:g} seconds")
        self._timeout = timeout
        self._token = token
        self._ssl_context = ssl_context
        self._token_file, self._ca, self._cert, self._key = (
            _variable(f"QUORATE_SERVERS_{name}") for name in ("TOKEN_FILE", "CA", "CERT", "KEY")
        )
        self._current = 0
        self._idle: list[_IdleConnection] = []
        weakref.finalize(self, _close_all, self._idle)
        # A wrong file is reported now, and not as an outage.
        self._authorization()
        if any(server.scheme == "https" for server in self._servers):
            self._tls()

    def renewal_timeout(self, lease: float) -> float:
        """Returns a timeout with which a renewal reaches another server before a lease of this length ends."""
        return min(self._timeout, max(lease / 2, RENEWAL_TIMEOUT_MIN))

    def call(
        self,
        method: str,
        path: str,
        body: object = None,
        *,
        key: str | None = None,
        retried_for: float | None = None,
        wait: float = 0.0,
        timeout: float | None = None,
        cutoff: float = math.inf,
        one_round: bool = False,
    ) -> Response:
        """Sends a request to one server after the other, until one responds or `timeout` has passed.

        A `body` of bytes is already JSON. With an idempotency `key`, an uncertain attempt is reported as
        `OutcomeUnknown`. Without one, the request must be safe to repeat. `wait` is the additional time for which the
        server may hold the request. The call ends at the time `cutoff` at the latest. `one_round` tries each server at
        most once. A caller that repeats the call with the same key passes the total time as `retried_for`.
        """
        data = body if body is None or isinstance(body, bytes) else to_json(body)
        headers = {} if data is None else {"Content-Type": "application/json"}
        timeout = self._timeout if timeout is None else timeout
        if key:
            ttl = (wait + timeout if retried_for is None else retried_for) + KEY_MARGIN
            headers |= {"Idempotency-Key": key, "Idempotency-Key-Ttl": str(math.ceil(min(ttl, KEY_TTL_MAX)))}
        end = min(now() + wait + timeout, cutoff)
        # A server that hangs leaves time for the others.
        attempt_timeout = timeout / 3
        pause, attempts, is_uncertain = PAUSE_MIN, 0, False
        while True:
            server, sent = self._current, now()
            try:
                limit = max(min(wait + attempt_timeout, end - sent), PAUSE_MIN)
                return Response(self._attempt(server, method, f"/v1/{path}", data, headers, limit), sent)
            except QuorateError as failure:
                error = failure
            is_uncertain |= isinstance(error, OutcomeUnknown)
            if isinstance(error, (Rejected, OverQuota)):
                break
            if self._current == server:
                self._current = (server + 1) % len(self._servers)
            attempts += 1
            if attempts % len(self._servers) == 0:
                if one_round:
                    break
                time.sleep(max(0, min(pause * random.uniform(0.5, 1), end - now())))
                pause, attempt_timeout = min(2 * pause, PAUSE_MAX), 2 * attempt_timeout
            if now() >= end:
                break
        if key and is_uncertain:
            # No later error proves that the uncertain attempt has no effect.
            raise OutcomeUnknown(f"the request may have been executed: {error}", "outcome_unknown")
        if isinstance(error, OutcomeUnknown):
            raise Unavailable(str(error), "unavailable")
        raise error

    def _attempt(
        self, server: int, method: str, path: str, data: bytes | None, headers: dict[str, str], timeout: float
    ) -> Any:
        url = self._servers[server].geturl()
        try:
            headers = headers | self._authorization()
            connection = self._connect(server, timeout)
        except (OSError, ValueError) as error:
            raise Unavailable(f"cannot connect to {url}: {error}", "unavailable") from error
        try:
            # A server that rejects a request early can close the connection before it has read the body.
            with suppress(BrokenPipeError, ConnectionResetError):
                connection.request(method, path, data, headers)
            response = connection.getresponse()
            text = response.read()
        except BaseException as error:
            connection.close()
            if isinstance(error, (OSError, http.client.HTTPException)):
                raise OutcomeUnknown(f"no response from {url}: {error}") from error
            raise
        self._idle.append(_IdleConnection(connection, server, os.getpid(), now()))
        try:
            document = {} if response.status == 204 else from_json(text)
            if 200 <= response.status < 300:
                return document
            outcome, code, detail = document["outcome"], document["code"], document["detail"]
        except (ValueError, LookupError, TypeError, RecursionError) as error:
            raise OutcomeUnknown(
                f"{url} returned status {response.status} and {text[:200]!r}; check that it is a server of Quorate"
            ) from error
        if code == "not_found" and path.partition("?")[0] in detail:
            detail += f"; check the address {url}, because the work queue and leader election have different ports"
        if outcome == "rejected":
            raise (NotFound if code == "not_found" else Rejected)(detail, code)
        if outcome == "not_done":
            raise (OverQuota if code in ("over_quota", "storage_full") else Unavailable)(detail, code)
        raise OutcomeUnknown(detail, code)

    def _connect(self, server: int, timeout: float) -> http.client.HTTPConnection:
        # The list needs no lock, which a fork could copy while it is held.
        with suppress(IndexError):
            while True:
                idle = self._idle.pop()
                is_own = (idle.server, idle.process) == (server, os.getpid())
                if is_own and now() - idle.since < IDLE_MAX and _is_reusable(idle.connection):
                    idle.connection.sock.settimeout(timeout)
                    return idle.connection
                idle.connection.close()
        url = self._servers[server]
        connection = (
            http.client.HTTPSConnection(url.netloc, timeout=timeout, context=self._tls())
            if url.scheme == "https"
            else http.client.HTTPConnection(url.netloc, timeout=timeout)
        )
        try:
            connection.connect()
        except BaseException:
            connection.close()
            raise
        return connection

    def _authorization(self) -> dict[str, str]:
        """Reads the file each time, so that the token can be replaced."""
        token = self._token
        if token is None and self._token_file:
            token = read_token(self._token_file)
        if token is None:
            return {}
        token = token.strip()
        if not (token and token.isascii() and token.isprintable()):
            raise ValueError("the token is empty or contains invalid characters")
        return {"Authorization": f"Bearer {token}"}

    def _tls(self) -> ssl.SSLContext:
        """Reads the files each time, so that certificates can be renewed."""
        if self._ssl_context:
            return self._ssl_context
        context = ssl.create_default_context(cafile=self._ca)
        if self._cert:
            context.load_cert_chain(self._cert, self._key)
        return context

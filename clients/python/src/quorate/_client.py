"""HTTP requests to a cluster, with failover and retries."""

import logging
import math
import os
import random
import re
import socket
import ssl
from collections.abc import AsyncIterator, Mapping, Sequence
from functools import lru_cache
from typing import Any, BinaryIO, NamedTuple
from urllib.parse import quote, urlencode

from ._errors import Hint, NotFound, OutcomeUnknown, OverQuota, QuorateError, Rejected, Unavailable
from ._http import Request, Upload, header_lines
from ._io import BLOCKING, Io
from ._json import from_json, to_json
from ._servers import Servers
from ._time import Duration, now, seconds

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
# The additional time for a request that searches jobs. A server ends a page after about 3 s.
SEARCH_SECONDS = 5.0
# The limits of the pause between two rounds over all servers.
PAUSE_MIN, PAUSE_MAX = 0.05, 1.0
# The oldest server that works with this package. A cluster has such servers during its rolling upgrade.
SERVER_VERSION_MIN = (0, 1, 3)
# The codes with which a server rejects a route, a field or a command that it does not know.
UNKNOWN_REQUEST_CODES = ("not_found", "invalid_argument", "unimplemented", "level_not_active")


class WrongServer(NotFound):
    """The server has no such route."""


class Response(NamedTuple):
    body: Any
    # The clock before the successful attempt was sent, from which the validity of a lease counts.
    sent: float
    text: bytes


@lru_cache(256)
def segment(name: str) -> str:
    """Escapes a name for a path."""
    return quote(name, safe="")


def default_name() -> str:
    """Returns a name for this process that is valid for a worker and for a candidate."""
    host = "".join(c if c.isascii() and c.isalnum() else "-" for c in socket.gethostname().lower())
    return f"{host.strip('-')[:100] or 'host'}-{os.getpid()}"


def new_key() -> str:
    """Returns an idempotency key."""
    return os.urandom(16).hex()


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


class Client:
    """The servers of one cluster, and a way to wait for them. Threads and forked processes can share it."""

    def __init__(self, servers: Servers, io: Io, timeout: float) -> None:
        self.servers, self.io, self.timeout = servers, io, timeout

    @classmethod
    def create(
        cls,
        servers: str | Sequence[str] | None,
        default_port: int,
        token: str | None,
        ssl_context: ssl.SSLContext | None,
        timeout: Duration,
        io: Io = BLOCKING,
    ) -> "Client":
        """Checks the arguments that all public classes take."""
        timeout = seconds(timeout, "timeout")
        if not 0 < timeout <= TIMEOUT_MAX:
            raise ValueError(f"the timeout is out of range; use more than 0 and at most {TIMEOUT_MAX:g} seconds")
        return cls(Servers(servers, default_port, token, ssl_context), io, timeout)

    def using(self, io: Io) -> "Client":
        return Client(self.servers, io, self.timeout)

    def renewal_timeout(self, lease: float) -> float:
        """Returns a timeout with which a renewal reaches another server before a lease of this length ends."""
        return min(self.timeout, max(lease / 2, RENEWAL_TIMEOUT_MIN))

    async def call(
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
        headers: Mapping[str, str] | None = None,
        into: BinaryIO | None = None,
    ) -> Response:
        """Sends a request to one server after the other, until one responds or `timeout` has passed.

        A `body` of bytes is already JSON. With an idempotency `key`, an uncertain attempt is reported as
        `OutcomeUnknown`. Without one, the request must be safe to repeat. `wait` is the additional time for which the
        server may hold the request. The call ends at the time `cutoff` at the latest. `one_round` tries each server at
        most once. A caller that repeats the call with the same key passes the total time as `retried_for`. The file
        `into` receives the response.
        """
        data = body if body is None or isinstance(body, (bytes, Upload)) else to_json(body)
        timeout = self.timeout if timeout is None else timeout
        lines = header_lines(headers) if headers else ""
        if isinstance(data, bytes):
            lines += "Content-Type: application/json\r\n"
        if key:
            ttl = (wait + timeout if retried_for is None else retried_for) + KEY_MARGIN
            lines += f"Idempotency-Key: {key}\r\nIdempotency-Key-Ttl: {math.ceil(min(ttl, KEY_TTL_MAX))}\r\n"
        request, servers = Request(method, f"/v1/{path}", lines, data, into), self.servers
        end = min(now() + wait + timeout, cutoff)
        # A server that hangs leaves time for the others.
        attempt_timeout = timeout / 3
        pause, attempts, is_uncertain = PAUSE_MIN, 0, False
        while True:
            server, sent = servers.current, now()
            try:
                limit = max(min(wait + attempt_timeout, end - sent), PAUSE_MIN)
                status, text = await servers.exchange(self.io, server, request, limit)
                return Response(self._decode(server, status, text), sent, text)
            except QuorateError as failure:
                error = failure
            is_uncertain |= isinstance(error, OutcomeUnknown)
            if error.code in UNKNOWN_REQUEST_CODES and not is_uncertain:
                await self.check_version(server)
            if isinstance(error, (Rejected, OverQuota)):
                break
            servers.leave(server)
            attempts += 1
            if attempts % len(servers) == 0:
                if one_round:
                    break
                await self.io.sleep(max(0, min(pause * random.uniform(0.5, 1), end - now())))
                pause, attempt_timeout = min(2 * pause, PAUSE_MAX), 2 * attempt_timeout
            if now() >= end:
                break
        if key and is_uncertain:
            # No later error proves that the uncertain attempt has no effect.
            raise OutcomeUnknown(f"the request may have been executed: {error}", "outcome_unknown")
        if isinstance(error, OutcomeUnknown):
            raise Unavailable(str(error), "unavailable")
        raise error

    async def check_version(self, server: int) -> None:
        """Raises `Rejected` if a server reports a version that is too old. One that is new enough is asked only once."""
        if server in self.servers.supported:
            return
        try:
            request = Request("GET", "/v1/info", "", None)
            _, text = await self.servers.exchange(self.io, server, request, RENEWAL_TIMEOUT_MIN)
            version = str(from_json(text)["version"])
        except (QuorateError, ValueError, LookupError, TypeError, RecursionError):
            return
        if tuple(map(int, re.findall(r"\d+", version))) < SERVER_VERSION_MIN:
            problem = f"{self.servers.url(server)} runs Quorate {version}, which is too old for this package"
            raise Rejected(f"{problem}; upgrade the server to 0.2 or later", "unimplemented")
        self.servers.supported.add(server)

    async def get(self, path: str) -> Any:
        return (await self.call("GET", path)).body

    async def change(self, method: str, path: str, body: object = None) -> Any:
        """Sends a request that must take effect at most once."""
        return (await self.call(method, path, {} if body is None else body, key=new_key())).body

    async def items(
        self, path: str, may_be_absent: bool = False, is_search: bool = False, **filters: str | None
    ) -> AsyncIterator[Any]:
        """Yields the items of all pages of a list."""
        query = {"page_size": "1000"} | {name: value for name, value in filters.items() if value is not None}
        async for page in self.pages(path, query, may_be_absent, is_search):
            for item in page["items"]:
                yield item

    async def pages(self, path: str, query: dict[str, str], may_be_absent: bool, is_search: bool) -> AsyncIterator[Any]:
        """Yields all pages. Only the token shows the end, because a page of a search can be short or empty."""
        wait = SEARCH_SECONDS if is_search else 0.0
        while True:
            try:
                page = (await self.call("GET", f"{path}?{urlencode(query, quote_via=quote)}", wait=wait)).body
            except NotFound as error:
                if may_be_absent and not isinstance(error, WrongServer):
                    return
                raise
            yield page
            if not page["next_page_token"]:
                return
            query = query | {"page_token": page["next_page_token"]}

    def _decode(self, server: int, status: int, text: bytes) -> Any:
        try:
            document = {} if status == 204 else from_json(text)
            if 200 <= status < 300:
                return document
            error = _error_of(document)
        except (ValueError, LookupError, TypeError, RecursionError) as cause:
            url = self.servers.url(server)
            raise OutcomeUnknown(
                f"{url} returned status {status} and {text[:200]!r}; check that it is a server of Quorate"
            ) from cause
        if error.reason == "no_such_route":
            advice = f"check the address {self.servers.url(server)}, because the patterns have different ports"
            wrong_server = WrongServer(f"{error}; {advice}", error.code)
            wrong_server.reason = "no_such_route"
            raise wrong_server
        raise error


def _error_of(problem: Mapping[str, Any]) -> QuorateError:
    """Returns the exception for an error document of the API."""
    error = _class_of(problem["outcome"], problem["code"])(problem["detail"], problem["code"])
    error.reason = problem.get("reason")
    error.hints = tuple(_hint_of(hint) for hint in problem.get("hints") or ())
    return error


def _hint_of(hint: Mapping[str, Any]) -> Hint:
    return Hint(
        text=hint["text"],
        command=tuple(hint.get("command", ())),
        on_cluster=hint.get("on_cluster", False),
        setting=hint.get("setting"),
        page=hint.get("page"),
    )


def _class_of(outcome: str, code: str) -> type[QuorateError]:
    if outcome == "rejected":
        return NotFound if code == "not_found" else Rejected
    if outcome == "not_done":
        return OverQuota if code in ("over_quota", "storage_full") else Unavailable
    return OutcomeUnknown

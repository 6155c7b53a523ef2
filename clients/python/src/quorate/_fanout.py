"""Queries to a root of scatter/gather.

They do not use the retries of `Client.call`. A root has already retried the shards, and has no idempotency keys.
"""

import math
import random
import ssl
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, ClassVar, Literal
from urllib.parse import quote, urlencode

from ._client import PAUSE_MAX, PAUSE_MIN, TIMEOUT_MAX, Client, cutoff_for, log, segment
from ._errors import OutcomeUnknown, Unavailable
from ._http import Request, header_lines
from ._io import BLOCKING, ON_LOOP, Io, run
from ._json import from_json, to_json, unpack
from ._time import Duration, now, seconds
from ._typed import Mismatch, reader

REPORT = "application/vnd.quorate.answer+json"
# Each key or shard is a header, and a root accepts 100 headers.
KEYS_MAX = 64
# A second value of one of these would corrupt the request.
OWN_HEADERS = ("accept", "connection", "content-length", "host", "transfer-encoding")

Params = Mapping[str, str | int | float | Sequence[str | int | float]]


class InsufficientShards(Unavailable):
    """Too few shards have responded for the policy of the fan-out. The message names up to five, with their reasons."""


class RepeatableFailure(InsufficientShards, OutcomeUnknown):
    """Too few shards have responded to a query that some may have executed, but that counts as idempotent."""


@dataclass(frozen=True)
class MissingShard:
    """A shard whose response is not in the result. `partial` is an inner node of a tree that lacks some of its own."""

    id: str
    outcome: Literal["failed", "timed_out", "skipped", "unneeded", "partial"]
    reason: str
    """A code such as `connect`, `status` or `deadline`. Empty for `partial`."""
    detail: str
    """The description of its last failed call. Empty if there is none."""


@dataclass(frozen=True)
class AnswerWarning:
    """A reason why an answer may not be what its caller expects, although it can be complete."""

    code: str
    """The stable kind of the warning, such as `ignored_parameters`."""
    detail: str
    """A description that names what is concerned, and says what to change."""


@dataclass(frozen=True)
class Answer:
    """The merged responses of the shards."""

    result: Any
    """A value of JSON, or bytes if the result is not JSON."""
    complete: bool
    """Whether the result contains the whole response of each shard that the query has selected."""
    missing: list[MissingShard]
    warnings: list[AnswerWarning] = field(default_factory=list)
    """What the fan-out has ignored, such as parameters that no leaf has received."""


class BaseFanOut:
    """What `FanOut` and `AsyncFanOut` have in common."""

    _io: ClassVar[Io] = BLOCKING

    def __init__(
        self,
        name: str,
        servers: str | Sequence[str] | None = None,
        *,
        token: str | None = None,
        ssl_context: ssl.SSLContext | None = None,
        timeout: Duration = 10.0,
        idempotent: bool = False,
    ) -> None:
        self.name, self._is_idempotent = name, idempotent
        self._client = Client.create(servers, 7073, token, ssl_context, timeout, self._io)
        self._logged_codes: set[str] = set()

    async def _query(
        self,
        body: object,
        selection: "_Selection",
        params: Params,
        deadline: Duration | None,
        headers: Mapping[str, str],
        result_type: Any,
    ) -> Answer:
        limit, read = self._client.timeout if deadline is None else seconds(deadline, "deadline"), reader(result_type)
        if not 0 < limit <= TIMEOUT_MAX:
            raise ValueError(f"the deadline is out of range; use more than 0 and at most {TIMEOUT_MAX:g} seconds")
        data = b"" if body is None else body if isinstance(body, bytes) else to_json(body)
        lines = selection.headers() + _headers(body, headers)
        report = await self._send(
            _query_string(params), lines, data, now() + limit, names_shards=selection.shard is not None
        )
        warnings = [AnswerWarning(warning["code"], warning["detail"]) for warning in report.get("warnings", [])]
        self._log(warnings)
        if result_type is Any and "result" in report:
            # JSON that an application has labelled as text comes in both forms. Other types read the exact bytes.
            report.pop("result_base64", None)
        merged = unpack("result", report)
        try:
            result = read(merged, lambda: to_json(merged).decode())
        except Mismatch as mismatch:
            raise ValueError(f"the result of fan-out {self.name} has the wrong type: {mismatch}") from None
        return Answer(result, report["complete"], _missing(report["shards"]), warnings)

    def _log(self, warnings: list[AnswerWarning]) -> None:
        """Logs the first warning of each kind. Most callers never read them, and most causes affect each query."""
        for warning in warnings:
            if warning.code not in self._logged_codes:
                self._logged_codes.add(warning.code)
                log.warning("fan-out %s: %s: %r", self.name, warning.code, warning.detail)

    async def _send(self, query_string: str, headers: str, body: bytes, end: float, names_shards: bool) -> Any:
        """Tries one root after the other, until one has called the shards, or may have done so."""
        servers, path = self._client.servers, f"fanouts/{segment(self.name)}/query"
        pause, attempts, is_uncertain = PAUSE_MIN, 0, False
        while True:
            server = servers.current
            # A root ignores a header that it does not know, so no error would show that it is too old.
            if names_shards:
                await self._client.using(self._io).check_version(server)
            deadline = f"Quorate-Deadline-Ms: {max(1, math.ceil((end - now()) * 1000))}\r\n"
            request = Request("POST", f"/v1/{path}{query_string}", headers + deadline, body)
            try:
                status, text = await servers.exchange(self._io, server, request, cutoff_for(end) - now())
                return self._report(server, status, text)
            except (Unavailable, OutcomeUnknown) as failure:
                error = failure
            lacks_shards = error.code in ("insufficient_shards", "deadline_exceeded")
            # These errors have a code because they come from a root, which knows whether a leaf has received the query.
            if isinstance(error, OutcomeUnknown) and error.code:
                if lacks_shards and (self._is_idempotent or error.reason == "idempotent"):
                    raise RepeatableFailure(str(error), error.code)
                raise error
            if lacks_shards:
                raise InsufficientShards(str(error), error.code)
            servers.leave(server)
            is_uncertain |= isinstance(error, OutcomeUnknown)
            if is_uncertain and not self._is_idempotent:
                raise OutcomeUnknown(f"the query may have been executed: {error}", "outcome_unknown")
            attempts += 1
            if attempts % len(servers) == 0:
                await self._io.sleep(max(0, min(pause * random.uniform(0.5, 1), end - now())))
                pause = min(2 * pause, PAUSE_MAX)
            if now() >= end:
                raise Unavailable(str(error), error.code or "unavailable")

    def _report(self, server: int, status: int, text: bytes) -> Any:
        # A definition can give a partial answer the status 504.
        with suppress(ValueError, TypeError, RecursionError):
            if {"complete", "shards"} <= set(report := from_json(text)):
                return report
        self._client._decode(server, status, text)
        url = self._client.servers.url(server)
        raise OutcomeUnknown(f"{url} returned {text[:200]!r}; check that it is a root of scatter/gather")


class FanOut(BaseFanOut):
    """A fan-out that is defined on its roots. Threads can share this object.

    `servers` is a list of addresses, or one text with commas. The default is QUORATE_SERVERS, or localhost:7073.
    `timeout` is the default deadline. Only with `idempotent` is a query repeated if its response is lost.
    """

    def query(
        self,
        body: object = None,
        *,
        key: str | Sequence[str] | None = None,
        range: tuple[str, str | None] | None = None,
        shard: str | Sequence[str] | None = None,
        params: Params | None = None,
        deadline: Duration | None = None,
        headers: Mapping[str, str] | None = None,
        result_type: Any = Any,
    ) -> Answer:
        """Sends bytes or a value of JSON to the shards, and returns their merged responses.

        `key` selects the shards of one or several keys. `range` selects those with keys from its first item up to its
        second, where None is the end. `shard` selects one or several shards by their IDs. `params` are the query
        parameters, where a list repeats its name. `deadline` is the time for the query with all retries. It cannot
        extend the `timeout_ms` of the definition. Raises `InsufficientShards` if the policy of the fan-out is not met.
        If a leaf may have executed the query, the error is also an `OutcomeUnknown`. It is only that if neither the
        fan-out nor this client is idempotent.
        """
        selection = _Selection(key, range, shard)
        return run(self._query(body, selection, params or {}, deadline, headers or {}, result_type))


class AsyncFanOut(BaseFanOut):
    """Has the arguments and the method of `FanOut`, which describes them. A query can be cancelled."""

    _io = ON_LOOP

    async def query(
        self,
        body: object = None,
        *,
        key: str | Sequence[str] | None = None,
        range: tuple[str, str | None] | None = None,
        shard: str | Sequence[str] | None = None,
        params: Params | None = None,
        deadline: Duration | None = None,
        headers: Mapping[str, str] | None = None,
        result_type: Any = Any,
    ) -> Answer:
        selection = _Selection(key, range, shard)
        return await self._query(body, selection, params or {}, deadline, headers or {}, result_type)


@dataclass(frozen=True)
class _Selection:
    """The arguments of a query that select shards."""

    key: str | Sequence[str] | None
    range: tuple[str, str | None] | None
    shard: str | Sequence[str] | None

    def headers(self) -> str:
        given = [name for name, value in vars(self).items() if value is not None]
        if len(given) > 1:
            raise TypeError(f"a query has both {given[0]} and {given[1]}; pass only one of them")
        if self.key is not None:
            return "".join(f"Quorate-Key: {_escaped(key, 'key')}\r\n" for key in _listed(self.key, "key"))
        if self.shard is not None:
            return "".join(f"Quorate-Shard: {_escaped(id, 'shard')}\r\n" for id in _listed(self.shard, "shard"))
        if self.range is None:
            return ""
        if not isinstance(self.range, (tuple, list)) or len(self.range) != 2:
            raise TypeError('range is not a pair; write for example ("a", "m"), or ("m", None) for all keys from "m"')
        start, end = self.range
        return f"Quorate-Range: {_escaped(start, 'key')},{_escaped('' if end is None else end, 'key')}\r\n"


def _listed(values: str | Sequence[str], noun: str) -> Sequence[str]:
    listed = values if isinstance(values, Sequence) and not isinstance(values, (str, bytes)) else [values]
    # Without a header, a root would call all shards.
    if not 1 <= len(listed) <= KEYS_MAX:
        raise ValueError(f"the query has {len(listed)} {noun}s; pass 1 to {KEYS_MAX}, or None for all shards")
    return listed


def _escaped(value: object, noun: str) -> str:
    if not isinstance(value, str):
        raise TypeError(f"a {noun} has the type {type(value).__name__}; use a str")
    return quote(value, safe="")


def _query_string(params: Params) -> str:
    """Returns the parameters with their question mark, or an empty text."""
    if not isinstance(params, Mapping):
        raise TypeError(f'params has the type {type(params).__name__}; write for example {{"status": "open"}}')
    pairs = []
    for name, given in params.items():
        values = given if isinstance(given, (list, tuple)) else [given]
        # Leaving a filter out would give the unfiltered result, which looks right.
        if not values or not all(isinstance(value, (str, int, float)) for value in values):
            raise TypeError(f"the parameter {name} is {given!r}; use a str, a number, or a list of at least one")
        pairs += [(name, str(value).lower() if isinstance(value, bool) else value) for value in values]
    return f"?{urlencode(pairs, quote_via=quote)}" if pairs else ""


def _headers(body: object, headers: Mapping[str, str]) -> str:
    names = [name.lower() for name in headers]
    if own := [name for name in names if name in OWN_HEADERS]:
        raise ValueError(f"the package sets the header {own[0]}; remove it from headers")
    lines = f"Accept: {REPORT}\r\n{header_lines(headers)}"
    if body is not None and "content-type" not in names:
        lines += f"Content-Type: application/{'octet-stream' if isinstance(body, bytes) else 'json'}\r\n"
    return lines


def _missing(shards: list[Any]) -> list[MissingShard]:
    return [
        MissingShard(
            it["shard"], "partial" if it.get("partial") else it["outcome"], it["reason"] or "", it.get("detail", "")
        )
        for it in shards
        if it["outcome"] != "merged" or it.get("partial")
    ]

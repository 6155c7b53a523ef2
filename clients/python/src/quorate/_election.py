"""Leader election. Each campaign has its own session, so that no late request of an earlier one affects it."""

import asyncio
import ssl
from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar, TypeVar

from ._client import Client, Outage, cutoff_for, default_name, segment
from ._errors import QuorateError, Rejected, Unavailable
from ._guard import RETRY_SECONDS, AsyncGuard, BaseGuard, Candidacy, Guard
from ._io import BLOCKING, ON_LOOP, Io, run
from ._time import Duration, end_of, now, seconds

AnyGuard = TypeVar("AnyGuard", bound=BaseGuard)

# The time for which a campaign waits for the end of its session after its timeout or its cancellation.
CLOSE_SECONDS = 0.5


@dataclass(frozen=True)
class Leader:
    """The leader of an election. Its token is 0 if it holds a Lease in Kubernetes without Quorate."""

    id: str
    metadata: str
    fencing_token: int


class BaseElection:
    """What `Election` and `AsyncElection` have in common."""

    _io: ClassVar[Io] = BLOCKING

    def __init__(
        self,
        name: str,
        servers: str | Sequence[str] | None = None,
        *,
        token: str | None = None,
        ssl_context: ssl.SSLContext | None = None,
        timeout: Duration = 10.0,
    ) -> None:
        self.name = name
        self._client = Client.create(servers, 7071, token, ssl_context, timeout, self._io)

    async def _leader(self) -> Leader | None:
        state = await self._client.get(f"elections/{segment(self.name)}")
        if state["state"] == "unknown":
            raise Unavailable("the sidecar cannot reach its cluster or store; its log has the reason", "unavailable")
        leader = state["leader"]
        return Leader(leader["id"], leader["metadata"], state["fencing_token"] or 0) if leader else None

    async def _campaign(
        self,
        guard: type[AnyGuard],
        candidate: str | None,
        ttl: Duration,
        priority: int,
        metadata: str,
        timeout: Duration | None,
    ) -> AnyGuard:
        candidate, ttl, end = candidate or default_name(), seconds(ttl, "ttl"), end_of(timeout)
        outage, cutoff = Outage(f"election {self.name}"), cutoff_for(end)
        candidacy, must_join, problem = None, True, "another candidate leads"
        try:
            while True:
                try:
                    if candidacy is None:
                        candidacy = await Candidacy(self._client, self.name, candidate, ttl, cutoff).open()
                        must_join = True
                    if must_join:
                        await candidacy.join(priority, metadata)
                    state, until = await candidacy.renew()
                    outage.succeeded()
                    if now() < until:
                        return guard(candidacy, state["fencing_token"], until)
                    # A candidate whose leadership was revoked is not elected until it campaigns again.
                    must_join = any(c["id"] == candidate and c["passed_over"] for c in state["candidates"])
                    problem = f"{state['leader']['id']} leads" if state["leader"] else "the election is vacant"
                    await candidacy.wait_for_change(state["revision"], max(0, min(candidacy.interval, end - now())))
                except QuorateError as error:
                    has_left = error.code in ("session_expired", "not_a_candidate", "not_found")
                    if candidacy and has_left:
                        candidacy = None
                    elif isinstance(error, Rejected) and error.code != "candidate_taken":
                        raise
                    else:
                        outage.failed(error)
                    problem = str(error)
                    await self._io.sleep(RETRY_SECONDS)
                if timeout is not None and now() >= end:
                    limit = seconds(timeout, "timeout")
                    raise TimeoutError(f"{candidate} was not elected in {self.name} within {limit:g} s: {problem}")
        except GeneratorExit:
            # The event loop is gone, and the session expires.
            raise
        except BaseException as error:
            if candidacy:
                is_urgent = now() >= end or isinstance(error, asyncio.CancelledError)
                await self._io.join(candidacy.close, CLOSE_SECONDS if is_urgent else None)
            raise


class Election(BaseElection):
    """A named election, which is created by its first candidate. Threads can share this object.

    `servers` is a list of addresses, or one text with commas. The default is QUORATE_SERVERS, or localhost:7071.
    `timeout` limits each request with its retries. Each duration is a number of seconds or a `timedelta`.
    """

    def leader(self) -> Leader | None:
        """Returns the leader, or None if there is none. Only a `Guard` gives the right to act as leader."""
        return run(self._leader())

    def campaign(
        self,
        candidate: str | None = None,
        *,
        ttl: Duration = 10.0,
        priority: int = 0,
        metadata: str = "",
        timeout: Duration | None = None,
    ) -> Guard:
        """Waits until this process leads, also during an outage, or raises `TimeoutError` after `timeout`.

        `candidate` is the name of this process, by default its host and process ID. If it dies, another candidate
        leads after `ttl`. Among those that wait, the one with the highest `priority` is next.
        """
        return run(self._campaign(Guard, candidate, ttl, priority, metadata, timeout))


class AsyncElection(BaseElection):
    """Has the arguments and methods of `Election`, which describes them. A cancelled campaign leaves the election."""

    _io = ON_LOOP

    async def leader(self) -> Leader | None:
        return await self._leader()

    async def campaign(
        self,
        candidate: str | None = None,
        *,
        ttl: Duration = 10.0,
        priority: int = 0,
        metadata: str = "",
        timeout: Duration | None = None,
    ) -> AsyncGuard:
        return await self._campaign(AsyncGuard, candidate, ttl, priority, metadata, timeout)

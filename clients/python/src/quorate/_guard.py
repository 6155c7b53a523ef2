"""One leadership of this process, and the session behind it."""

import math
import threading
from typing import TYPE_CHECKING, Any

from ._client import Client, Outage, Response, log, segment
from ._errors import LeadershipLost, QuorateError
from ._io import BLOCKING, ON_LOOP, run
from ._lease import Lease
from ._time import Duration, now
from ._time import seconds as to_seconds

if TYPE_CHECKING:
    from typing_extensions import Self

# The longest time between two renewals, which also deliver requests for a transfer.
RENEWAL_SECONDS = 1.0
# The pause after a request that has failed.
RETRY_SECONDS = 0.1
# A transfer ends the guard, but the lease is renewed until the leader has finished its work.
TRANSFERRED = "it is being transferred"


class Candidacy:
    """The requests of one session. All but the one that closes it end at the time `cutoff` at the latest."""

    def __init__(self, client: Client, election: str, candidate: str, ttl: float, cutoff: float) -> None:
        self._client, self.election, self._ttl, self._cutoff = client, election, ttl, cutoff
        self.interval = min(ttl / 4, RENEWAL_SECONDS)
        self._timeout = client.renewal_timeout(ttl)
        self._path = f"elections/{segment(election)}/candidates/{segment(candidate)}"
        self._session = ""

    async def open(self) -> "Candidacy":
        request = {"ttl_ms": round(self._ttl * 1000), "election": self.election}
        self._session = (await self._call("POST", "sessions", request)).body["session"]
        return self

    def pass_to_thread(self) -> None:
        """After the campaign, a thread sends the requests, so that a blocked event loop does not cost the lease."""
        self._client, self._cutoff = self._client.using(BLOCKING), math.inf

    async def _call(self, method: str, path: str, body: object = None, wait: float = 0) -> Response:
        return await self._client.call(method, path, body, wait=wait, timeout=self._timeout, cutoff=self._cutoff)

    async def join(self, priority: int, metadata: str) -> None:
        await self._call("PUT", self._path, {"session": self._session, "priority": priority, "metadata": metadata})

    async def renew(self) -> tuple[Any, float]:
        """Returns the state of the election, and the time until which this candidate may act as leader."""
        state, sent, _ = await self._call("POST", f"{self._path}/renew", {"session": self._session})
        return state, sent + (state["valid_for_ms"] / 1000 if state["self"] == "leader" else 0)

    async def wait_for_change(self, revision: int, wait: float) -> None:
        path = f"elections/{segment(self.election)}?after_revision={revision}&wait_ms={math.ceil(wait * 1000)}"
        await self._call("GET", path, wait=wait)

    def close(self) -> None:
        """Blocks."""
        try:
            run(self._client.using(BLOCKING).call("DELETE", f"sessions/{self._session}", timeout=self._timeout))
        except QuorateError as error:
            log.info("the session in election %s is left to expire: %s", self.election, error)


class BaseGuard:
    """What `Guard` and `AsyncGuard` have in common."""

    def __init__(self, candidacy: Candidacy | None, fencing_token: int, until: float) -> None:
        self.fencing_token = fencing_token
        """A number that is higher than that of every earlier leadership of the election."""
        self._candidacy = candidacy
        self._lease: Lease[str] = Lease(until, "its lease has expired", "it belongs to the parent of this process")
        self._closed = threading.Event()
        if candidacy:
            candidacy.pass_to_thread()
            name = f"quorate-{candidacy.election}"
            threading.Thread(target=self._renew, args=[candidacy], name=name, daemon=True).start()

    @classmethod
    def for_test(cls, fencing_token: int = 1, valid_for: Duration = math.inf) -> "Self":
        """Returns a guard without a cluster, which is valid for this time, or until it is closed."""
        return cls(None, fencing_token, now() + to_seconds(valid_for, "validity"))

    @property
    def valid(self) -> bool:
        """Whether this process may act as leader now. This reads the clock, and sends no request."""
        return self.valid_for > 0

    @property
    def valid_for(self) -> float:
        """The seconds for which this process may act as leader even if no renewal succeeds. 0 if it may not."""
        return self._lease.remaining()

    def check(self) -> None:
        """Raises `LeadershipLost` unless the guard is valid."""
        if reason := self._lease.reason():
            election = f"election {self._candidacy.election}" if self._candidacy else "the test"
            raise LeadershipLost(f"the leadership of {election} has ended, because {reason}", "leadership_lost")

    def _end(self) -> Candidacy | None:
        """Returns the candidacy if the caller must close it."""
        if self._lease.is_forked:
            return None
        # The guard is invalid before the request is sent, whose outcome may remain unknown.
        self._lease.end("the guard is closed")
        was_closed = self._closed.is_set()
        self._closed.set()
        return None if was_closed else self._candidacy

    def _renew(self, candidacy: Candidacy) -> None:
        outage, pause = Outage(f"election {candidacy.election}"), candidacy.interval
        while not self._closed.wait(pause) and self._lease.reason() in (None, TRANSFERRED):
            try:
                state, until = run(candidacy.renew())
            except QuorateError as error:
                if error.code in ("session_expired", "not_found"):
                    return self._lease.end("its session has ended")
                outage.failed(error)
                pause = RETRY_SECONDS
                continue
            outage.succeeded()
            pause = candidacy.interval
            if state["self"] != "leader" or state["fencing_token"] != self.fencing_token:
                return self._lease.end("it was revoked")
            if state["phase"] == "draining":
                self._lease.end(TRANSFERRED)
            elif self.valid:
                self._lease.extend(until)
            else:
                return


class Guard(BaseGuard):
    """One leadership of this process, which a thread renews. Once it is invalid, it stays invalid.

    Use it in a `with` statement, whose end lets the next candidate lead.
    """

    def sleep(self, seconds: Duration) -> None:
        """Sleeps, but returns as soon as the guard is invalid."""
        self._lease.wait(to_seconds(seconds, "time"))

    def close(self) -> None:
        """Ends the leadership, so that another candidate leads at once. Stop all work that depends on it first."""
        if candidacy := self._end():
            candidacy.close()

    def __enter__(self) -> "Self":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncGuard(BaseGuard):
    """A `Guard` for `async with`. A thread renews it, also while the event loop is blocked."""

    async def sleep(self, seconds: Duration) -> None:
        await self._lease.wait_on_loop(to_seconds(seconds, "time"))

    async def close(self) -> None:
        if candidacy := self._end():
            await ON_LOOP.join(candidacy.close, None)

    async def __aenter__(self) -> "Self":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

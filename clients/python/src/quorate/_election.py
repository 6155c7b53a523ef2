"""Leader election. Each campaign has its own session, so that no late request of an earlier one affects it."""

import math
import ssl
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from ._client import Client, Outage, Response, cutoff_for, default_name, log, segment
from ._errors import LeadershipLost, QuorateError, Rejected, Unavailable
from ._lease import Lease, now

# The longest time between two renewals, which also deliver requests for a transfer.
RENEWAL_SECONDS = 1.0
# The pause after a request that has failed.
RETRY_SECONDS = 0.1
# The time for which a campaign waits for the end of its session after its timeout.
CLOSE_SECONDS = 0.5
# A transfer ends the guard, but the lease is renewed until the leader has finished its work.
TRANSFERRED = "it is being transferred"


@dataclass(frozen=True)
class Leader:
    """The leader of an election. Its token is 0 if it holds a Lease in Kubernetes without Quorate."""

    id: str
    metadata: str
    fencing_token: int


class _Candidacy:
    """The requests of one session. All but the one that closes it end at the time `cutoff` at the latest."""

    def __init__(self, client: Client, election: str, candidate: str, ttl: float, cutoff: float) -> None:
        self.client, self.election, self.candidate = client, election, candidate
        self.cutoff = cutoff
        self.interval = min(ttl / 4, RENEWAL_SECONDS)
        self._timeout = client.renewal_timeout(ttl)
        self._path = f"elections/{segment(election)}/candidates/{segment(candidate)}"
        request = {"ttl_ms": round(ttl * 1000), "election": election}
        self._session: str = self._call("POST", "sessions", request).body["session"]

    def _call(self, method: str, path: str, body: object = None, wait: float = 0) -> Response:
        return self.client.call(method, path, body, wait=wait, timeout=self._timeout, cutoff=self.cutoff)

    def join(self, priority: int, metadata: str) -> None:
        request = {"session": self._session, "priority": priority, "metadata": metadata}
        self._call("PUT", self._path, request)

    def renew(self) -> tuple[Any, float]:
        """Returns the state of the election, and the time until which this candidate may act as leader."""
        state, sent = self._call("POST", f"{self._path}/renew", {"session": self._session})
        return state, sent + (state["valid_for_ms"] / 1000 if state["self"] == "leader" else 0)

    def wait_for_change(self, revision: int, wait: float) -> None:
        path = f"elections/{segment(self.election)}?after_revision={revision}&wait_ms={math.ceil(wait * 1000)}"
        self._call("GET", path, wait=wait)

    def close(self) -> None:
        try:
            self.client.call("DELETE", f"sessions/{self._session}", timeout=self._timeout)
        except QuorateError as error:
            log.info("the session in election %s is left to expire: %s", self.election, error)


class Guard:
    """One leadership of this process, which a thread renews. Once it is invalid, it stays invalid.

    Use it in a `with` statement, whose end lets the next candidate lead.
    """

    def __init__(self, candidacy: _Candidacy, fencing_token: int, until: float) -> None:
        self.fencing_token = fencing_token
        """A number that is higher than that of every earlier leadership of the election."""
        self._candidacy = candidacy
        self._lease: Lease[str] = Lease(until, "its lease has expired", "it belongs to the parent of this process")
        self._closed = threading.Event()
        threading.Thread(target=self._renew, name=f"quorate-{candidacy.election}", daemon=True).start()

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
        if reason := self._lease.wait(0):
            message = f"the leadership of election {self._candidacy.election} has ended, because {reason}"
            raise LeadershipLost(message, "leadership_lost")

    def sleep(self, seconds: float) -> None:
        """Sleeps, but returns as soon as the guard is invalid."""
        self._lease.wait(seconds)

    def close(self) -> None:
        """Ends the leadership, so that another candidate leads at once. Stop all work that depends on it first."""
        if self._lease.is_forked:
            return
        # The guard is invalid before the request is sent, whose outcome may remain unknown.
        self._lease.end("the guard is closed")
        if not self._closed.is_set():
            self._closed.set()
            self._candidacy.close()

    def __enter__(self) -> "Guard":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _renew(self) -> None:
        outage, pause = Outage(f"election {self._candidacy.election}"), self._candidacy.interval
        while not self._closed.wait(pause) and self._lease.wait(0) in (None, TRANSFERRED):
            try:
                state, until = self._candidacy.renew()
            except QuorateError as error:
                if error.code in ("session_expired", "not_found"):
                    return self._lease.end("its session has ended")
                outage.failed(error)
                pause = RETRY_SECONDS
                continue
            outage.succeeded()
            pause = self._candidacy.interval
            if state["self"] != "leader" or state["fencing_token"] != self.fencing_token:
                return self._lease.end("it was revoked")
            if state["phase"] == "draining":
                self._lease.end(TRANSFERRED)
            elif self.valid:
                self._lease.extend(until)
            else:
                return


class Election:
    """A named election, which is created by its first candidate. Threads can share this object.

    `servers` is a list of addresses, or one text with commas. The default is QUORATE_SERVERS, or localhost:7071.
    `timeout` limits each request with its retries, in seconds.
    """

    def __init__(
        self,
        name: str,
        servers: str | Sequence[str] | None = None,
        *,
        token: str | None = None,
        ssl_context: ssl.SSLContext | None = None,
        timeout: float = 10.0,
    ) -> None:
        self.name = name
        self._client = Client(servers, 7071, token, ssl_context, timeout)

    def leader(self) -> Leader | None:
        """Returns the leader, or None if there is none. Only a `Guard` gives the right to act as leader."""
        state = self._client.call("GET", f"elections/{segment(self.name)}").body
        if state["state"] == "unknown":
            raise Unavailable("the sidecar cannot reach its cluster or store; its log has the reason", "unavailable")
        leader = state["leader"]
        return Leader(leader["id"], leader["metadata"], state["fencing_token"] or 0) if leader else None

    def campaign(
        self,
        candidate: str | None = None,
        *,
        ttl: float = 10.0,
        priority: int = 0,
        metadata: str = "",
        timeout: float | None = None,
    ) -> Guard:
        """Waits until this process leads, also during an outage, or raises `TimeoutError` after `timeout` seconds.

        `candidate` is the name of this process, by default its host and process ID. If it dies, another candidate
        leads after `ttl` seconds. Among those that wait, the one with the highest `priority` is next.
        """
        candidate = candidate or default_name()
        end = now() + (math.inf if timeout is None else timeout)
        outage, cutoff = Outage(f"election {self.name}"), cutoff_for(end)
        candidacy, must_join, problem = None, True, "another candidate leads"
        try:
            while True:
                try:
                    if candidacy is None:
                        candidacy, must_join = _Candidacy(self._client, self.name, candidate, ttl, cutoff), True
                    if must_join:
                        candidacy.join(priority, metadata)
                    state, until = candidacy.renew()
                    outage.succeeded()
                    if now() < until:
                        candidacy.cutoff = math.inf
                        return Guard(candidacy, state["fencing_token"], until)
                    # A candidate whose leadership was revoked is not elected until it campaigns again.
                    must_join = any(c["id"] == candidate and c["passed_over"] for c in state["candidates"])
                    problem = f"{state['leader']['id']} leads" if state["leader"] else "the election is vacant"
                    candidacy.wait_for_change(state["revision"], max(0, min(candidacy.interval, end - now())))
                except QuorateError as error:
                    has_left = error.code in ("session_expired", "not_a_candidate", "not_found")
                    if candidacy and has_left:
                        candidacy = None
                    elif isinstance(error, Rejected) and error.code != "candidate_taken":
                        raise
                    else:
                        outage.failed(error)
                    problem = str(error)
                    time.sleep(RETRY_SECONDS)
                if now() >= end:
                    raise TimeoutError(f"{candidate} was not elected in {self.name} within {timeout} s: {problem}")
        except BaseException:
            if candidacy:
                closing = threading.Thread(target=candidacy.close, name=f"quorate-{self.name}", daemon=True)
                closing.start()
                closing.join(CLOSE_SECONDS if now() >= end else None)
            raise

"""What the holders of one worker share, however many queues it has: a session, its heartbeats, and a wait for jobs."""

import math
import os
import sys
import threading
from collections.abc import Callable, Hashable, Mapping
from functools import partial
from typing import NamedTuple

from ._attempt import Attempt
from ._boards import Renewal
from ._client import Client, log, segment
from ._errors import QuorateError
from ._io import run
from ._json import to_json
from ._keeper import keeper
from ._time import now
from ._watch import Watch

# The longest time between two heartbeats, which also deliver cancellations, and between two reports of progress.
HEARTBEAT_SECONDS = 1.0
# The first requests of all queues would otherwise open a connection each.
FIRST_REQUESTS_MAX = 4
# A session can hold this many leases.
SESSION_LEASES_MAX = 10_000

_sessions: dict[Hashable, "Session"] = {}
if sys.platform != "win32":
    os.register_at_fork(after_in_child=_sessions.clear)


class Member(NamedTuple):
    """A holder. `fail` stops it with the error of a shared thread."""

    fail: Callable[[BaseException], None]
    needs_keeper: bool
    is_temporary: bool


def join(client: Client, worker: str, provides: Mapping[str, object], member: Member) -> "Session":
    """Returns the session that this process has for the same cluster, credentials and worker."""
    key = client.servers.identity(), client.timeout, worker, to_json(provides)
    while not (session := _sessions.setdefault(key, Session(key, client, worker, provides))).add(member):
        pass
    return session


class Session:
    """`id` is the session for new leases. Others remain if several holders have opened one at the same time."""

    def __init__(self, key: Hashable, client: Client, worker: str, provides: Mapping[str, object]) -> None:
        self._key, self.client = key, client
        self._path = f"workers/{segment(worker)}/heartbeat"
        self.id: str | None = None
        self.watch = Watch(client, lambda: {"worker": worker, "session": self.id, "provides": provides}, self._spawn)
        self.first_requests = threading.Semaphore(FIRST_REQUESTS_MAX)
        self.lasting_queues = 0
        self._ended = threading.Event()
        # The lock of this condition protects all fields.
        self._changed = threading.Condition()
        self._members: list[Member] = []
        # The attempts of each session by their leases, and the start of its last successful heartbeat.
        self._held: dict[str, dict[str, Attempt]] = {}
        self._confirmed: dict[str, float] = {}
        self._interval = HEARTBEAT_SECONDS

    def add(self, member: Member) -> bool:
        """Returns false if the last member has left."""
        with self._changed:
            if self._ended.is_set():
                return False
            self._members.append(member)
            self.lasting_queues += not member.is_temporary
            if len(self._members) == 1:
                self._spawn(self._keep_alive)
                self._spawn(self._report_progress)
            return True

    def leave(self, member: Member) -> None:
        with self._changed:
            self._members.remove(member)
            self.lasting_queues -= not member.is_temporary
            if not self._members:
                _sessions.pop(self._key, None)
                self._ended.set()
                self._changed.notify()
            self._inform_keeper()

    def expire(self, session: str | None) -> None:
        """Lets the holders open another session. Their requests also restore the queues of a new cluster."""
        with self._changed:
            if self.id != session:
                return
            self.id = None
        self.watch.wake_all()

    def hold(self, session: str, sent: float, attempts: list[Attempt]) -> None:
        """Takes the response to a request for jobs. From then on, they are renewed even if the interpreter blocks."""
        with self._changed:
            held = self._held.setdefault(session, {})
            held.update((attempt.lease_id, attempt) for attempt in attempts)
            self._confirmed.setdefault(session, sent)
            if self.id in (None, session):
                self.id = session if len(held) < SESSION_LEASES_MAX else None
            if attempts and (interval := min(attempt.seconds for attempt in attempts) / 4) < self._interval:
                self._interval = interval
                self._changed.notify()
            self._inform_keeper()

    def drop(self, attempts: list[Attempt]) -> None:
        with self._changed:
            for attempt in attempts:
                self._held.get(attempt.session, {}).pop(attempt.lease_id, None)

    def heartbeat(self, session: str) -> None:
        """Renews a session, and extends or ends each of its leases."""
        with self._changed:
            held = dict(self._held.get(session, {}))
        timeout = self.client.renewal_timeout(min((it.seconds for it in held.values()), default=math.inf))
        try:
            response, sent, _ = run(self.client.call("POST", self._path, _request(session, held), timeout=timeout))
        except QuorateError as error:
            log.debug("a heartbeat failed: %s", error)
            if error.code == "session_expired":
                for attempt in held.values():
                    attempt.lease.end("revoked")
                self.expire(session)
            return
        for lease_id in response["live"]:
            held[lease_id].renewed(sent)
        for lease_id in response["ended"]:
            held[lease_id].lease.end("cancelled" if lease_id in response["cancelled"] else "revoked")
        with self._changed:
            self._confirmed[session] = max(sent, self._confirmed.get(session, sent))
            self._inform_keeper()

    def _inform_keeper(self) -> None:
        renewals = [
            Renewal(self._path, _request(session, held), self._interval, self._confirmed[session])
            for session, held in self._held.items()
        ]
        keeper.keep(self, self.client, renewals if self._members else [])

    def _attempts(self) -> list[Attempt]:
        with self._changed:
            return [attempt for held in self._held.values() for attempt in held.values()]

    def _keep_alive(self) -> None:
        last = now()
        while not self._ended.is_set():
            with self._changed:
                self._interval = min([HEARTBEAT_SECONDS] + [attempt.seconds / 4 for attempt in self._attempts()])
                if (left := last + self._interval - now()) > 0:
                    self._changed.wait(left)
                    continue
                self._held = {session: held for session, held in self._held.items() if held or session == self.id}
                self._confirmed = {session: self._confirmed[session] for session in self._held}
                self._inform_keeper()
                sessions, needs_keeper = list(self._held), any(member.needs_keeper for member in self._members)
            last = now()
            # Each heartbeat has its own thread, so that one that hangs does not delay the next.
            for session in sessions:
                self._spawn(partial(self.heartbeat, session))
            if needs_keeper:
                keeper.start()

    def _report_progress(self) -> None:
        while not self._ended.wait(HEARTBEAT_SECONDS):
            for attempt in self._attempts():
                attempt.report_progress(self.client)

    def _spawn(self, task: Callable[[], None]) -> None:
        def run_task() -> None:
            try:
                task()
            except BaseException as error:
                for member in list(self._members):
                    member.fail(error)

        threading.Thread(target=run_task, name="quorate-session", daemon=True).start()


def _request(session: str, held: Mapping[str, Attempt]) -> dict[str, object]:
    return {"session": session, "leases": list(held)}

"""Holds the leases of one queue: requests them, renews them, and records their outcomes.

One thread requests jobs while slots are free, and sends the outcomes of earlier jobs in the same request. A second one
sends the outcomes that cannot wait for that. Both end while the queue is idle, if its `Session` waits for it. None of
them runs code of the application, so a blocked handler or event loop costs no lease.
"""

import math
import os
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from functools import partial
from typing import Any

from ._attempt import RETRY_SECONDS, Attempt, Outcome
from ._client import Client, Outage, Response, default_name, log, new_key, segment
from ._errors import OverQuota, QuorateError, Rejected
from ._io import run
from ._json import to_json
from ._keeper import keeper
from ._options import Resources, Schedule
from ._outcomes import LEASES_MAX, Ended, first_request, lists, settle
from ._session import Member, join
from ._settings import set_schedule
from ._slots import Slots
from ._time import now

# A request for jobs is never interrupted, because its leases would be lost. It is short, so that a shutdown is fast.
POLL_SECONDS = 1.0
# A worker with more queues waits for all of them together, which costs a job one more round trip.
LONG_POLLS_MAX = 4
# The wait of a request whose job another worker may have taken. With a wait, finding nothing is no write.
WOKEN_SECONDS = 0.001
# The longest time for which an outcome waits for a request for jobs, whose slot may be gone.
OUTCOME_SECONDS = 1.0
# The time that a shutdown waits for handlers after it has cancelled them.
CANCEL_SECONDS = 3.0


@dataclass(frozen=True)
class Options:
    """The arguments of `Queue.worker`. The client blocks."""

    client: Client
    queue: str
    lease: float | None = None
    grace: float = 5.0
    name: str | None = None
    provides: Resources | None = None
    schedules: Sequence[Schedule] = ()
    # Whether code of the application can block this process while it holds leases.
    needs_keeper: bool = True
    # For a temporary queue, the seconds without use after which the cluster removes it.
    temporary: float | None = None


class Holder:
    """One run of a worker. It calls `begin` for each lease, which must not block, and expects one `settle` for each."""

    def __init__(
        self,
        options: Options,
        slots: Slots,
        begin: Callable[[Attempt], None],
        on_error: Callable[[], None] | None = None,
    ) -> None:
        self._on_error = on_error
        self._options, self._client, self._slots, self._begin = options, options.client, slots, begin
        self._name = options.name or default_name()
        self._path = f"queues/{segment(options.queue)}/leases"
        self._request = {
            "worker": self._name,
            "lease_ms": options.lease and round(options.lease * 1000),
            "provides": dict(options.provides or {}),
        }
        if options.temporary:
            self._request["temporary_ms"] = round(options.temporary * 1000)
        self._schedules = list(options.schedules)
        # An attempt takes at most a third of this time, so that it is repeated before its leases expire.
        self._opening_timeout = self._client.renewal_timeout(2 * (options.lease or math.inf))
        # The request that opens a session and its idempotency key, until its response arrives.
        self._opening: tuple[object, str | None] | None = None
        self._used_session: str | None = None
        self._member: Member | None = None
        self._outage, self._is_accepted = Outage(f"queue {options.queue}"), False
        self.process = os.getpid()
        self.error: BaseException | None = None
        self.has_requested = threading.Event()
        self.stopping = threading.Event()
        self._stopped = threading.Event()
        # The lock of the slots protects the remaining fields.
        self._attempts: set[Attempt] = set()
        self._ended: list[Ended] = []
        # Whether the next request for jobs follows so soon that outcomes wait for it.
        self._requests_soon = False
        self._is_polling = self._is_settling = False
        self._grace_ends = math.inf
        self._must_settle = threading.Condition(slots.lock)

    def start(self) -> None:
        options = self._options
        if options.needs_keeper:
            keeper.start()
        member = Member(self._fail, options.needs_keeper, bool(options.temporary))
        self._session = join(self._client, self._name, dict(options.provides or {}), member)
        # The client of each queue would keep a connection of its own.
        self._client = self._session.client
        self._member = member
        self._wake()

    def wait_for_first_request(self) -> None:
        """Raises the error with which it is rejected, but does not wait for the end of an outage."""
        self.has_requested.wait()
        if self.error:
            raise self.error

    def spawn(self, task: Callable[[], None]) -> None:
        """Starts a thread whose failure stops the worker. It does not keep the process alive."""
        threading.Thread(target=self._run, args=[task], name=f"quorate-{self._options.queue}", daemon=True).start()

    def _run(self, task: Callable[[], None]) -> None:
        try:
            task()
        except BaseException as error:
            self._fail(error)

    def _fail(self, error: BaseException) -> None:
        log.error("the worker of queue %s stops: %s", self._options.queue, error)
        self.error = self.error or error
        self.stop()
        if self._on_error:
            self._on_error()

    def settle(self, attempt: Attempt, outcome: Outcome) -> None:
        """Frees the slot and returns at once. The outcome is recorded however long the cluster is unavailable."""
        with self._slots.lock:
            self._ended.append((attempt, outcome))
            self._slots.free(1)
            if not self._requests_soon or self._slots.used >= self._slots.limit or self._slots.holders > 1:
                self._expect_request(False)

    def stop(self) -> None:
        """Ends the requests for jobs, and begins the time of grace."""
        with self._slots.lock:
            self._grace_ends = min(self._grace_ends, now() + self._options.grace)
            self.stopping.set()
            self.has_requested.set()
            self._expect_request(False)
            self._slots.changed.notify_all()

    def shut_down(self) -> None:
        """Waits for the running jobs, then cancels them, and then gives up."""
        self.stop()
        changed = self._slots.changed
        try:
            with changed:
                while self._attempts and (left := self._grace_ends - now()) > 0:
                    changed.wait(min(left, threading.TIMEOUT_MAX))
                self._cancel_all()
                changed.wait_for(lambda: not self._attempts and not self._is_polling, CANCEL_SECONDS)
                for attempt in self._attempts:
                    log.warning("job %s has not ended; it runs again when its lease expires", attempt.job_id)
        finally:
            self._cancel_all()
            with changed:
                self._stopped.set()
                self._must_settle.notify()
                member, self._member = self._member, None
            if member:
                self._session.watch.remove(self._wake)
                self._session.drop(self._held())
                self._session.leave(member)
        if self.error:
            raise self.error

    def end_grace(self, moment: float = -math.inf) -> None:
        with self._slots.changed:
            self._grace_ends = moment
            self._slots.changed.notify_all()

    def _cancel_all(self) -> None:
        for attempt in self._held():
            attempt.lease.end("shutdown")

    def _held(self) -> list[Attempt]:
        with self._slots.lock:
            return list(self._attempts)

    def _expect_request(self, is_soon: bool) -> None:
        """With shared slots, another holder may get the next turn."""
        with self._slots.lock:
            self._requests_soon = is_soon and self._slots.holders == 1 and not self.stopping.is_set()
            if self._ended and not self._requests_soon:
                self._must_settle.notify()

    def _wake(self) -> None:
        with self._slots.lock:
            if self.stopping.is_set():
                return
            self._is_polling = True
            self._slots.holders += 1
        self.spawn(self._poll)

    def _poll(self) -> None:
        is_empty = False
        try:
            if self._options.needs_keeper and not self._is_accepted:
                keeper.wait_until_started(self.stopping)
            is_empty = self._poll_until_empty()
        finally:
            with self._slots.changed:
                self._is_polling = False
                self._slots.holders -= 1
                self._slots.changed.notify_all()
                if is_empty and not self.stopping.is_set():
                    self._session.watch.add(self._options.queue, self._wake)

    def _poll_until_empty(self) -> bool:
        """Returns true if the watch must take over, and false if the worker stops."""
        has_jobs, is_woken = True, not self._options.temporary
        while self._slots.wait(self, self.stopping.is_set):
            try:
                is_known = self._is_accepted and self._used_session == self._session.id
                with nullcontext() if is_known else self._session.first_requests:
                    self._store_schedules()
                    more = self._lease_jobs(has_jobs, is_woken and is_known)
            except QuorateError as error:
                self._pause_after(error)
                continue
            if more is not None:
                has_jobs, is_woken, self._is_accepted = more, False, True
                self._outage.succeeded()
                self.has_requested.set()
            # Each request to a temporary queue is a write.
            is_watched = self._options.temporary or self._session.lasting_queues > LONG_POLLS_MAX
            if not has_jobs and is_watched:
                return True
        return False

    def _pause_after(self, error: QuorateError) -> None:
        self._expect_request(False)
        if error.code == "session_expired":
            return
        # Later rejections can end without a restart, for example during the replacement of a token.
        if isinstance(error, Rejected) and not self._is_accepted:
            raise error
        self._outage.failed(error)
        self.has_requested.set()
        self.stopping.wait(RETRY_SECONDS)

    def _store_schedules(self) -> None:
        while self._schedules:
            try:
                run(set_schedule(self._client, self._options.queue, self._schedules[0]))
            except OverQuota as error:
                # A cluster that is full still needs workers.
                log.error("a schedule of queue %s is not stored: %s", self._options.queue, error)
            del self._schedules[0]

    def _lease_jobs(self, had_jobs: bool, is_woken: bool) -> bool | None:
        """Requests jobs, and returns whether more may be ready, or None if it has sent no request.

        It waits for jobs only if the queue seems empty.
        """
        session = None if self._opening else self._session.id
        with self._slots.lock:
            if (count := min(self._slots.limit - self._slots.used, LEASES_MAX)) <= 0 or self.stopping.is_set():
                return None
            is_short = had_jobs or not session
            ended = self._take_ended() if is_short and session else []
            reserved = count if is_short else 0
            self._slots.used += reserved
            self._expect_request(is_short and bool(session))
        try:
            wait = (WOKEN_SECONDS if is_woken else 0) if is_short else POLL_SECONDS
            response = self._request_jobs(session, count, wait, ended)
        except BaseException:
            self._slots.free(reserved)
            raise
        granted, grants = response.body["session"], response.body["leases"]
        attempts = [Attempt(grant, granted, response.sent, response.text, index) for index, grant in enumerate(grants)]
        with self._slots.lock:
            self._slots.free(reserved - len(attempts))
            self._attempts.update(attempts)
            # `settle` can run in a signal handler, which must not start a thread.
            if attempts and not self._is_settling:
                self._is_settling = True
                self.spawn(self._settle_alone)
            self._expect_request(len(attempts) == count)
        if granted:
            self._used_session = granted
            self._session.hold(granted, response.sent, attempts)
        if self._stopped.is_set():
            self._session.drop(attempts)
        # The time that the request has waited counts toward its leases.
        if any(now() - response.sent > attempt.seconds / 4 for attempt in attempts):
            self._session.heartbeat(granted)
        for attempt in attempts:
            if self.stopping.is_set():
                attempt.lease.end("shutdown")
            self._begin(attempt)
        return len(attempts) == count

    def _request_jobs(self, session: str | None, count: int, wait: float, ended: list[Ended]) -> Response:
        request = self._request | {"session": session, "max": count}
        if not session:
            return self._open_session(request)
        body, items = to_json(request | {"wait_ms": round(wait * 1000)}), []
        body = b"{%s,%s" % (lists(ended), body[1:]) if ended else body
        try:
            # If the response is lost, the heartbeats of the session show that its leases have not arrived, so that
            # they do not count as attempts.
            response = run(self._client.call("POST", self._path, body, wait=wait, one_round=True))
            items = response.body.get("settled", [])
            return response
        except QuorateError as error:
            if error.code == "session_expired":
                self._session.expire(session)
            if not (ended and error.code in ("too_large", "invalid_argument")):
                raise
            # An outcome is the cause.
            return Response({"session": None, "leases": []}, now(), b"")
        finally:
            self._conclude(ended, items)

    def _open_session(self, request: object) -> Response:
        """Requests jobs without a session. The same request is repeated, so that the worker learns of each lease."""
        request, key = self._opening = self._opening or (request, new_key())
        timeout = self._opening_timeout
        try:
            call = self._client.call
            response = run(
                call("POST", self._path, request, key=key, retried_for=math.inf, timeout=timeout, one_round=True)
            )
        except OverQuota:
            # A cluster that cannot store another key still needs workers.
            self._opening = request, None
            raise
        except Rejected:
            self._opening = None
            raise
        self._opening = None
        return response

    def _take_ended(self) -> list[Ended]:
        taken, self._ended = first_request(self._ended)
        return taken

    def _settle_alone(self) -> None:
        while True:
            with self._must_settle:
                self._must_settle.wait_for(
                    lambda: self._stopped.is_set() or (self._ended and not self._requests_soon), OUTCOME_SECONDS
                )
                if self._stopped.is_set() or not self._attempts:
                    self._is_settling = False
                    return
                if not (ended := self._take_ended()):
                    continue
            try:
                items = run(self._client.call("POST", "leases/settle", b"{%s}" % lists(ended))).body["items"]
            except QuorateError:
                items = []
            self._conclude(ended, items)

    def _conclude(self, ended: list[Ended], items: list[Mapping[str, Any]]) -> None:
        """Repeats each outcome that is not recorded on its own. It takes a slot, so that such outcomes cannot pile up."""
        leases = {item["lease_id"] for item in items if item["settled"]}
        recorded = [attempt for attempt, _ in ended if attempt.lease_id in leases]
        for attempt in recorded:
            attempt.settled(None)
        self._session.drop(recorded)
        with self._slots.lock:
            self._attempts.difference_update(recorded)
            for attempt, outcome in ended:
                if attempt.lease_id not in leases:
                    self._slots.used += 1
                    self.spawn(partial(self._repeat, attempt, outcome))
            if self.stopping.is_set():
                self._slots.changed.notify_all()

    def _repeat(self, attempt: Attempt, outcome: Outcome) -> None:
        try:
            settle(self._client, attempt, outcome, self._stopped)
        finally:
            self._session.drop([attempt])
            with self._slots.lock:
                self._attempts.remove(attempt)
                self._slots.free(1)

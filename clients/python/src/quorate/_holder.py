"""Holds the leases of one queue: requests them, renews them, and records their outcomes.

One thread requests jobs while slots are free, and sends the outcomes of earlier jobs in the same request. A second one
sends the outcomes that cannot wait for that, one starts heartbeats, and one sends progress. None of them runs code of
the application, so a blocked handler or event loop costs no lease.
"""

import math
import os
import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from ._attempt import RETRY_SECONDS, Attempt, Outcome, heartbeat
from ._client import Client, Outage, Response, default_name, log, new_key, segment
from ._errors import OverQuota, QuorateError, Rejected
from ._io import run
from ._json import to_json
from ._options import Resources, Schedule
from ._outcomes import LEASES_MAX, Ended, first_request, lists, settle
from ._settings import set_schedule
from ._slots import Slots
from ._time import now

# A request for jobs is never interrupted, because its leases would be lost. It is short, so that a shutdown is fast.
POLL_SECONDS = 1.0
# The longest time between two heartbeats, which also deliver cancellations, and between two reports of progress.
HEARTBEAT_SECONDS = 1.0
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


class Holder:
    """One run of a worker. It calls `begin` for each lease, which must not block, and expects one `settle` for each."""

    def __init__(self, options: Options, slots: Slots, begin: Callable[[Attempt], None]) -> None:
        self._options, self._client, self._slots, self._begin = options, options.client, slots, begin
        self._name = options.name or default_name()
        self._path = f"queues/{segment(options.queue)}/leases"
        self._request = {
            "worker": self._name,
            "lease_ms": options.lease and round(options.lease * 1000),
            "provides": dict(options.provides or {}),
        }
        self._schedules = list(options.schedules)
        # An attempt takes at most a third of this time, so that it is repeated before its leases expire.
        self._opening_timeout = self._client.renewal_timeout(2 * (options.lease or math.inf))
        # The request that opens a session and its idempotency key, until its response arrives.
        self._opening: tuple[object, str | None] | None = None
        self._session: str | None = None
        self.process = os.getpid()
        self.error: BaseException | None = None
        self._has_requested = threading.Event()
        self.stopping = threading.Event()
        self._stopped = threading.Event()
        # The lock of the slots protects the remaining fields.
        self._attempts: set[Attempt] = set()
        self._ended: list[Ended] = []
        # Whether the next request for jobs follows so soon that outcomes wait for it.
        self._requests_soon = False
        self._is_polling = True
        self._grace_ends = math.inf
        self._interval = HEARTBEAT_SECONDS
        self._must_settle, self._must_renew = threading.Condition(slots.lock), threading.Condition(slots.lock)

    def start(self) -> None:
        with self._slots.lock:
            self._slots.holders += 1
        for task in self._settle_alone, self._keep_alive, self._report_progress, self._poll:
            self.spawn(task)

    def wait_for_first_request(self) -> None:
        """Raises the error with which it is rejected, but does not wait for the end of an outage."""
        self._has_requested.wait()
        if self.error:
            raise self.error

    def spawn(self, task: Callable[[], None]) -> None:
        """Starts a thread whose failure stops the worker. It does not keep the process alive."""
        threading.Thread(target=self._run, args=[task], name=f"quorate-{self._options.queue}", daemon=True).start()

    def _run(self, task: Callable[[], None]) -> None:
        try:
            task()
        except BaseException as error:
            log.error("the worker of queue %s stops: %s", self._options.queue, error)
            self.error = self.error or error
            self.stop()

    def settle(self, attempt: Attempt, outcome: Outcome) -> None:
        """Frees the slot and returns at once. The outcome is recorded however long the cluster is unavailable."""
        with self._slots.lock:
            self._ended.append((attempt, outcome))
            self._slots.free(1)
            if not self._requests_soon or self._slots.used >= self._slots.limit:
                self._expect_request(False)

    def stop(self) -> None:
        """Ends the requests for jobs, and begins the time of grace."""
        with self._slots.lock:
            self._grace_ends = min(self._grace_ends, now() + self._options.grace)
            self.stopping.set()
            self._has_requested.set()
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
                self._must_renew.notify()
        if self.error:
            raise self.error

    def end_grace(self) -> None:
        with self._slots.changed:
            self._grace_ends = -math.inf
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

    def _poll(self) -> None:
        outage, is_accepted, has_jobs = Outage(f"queue {self._options.queue}"), False, True
        try:
            while self._slots.wait(self, self.stopping.is_set):
                try:
                    self._store_schedules()
                    has_jobs = self._lease_jobs(has_jobs)
                    outage.succeeded()
                    self._has_requested.set()
                    is_accepted = True
                except QuorateError as error:
                    self._expect_request(False)
                    if error.code == "session_expired":
                        self._session = None
                        continue
                    # Later rejections can end without a restart, for example during the replacement of a token.
                    if isinstance(error, Rejected) and not is_accepted:
                        raise
                    outage.failed(error)
                    self._has_requested.set()
                    self.stopping.wait(RETRY_SECONDS)
        finally:
            with self._slots.changed:
                self._is_polling = False
                self._slots.holders -= 1
                self._slots.changed.notify_all()

    def _store_schedules(self) -> None:
        while self._schedules:
            try:
                run(set_schedule(self._client, self._options.queue, self._schedules[0]))
            except OverQuota as error:
                # A cluster that is full still needs workers.
                log.error("a schedule of queue %s is not stored: %s", self._options.queue, error)
            del self._schedules[0]

    def _lease_jobs(self, had_jobs: bool) -> bool:
        """Requests jobs, and returns whether more may be ready. It waits for them only if the queue seems empty."""
        with self._slots.lock:
            if (count := min(self._slots.limit - self._slots.used, LEASES_MAX)) <= 0:
                return had_jobs
            is_short = had_jobs or not self._session
            ended = self._take_ended() if is_short and self._session else []
            reserved = count if is_short else 0
            self._slots.used += reserved
            self._expect_request(is_short and bool(self._session))
        try:
            response = self._request_jobs(count, is_short, ended)
        except BaseException:
            self._slots.free(reserved)
            raise
        session, grants = response.body["session"], response.body["leases"]
        self._session = session or self._session
        attempts = [Attempt(grant, session, response.sent, response.text, index) for index, grant in enumerate(grants)]
        with self._slots.lock:
            self._slots.free(reserved - len(attempts))
            self._hold(attempts)
            self._expect_request(len(attempts) == count)
        # The time that the request has waited counts toward its leases.
        if any(now() - response.sent > attempt.seconds / 4 for attempt in attempts):
            self._heartbeat(session)
        for attempt in attempts:
            if self.stopping.is_set():
                attempt.lease.end("shutdown")
            self._begin(attempt)
        return len(attempts) == count

    def _request_jobs(self, count: int, is_short: bool, ended: list[Ended]) -> Response:
        request = self._request | {"session": self._session, "max": count}
        if not self._session:
            return self._open_session(request)
        wait = 0 if is_short else POLL_SECONDS
        body, items = to_json(request | {"wait_ms": round(wait * 1000)}), []
        body = b"{%s,%s" % (lists(ended), body[1:]) if ended else body
        try:
            # If the response is lost, the heartbeats of the session show that its leases have not arrived, so that
            # they do not count as attempts.
            response = run(self._client.call("POST", self._path, body, wait=wait, one_round=True))
            items = response.body.get("settled", [])
            return response
        except QuorateError as error:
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

    def _hold(self, attempts: list[Attempt]) -> None:
        self._attempts.update(attempts)
        if attempts and (interval := min(attempt.seconds for attempt in attempts) / 4) < self._interval:
            self._interval = interval
            self._must_renew.notify()

    def _take_ended(self) -> list[Ended]:
        taken, self._ended = first_request(self._ended)
        return taken

    def _settle_alone(self) -> None:
        while True:
            with self._must_settle:
                self._must_settle.wait_for(lambda: self._stopped.is_set() or (self._ended and not self._requests_soon))
                if self._stopped.is_set():
                    return
                ended = self._take_ended()
            try:
                items = run(self._client.call("POST", "leases/settle", b"{%s}" % lists(ended))).body["items"]
            except QuorateError:
                items = []
            self._conclude(ended, items)

    def _conclude(self, ended: list[Ended], items: list[Mapping[str, Any]]) -> None:
        """Repeats each outcome that is not recorded on its own. It takes a slot, so that such outcomes cannot pile up."""
        recorded = {item["lease_id"] for item in items if item["settled"]}
        with self._slots.lock:
            for attempt, outcome in ended:
                if attempt.lease_id in recorded:
                    self._attempts.remove(attempt)
                else:
                    self._slots.used += 1
                    self.spawn(partial(self._repeat, attempt, outcome))
            if self.stopping.is_set():
                self._slots.changed.notify_all()

    def _repeat(self, attempt: Attempt, outcome: Outcome) -> None:
        try:
            settle(self._client, attempt, outcome, self._stopped)
        finally:
            with self._slots.lock:
                self._attempts.remove(attempt)
                self._slots.free(1)

    def _keep_alive(self) -> None:
        last = now()
        while not self._stopped.is_set():
            with self._must_renew:
                self._interval = min([HEARTBEAT_SECONDS] + [attempt.seconds / 4 for attempt in self._attempts])
                if (left := last + self._interval - now()) > 0:
                    self._must_renew.wait(left)
                    continue
                # The slots may have shrunk while an outcome was waiting for the next request.
                self._expect_request(self._requests_soon and not self._ended)
            last = now()
            # Each heartbeat has its own thread, so that one that hangs does not delay the next.
            for session in {attempt.session for attempt in self._held()} | {self._session}:
                if session:
                    self.spawn(partial(self._heartbeat, session))

    def _heartbeat(self, session: str) -> None:
        run(heartbeat(self._client, self._name, session, [it for it in self._held() if it.session == session]))

    def _report_progress(self) -> None:
        while not self._stopped.wait(HEARTBEAT_SECONDS):
            for attempt in self._held():
                attempt.report_progress(self._client)

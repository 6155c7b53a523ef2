"""Runs a handler for each job of a queue.

One thread requests jobs while slots are free, one thread for each slot runs the handler and settles its lease, one
starts heartbeats, and one sends progress. A lease is released only after its handler has returned.
"""

import inspect
import math
import os
import sys
import threading
import traceback
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from queue import SimpleQueue
from typing import Any, Generic, NoReturn, TypeVar

from ._client import Client, Outage, Response, cutoff_for, default_name, log, new_key, segment
from ._errors import Cancelled, CancelReason, Dead, OverQuota, QuorateError, Rejected, Retry
from ._json import pack, to_json, unpack
from ._lease import Lease, now
from ._signals import SPREAD_SECONDS, first_signal, is_end_of_child

Result = TypeVar("Result")
Resources = Mapping[str, int | str | Sequence[str]]

# The part of a lease that its holder may use, because clocks can differ in their rates by 1%.
VALID_PART = 0.99
# The shortest lease that the queue grants.
LEASE_MIN = 0.5
# A request for jobs is never interrupted, because its leases would be lost. It is short, so that a shutdown is fast.
POLL_SECONDS = 1.0
# The longest time between two heartbeats, which also deliver cancellations, and between two reports of progress.
HEARTBEAT_SECONDS = 1.0
# The time that a shutdown waits for handlers after it has cancelled them.
CANCEL_SECONDS = 3.0
# The pause after a request that has failed.
RETRY_SECONDS = 0.5
# The queue stores this many bytes of an error, and twice as many of its traceback.
ERROR_BYTES = 2048


@dataclass(eq=False)
class Job:
    """One attempt of a job, as its handler receives it. A unit test can create one with `Job(payload)`."""

    payload: Any
    id: str = ""
    attempt: int = 1
    """The number of this attempt, from 1."""
    fencing_token: int = 0
    """A number that is higher than in every earlier attempt of the job."""
    labels: dict[str, str] = field(default_factory=dict)
    checkpoint: Any = None
    """The last value of `save_checkpoint`, also from an earlier attempt. None if there is none."""

    def __post_init__(self) -> None:
        self._lease: Lease[CancelReason] = Lease(math.inf, "expired", "forked")
        self._progress: dict[str, object] | None = None
        self._save: Callable[[object], None] = lambda _: None

    def check(self) -> None:
        """Raises `Cancelled` if the handler must stop. This sends no request."""
        self.sleep(0)

    def sleep(self, seconds: float) -> None:
        """Sleeps, but raises `Cancelled` as soon as the handler must stop."""
        if reason := self._lease.wait(seconds):
            raise Cancelled(reason)

    def progress(self, done: float, total: float = 0, *, unit: str = "", message: str = "") -> None:
        """Reports progress. This returns at once, and the worker sends the latest report every second."""
        if not (0 <= done < math.inf and 0 <= total < math.inf):
            raise ValueError("done and total must be finite and not negative")
        self._progress = {"done": float(done), "total": float(total), "unit": _text(unit), "message": _text(message)}

    def save_checkpoint(self, data: object) -> None:
        """Stores a JSON value for the next attempt. During an outage, this retries until it raises `Cancelled`."""
        self._save(data)
        self.checkpoint = data


@dataclass(frozen=True)
class Options:
    """The arguments of `Queue.worker`."""

    client: Client
    queue: str
    slots: int
    lease: float | None
    grace: float
    name: str | None
    provides: Resources | None


@dataclass(eq=False)
class _Attempt:
    job: Job
    lease_id: str
    session: str
    seconds: float
    reported: object = None
    # The reason why the handler cannot receive the job.
    error: ValueError | None = None


def _text(text: str) -> str:
    """Returns a text of limited length that is valid in UTF-8."""
    return text[:ERROR_BYTES].encode(errors="replace").decode()


def _failure(error: BaseException) -> dict[str, object]:
    summary = "".join(traceback.format_exception_only(error)).strip()
    trace = "".join(traceback.format_exception(error))[-2 * ERROR_BYTES :]
    return {
        "error": _text(str(error) if isinstance(error, (Dead, Retry)) else summary),
        "log_tail": trace.encode(errors="replace").decode(),
    }


def _exit_child(error: BaseException | None) -> NoReturn:
    """Ends a forked process that has left its handler, because only the parent may settle the job."""
    if isinstance(error, SystemExit) and isinstance(error.code, int | None):
        os._exit(error.code or 0)
    if error:
        traceback.print_exception(error)
    os._exit(1 if error else 0)


class Worker(Generic[Result]):
    """The result of the decorator `Queue.worker`. `run` runs it in the foreground, and `with` in the background."""

    def __init__(self, handler: Callable[[Job], Result], options: Options) -> None:
        if inspect.iscoroutinefunction(handler):
            raise TypeError("a handler cannot be async; write a function that calls asyncio.run")
        self._handler, self._options = handler, options
        self._engine: _Engine | None = None
        self._must_stop = False

    def __call__(self, job: Job) -> Result:
        """Calls the handler directly, for unit tests."""
        return self._handler(job)

    def run(self) -> None:
        """Works until SIGTERM, SIGINT or `stop`, and then shuts down. A second signal has its usual effect.

        Raises `Rejected` if the cluster rejects the first request, for example because of a wrong token.
        """
        with first_signal() as is_signaled:
            engine = self._start()
            try:
                while not is_signaled() and not engine.stopping.wait(0.1):
                    pass
            finally:
                self.__exit__()

    def stop(self) -> None:
        """Begins a shutdown, and returns at once. Any thread can call this, also a handler.

        If the worker is not running, its next run ends at once.
        """
        self._must_stop = True
        if engine := self._own_engine():
            engine.stop()

    def __enter__(self) -> "Worker[Result]":
        engine = self._start()
        try:
            engine.wait_for_first_request()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        try:
            if engine := self._own_engine():
                engine.shut_down()
        finally:
            self._engine, self._must_stop = None, False

    def _own_engine(self) -> "_Engine | None":
        """A forked process has a copy of the engine, but not its threads."""
        engine = self._engine
        return engine if engine and engine.process == os.getpid() else None

    def _start(self) -> "_Engine":
        if self._own_engine():
            raise RuntimeError("the worker is already running")
        engine = self._engine = _Engine(self._handler, self._options)
        if self._must_stop:
            engine.stop()
        engine.start()
        return engine


class _Engine:
    """One run of a worker."""

    def __init__(self, handler: Callable[[Job], object], options: Options) -> None:
        self._handler, self._client, self._queue = handler, options.client, options.queue
        self._slots, self._grace, self._name = options.slots, options.grace, options.name or default_name()
        self._request = {
            "worker": self._name,
            "lease_ms": options.lease and round(options.lease * 1000),
            "provides": dict(options.provides or {}),
        }
        # An attempt takes at most a third of this time, so that it is repeated before its leases expire.
        self._opening_timeout = self._client.renewal_timeout(2 * (options.lease or math.inf))
        # The request that opens a session and its idempotency key, until its response arrives.
        self._opening: tuple[object, str | None] | None = None
        self._session: str | None = None
        self.process = os.getpid()
        self._has_requested = threading.Event()
        self._error: BaseException | None = None
        self.stopping = threading.Event()
        self._stopped = threading.Event()
        # Protects the next two fields, and announces their changes.
        self._changed = threading.Condition()
        self._attempts: set[_Attempt] = set()
        self._is_polling = True
        self._ready: SimpleQueue[_Attempt | None] = SimpleQueue()

    def start(self) -> None:
        for task in [self._work] * self._slots + [self._keep_alive, self._report_progress, self._poll]:
            self._spawn(task)

    def wait_for_first_request(self) -> None:
        """Raises the error with which it is rejected, but does not wait for the end of an outage."""
        self._has_requested.wait()
        if self._error:
            raise self._error

    def _spawn(self, task: Callable[[], None]) -> None:
        # A handler that ignores a shutdown must not keep the process alive.
        threading.Thread(target=self._run, args=[task], name=f"quorate-{self._queue}", daemon=True).start()

    def _run(self, task: Callable[[], None]) -> None:
        try:
            task()
        except BaseException as error:
            log.error("the worker of queue %s stops: %s", self._queue, error)
            self._error = self._error or error
            self.stop()

    def stop(self) -> None:
        with self._changed:
            self.stopping.set()
            self._has_requested.set()
            self._changed.notify_all()

    def shut_down(self) -> None:
        self.stop()
        try:
            with self._changed:
                self._changed.wait_for(lambda: not self._attempts, min(self._grace, threading.TIMEOUT_MAX))
                self._cancel_all()
                self._changed.wait_for(lambda: not self._attempts and not self._is_polling, CANCEL_SECONDS)
                for attempt in self._attempts:
                    log.warning("job %s has not ended; it runs again when its lease expires", attempt.job.id)
        finally:
            self._cancel_all()
            with self._changed:
                self._stopped.set()
                self._changed.notify_all()
            for _ in range(self._slots):
                self._ready.put(None)
        if self._error:
            raise self._error

    def _held(self) -> list[_Attempt]:
        with self._changed:
            return list(self._attempts)

    def _cancel_all(self) -> None:
        for attempt in self._held():
            attempt.job._lease.end("shutdown")

    def _poll(self) -> None:
        outage, is_accepted = Outage(f"queue {self._queue}"), False
        try:
            while free := self._wait_for_slots():
                try:
                    self._lease_jobs(free)
                    outage.succeeded()
                    self._has_requested.set()
                    is_accepted = True
                except QuorateError as error:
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
            with self._changed:
                self._is_polling = False
                self._changed.notify_all()

    def _wait_for_slots(self) -> int:
        """Returns the number of free slots, or 0 during a shutdown."""
        with self._changed:
            self._changed.wait_for(lambda: self.stopping.is_set() or len(self._attempts) < self._slots)
            return 0 if self.stopping.is_set() else self._slots - len(self._attempts)

    def _lease_jobs(self, count: int) -> None:
        request = self._request | {"session": self._session, "max": count}
        path = f"queues/{segment(self._queue)}/leases"
        if self._session:
            # If the response is lost, the heartbeats of the session show that its leases have not arrived, so that
            # they do not count as attempts.
            request["wait_ms"] = round(POLL_SECONDS * 1000)
            response, sent = self._client.call("POST", path, request, wait=POLL_SECONDS, one_round=True)
        else:
            response, sent = self._open_session(path, request)
        self._session = response["session"] or self._session
        attempts = [self._accept(lease, response["session"], sent) for lease in response["leases"]]
        with self._changed:
            self._attempts.update(attempts)
            self._changed.notify_all()
        # The time that the request has waited counts toward its leases.
        if any(now() - sent > attempt.seconds / 4 for attempt in attempts):
            self._heartbeat(response["session"])
        for attempt in attempts:
            if self.stopping.is_set():
                attempt.job._lease.end("shutdown")
            self._ready.put(attempt)

    def _open_session(self, path: str, request: object) -> Response:
        """Requests jobs without a session. The same request is repeated, so that the worker learns of each lease."""
        request, key = self._opening = self._opening or (request, new_key())
        try:
            response = self._client.call(
                "POST", path, request, key=key, retried_for=math.inf, timeout=self._opening_timeout, one_round=True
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

    def _accept(self, lease: Mapping[str, Any], session: str, sent: float) -> _Attempt:
        job = Job(
            payload=None,
            id=lease["job_id"],
            attempt=lease["attempt"],
            fencing_token=lease["fencing_token"],
            labels=lease["labels"],
        )
        attempt = _Attempt(job, lease["lease_id"], session, lease["deadline_ms"] / 1000 or LEASE_MIN)
        try:
            job.payload, job.checkpoint = unpack("payload", lease), unpack("checkpoint", lease)
        except ValueError as error:
            attempt.error = error
        job._lease = Lease(sent + attempt.seconds * VALID_PART, "expired", "forked")
        if not lease["deadline_ms"]:
            # A stored response does not state the duration, so the lease is released without a run of the handler.
            job._lease.end("expired")
        job._save = lambda data: self._save_checkpoint(attempt, data)
        return attempt

    def _work(self) -> None:
        while attempt := self._ready.get():
            try:
                self._settle(attempt, *self._execute(attempt))
            finally:
                with self._changed:
                    self._attempts.remove(attempt)
                    self._changed.notify_all()

    def _execute(self, attempt: _Attempt) -> tuple[str, object]:
        """Returns the route and the body of the settlement. This raises no exception, whatever the handler does."""
        job = attempt.job
        try:
            if attempt.error:
                raise attempt.error
            route, body = self._outcome(job)
            # A result that is not JSON fails the attempt.
            return route, to_json(body)
        except BaseException as error:
            # Even the conversion of an exception to a text can fail.
            with suppress(BaseException):
                log.exception("attempt %d of job %s failed", job.attempt, job.id)
            with suppress(BaseException):
                return "fail", _failure(error)
            return "fail", {"error": _text(type(error).__name__)}

    def _call_handler(self, job: Job) -> object:
        try:
            return self._handler(job)
        finally:
            if self.process != os.getpid():
                _exit_child(sys.exc_info()[1])

    def _outcome(self, job: Job) -> tuple[str, dict[str, object]]:
        try:
            job.check()
            return "complete", pack("result", self._call_handler(job))
        except Cancelled as cancelled:
            log.info("job %s has stopped: %s", job.id, cancelled.reason)
            # A release would not count the attempt of a job that has stalled.
            return ("fail", {"error": "the lease was revoked"}) if cancelled.reason == "revoked" else ("release", {})
        except Retry as retry:
            log.info("job %s returns to the queue: %s", job.id, retry)
            delay_ms = max(0, round(retry.delay * 1000))
            return "fail", _failure(retry) | {"uncounted": True, "delay_ms": delay_ms}
        except Dead as dead:
            log.warning("job %s is dead: %s", job.id, dead)
            return "fail", _failure(dead) | {"retry": False}
        except Exception as error:
            if not (is_end_of_child(error) and self.stopping.wait(SPREAD_SECONDS)):
                raise
            log.info("job %s has stopped: the shutdown has ended its process", job.id)
            return "release", {}

    def _settle(self, attempt: _Attempt, route: str, body: object) -> None:
        """Records the outcome of an attempt, however long the cluster is unavailable."""
        outage = Outage(f"the outcome of job {attempt.job.id}")
        while not self._stopped.is_set():
            try:
                self._client.call("POST", f"leases/{attempt.lease_id}/{route}", body)
                return
            except QuorateError as error:
                if error.code in ("too_large", "invalid_argument"):
                    log.error("attempt %d of job %s failed: %s", attempt.job.attempt, attempt.job.id, error)
                    route, body = "fail", {"error": _text(str(error))}
                elif isinstance(error, Rejected) and error.code != "unauthenticated":
                    log.warning("the outcome of job %s is not recorded: %s", attempt.job.id, error)
                    return
                else:
                    outage.failed(error)
                self._stopped.wait(RETRY_SECONDS)

    def _save_checkpoint(self, attempt: _Attempt, data: object) -> None:
        job, outage = attempt.job, Outage(f"the checkpoint of job {attempt.job.id}")
        if job._lease.is_forked:
            raise Cancelled("forked")
        # With the idempotency key, a late copy cannot replace a newer checkpoint.
        path, body, key = f"leases/{attempt.lease_id}/checkpoint", to_json({"data": data}), new_key()
        while True:
            try:
                # A handler that is cancelled by a shutdown can still save a last checkpoint.
                cutoff = cutoff_for(now() + job._lease.remaining())
                # An outage ends the retries with the lease.
                self._client.call("POST", path, body, key=key, retried_for=attempt.seconds, cutoff=cutoff)
                return outage.succeeded()
            except QuorateError as error:
                if error.code in ("lease_expired", "stale_fencing_token", "already_settled", "not_found"):
                    job._lease.end("revoked")
                elif isinstance(error, (Rejected, OverQuota)) and error.code != "unauthenticated":
                    raise
                else:
                    outage.failed(error)
            job.sleep(RETRY_SECONDS)

    def _keep_alive(self) -> None:
        last = now()
        while not self._stopped.is_set():
            with self._changed:
                interval = min([HEARTBEAT_SECONDS] + [attempt.seconds / 4 for attempt in self._attempts])
                if (left := last + interval - now()) > 0:
                    self._changed.wait(left)
                    continue
            last = now()
            # Each heartbeat has its own thread, so that one that hangs does not delay the next.
            for session in {attempt.session for attempt in self._held()} | {self._session}:
                if session:
                    self._spawn(partial(self._heartbeat, session))

    def _heartbeat(self, session: str) -> None:
        attempts = {attempt.lease_id: attempt for attempt in self._held() if attempt.session == session}
        timeout = self._client.renewal_timeout(min((held.seconds for held in attempts.values()), default=math.inf))
        path, request = f"workers/{segment(self._name)}/heartbeat", {"session": session, "leases": list(attempts)}
        try:
            response, sent = self._client.call("POST", path, request, timeout=timeout)
        except QuorateError as error:
            log.debug("a heartbeat failed: %s", error)
            if error.code == "session_expired":
                for attempt in attempts.values():
                    attempt.job._lease.end("revoked")
            return
        for lease_id in response["live"]:
            attempts[lease_id].job._lease.extend(sent + attempts[lease_id].seconds * VALID_PART)
        for lease_id in response["ended"]:
            attempts[lease_id].job._lease.end("cancelled" if lease_id in response["cancelled"] else "revoked")

    def _report_progress(self) -> None:
        while not self._stopped.wait(HEARTBEAT_SECONDS):
            for attempt in self._held():
                if (progress := attempt.job._progress) is not attempt.reported:
                    with suppress(QuorateError):
                        self._client.call("POST", f"leases/{attempt.lease_id}/progress", progress)
                        attempt.reported = progress

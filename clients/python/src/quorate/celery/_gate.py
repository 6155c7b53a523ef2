"""Decides when a task that a worker has received enters the pool.

Celery acknowledges most tasks as they start, and does not wait for the broker. If that acknowledgment is late, the
lease expires and the task runs again. So a request waits here, with its lease, until the pool has a slot for it. The
gate then completes the job, and starts the task only when the cluster has recorded that. The cluster accepts one
completion of a job, so one worker starts it. A task with `acks_late` only needs a valid lease.
"""

import threading
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any

from celery.worker import state

from .._attempt import COMPLETE, RELEASE, Outcome
from .._client import log, new_key, segment
from .._errors import NotFound, QuorateError, Rejected
from .._exceptions import stopped
from .._io import run as run_blocking
from .._time import now
from ._inbox import Delivery, Inbox
from ._pool import Pool, Run

# The time over which the starts of a green pool are counted.
RECENT_SECONDS = 0.5


def is_cold() -> bool:
    """The flags of a shutdown hold the exit status, which can be 0."""
    return state.should_terminate is not None and state.should_terminate is not False


def is_warm() -> bool:
    return state.should_stop is not None and state.should_stop is not False and not is_cold()


class Claim(Run):
    """The run of a task whose job is completed first. Only this worker has the task after that."""

    def __init__(self, pool: Pool, request: Any, delivery: Delivery) -> None:
        super().__init__(pool, request)
        self.delivery = delivery

    def enqueue_again(self) -> None:
        options, attempt = self.delivery.source.options, self.delivery.attempt
        call = options.client.call
        old = dict(attempt.grant)
        with suppress(NotFound):
            old = run_blocking(call("GET", f"jobs/{attempt.job_id}")).body | old
        fields = "payload", "payload_base64", "inputs", "labels", "priority", "max_attempts"
        job = {field: old[field] for field in fields if field in old}
        run_blocking(call("POST", f"queues/{segment(options.queue)}/jobs", job, key=new_key()))

    def report_loss(self, reason: object) -> None:
        log.error(
            "task %s has not started in this worker, and may be lost: %s; send it again unless another worker runs it",
            self.request.humaninfo(),
            reason,
        )


class Gate:
    """It outlasts the connections of its worker. With `most`, it prefetches only for that number of slots."""

    def __init__(self, pool: Any, inbox: Inbox, most: Callable[[], int] | None) -> None:
        self.pool, self._inbox, self._most = Pool(pool, self.wake), inbox, most
        # Timers can have a thread, and embedded workers run each other's callbacks.
        self._lock = threading.RLock()
        self.is_open = self._is_turn_due = False
        # A request passes these in order. One with `acks_late` skips the second.
        self._waiting: deque[Any] = deque()
        self._undecided: set[Claim] = set()
        self._admitted: deque[Run] = deque()
        self._starts: deque[float] = deque()
        self._acknowledgments: deque[Callable[[], object]] = deque()

    def open(self, inbox: Inbox) -> None:
        self._inbox, self.is_open = inbox, True
        inbox.on_turn = self._advance
        self._limit_prefetch()
        inbox.wake()

    def submit(self, request: Any) -> None:
        with self._lock:
            # A timer can outlast the channel of its request, which has then returned the job.
            if not self.is_open or request.message.channel.closed:
                return self._drop(request, RELEASE)
            self._waiting.append(request)
        self._advance()

    def acknowledge(self, send: Callable[[], object]) -> None:
        """Takes no lock, because a cold shutdown waits for the pool in a signal handler, which may hold any."""
        self._acknowledgments.append(send)
        self._request_turn()

    def send_acknowledgments(self) -> None:
        with self._lock:
            while self._acknowledgments:
                self._acknowledgments.popleft()()

    def wake(self) -> None:
        """Lets the thread of the consumer look for a free slot."""
        if self._waiting or self._most or not self.is_open:
            self._request_turn()

    def close(self, others: Iterable[Any]) -> None:
        """Stops leasing, and returns the jobs of the waiting requests and of `others`. Any thread can call this."""
        with self._lock:
            self.is_open = False
            self._inbox.cancel()
            self.send_acknowledgments()
            while self._waiting:
                self._drop(self._waiting.popleft(), RELEASE)
            for request in others:
                self._drop(request, RELEASE)

    def undecided(self) -> list[Claim]:
        """Returns the claims that wait for the cluster."""
        with self._lock:
            return list(self._undecided)

    def is_empty(self) -> bool:
        """Whether each request that has a slot has also started."""
        with self._lock:
            return not (self._undecided or self._admitted or self.pool.starting)

    def withdraw(self) -> None:
        """Saves the claims that the pool has not started, because Celery is about to discard them."""
        with self._lock:
            runs = [*self.pool.withdraw(), *self._admitted]
            self._admitted.clear()
            for run in runs:
                if isinstance(run, Claim):
                    self._admitted.append(run)
                else:
                    self._drop(run.request, RELEASE)
                    run.end()

    def give_back(self) -> None:
        """Enqueues the tasks that are acknowledged, but cannot start because the pool has stopped."""
        with self._lock:
            undecided, admitted = self.undecided(), [run for run in self._admitted if isinstance(run, Claim)]
            self._admitted.clear()
        for claim in undecided:
            claim.report_loss("the cluster has not confirmed its acknowledgment before the shutdown")
        while admitted:
            try:
                admitted[0].enqueue_again()
                del admitted[0]
            except QuorateError as error:
                # The shutdown waits for an outage only once.
                for _ in range(1 if isinstance(error, Rejected) else len(admitted)):
                    admitted.pop(0).report_loss(f"the shutdown cannot enqueue it again ({error})")

    def _request_turn(self) -> None:
        """Each `wake` is a system call, and one serves all changes until the next turn."""
        if not self._is_turn_due:
            self._is_turn_due = True
            self._inbox.wake()

    def _advance(self) -> None:
        self._is_turn_due = False
        if not self.pool.is_active:
            return
        with self._lock:
            self.send_acknowledgments()
            while self._waiting and len(self.pool.runs) < self.pool.size and not (is_warm() or is_cold()):
                if self._is_ahead() and not self._waiting[0].task.acks_late:
                    break
                self._admit(self._waiting.popleft())
            self._limit_prefetch()
        while self._admitted and not is_cold():
            try:
                run = self._admitted.popleft()
            except IndexError:
                return
            self.pool.execute(run)
            if self.pool.is_green:
                self._starts.append(now())
                self.wake()

    def _is_ahead(self) -> bool:
        """A greenlet that does not yield keeps the others from starting, and a kill would lose their claims.

        So a green pool gets several claims at once only while it starts tasks quickly.
        """
        while self._starts and self._starts[0] < now() - RECENT_SECONDS:
            self._starts.popleft()
        return self.pool.is_green and len(self._undecided) + len(self._admitted) > len(self._starts) // 2

    def _admit(self, request: Any) -> None:
        # A message of a temporary queue, or of one with `no_ack`, has no lease.
        delivery = self._inbox.find(request.message.delivery_tag)
        if delivery and (reason := delivery.attempt.lease.reason()):
            log.warning("task %s does not start here, because its lease has ended (%s)", request.humaninfo(), reason)
            self._drop(request, stopped(reason))
        elif not delivery or request.task.acks_late:
            self._admitted.append(Run(self.pool, request))
        else:
            claim = Claim(self.pool, request, delivery)
            self._undecided.add(claim)
            delivery.attempt.on_settled = partial(self._decide, claim)
            self._limit_prefetch(ending=1)
            if not self._inbox.settle(delivery.attempt.lease_id, COMPLETE):
                self._refuse(claim)

    def _decide(self, claim: Claim, error: QuorateError | None) -> None:
        attempt = claim.delivery.attempt
        attempt.on_settled = None
        if error and error.code == "not_found":
            # The job is removed, so the cluster cannot tell who has completed it. Within the lease, no other worker has.
            if now() < attempt.lease.until:
                error = None
            else:
                claim.report_loss("the cluster has removed its job before it could confirm the acknowledgment")
        with self._lock:
            if error:
                self._refuse(claim)
            elif claim in self._undecided:
                self._undecided.remove(claim)
                self._admitted.append(claim)
        self._request_turn()

    def _refuse(self, claim: Claim) -> None:
        self._undecided.discard(claim)
        state.task_ready(claim.request)
        claim.end()

    def _drop(self, request: Any, outcome: Outcome) -> None:
        self._inbox.settle(request.message.delivery_tag, outcome)
        state.task_ready(request)

    def _limit_prefetch(self, ending: int = 0) -> None:
        """`ending` is the number of leases that are about to end, although their tasks keep a slot."""
        if self._most:
            free = self._most() - len(self.pool.runs) - len(self._waiting)
            # The lease of a task that has just ended must not count in addition to its slot.
            self.send_acknowledgments()
            self._inbox.allow(free - ending)

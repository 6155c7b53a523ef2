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
RECENT_SECONDS = 0.5

def is_cold() -> bool:
    ...

def is_warm() -> bool:
    ...

class Claim(Run):
    """The run of a task whose job is completed first. Only this worker has the task after that."""

    def __init__(self, pool: Pool, request: Any, delivery: Delivery) -> None:
        super().__init__(pool, request)
        self.delivery = delivery

    def enqueue_again(self) -> None:
        ...

    def report_loss(self, reason: object) -> None:
        ...

class Gate:
    """It outlasts the connections of its worker. With `most`, it prefetches only for that number of slots."""

    def __init__(self, pool: Any, inbox: Inbox, most: Callable[[], int] | None) -> None:
        self.pool, self._inbox, self._most = (Pool(pool, self.wake), inbox, most)
        self._lock = threading.RLock()
        self.is_open = self._is_turn_due = False
        self._waiting: deque[Any] = deque()
        self._undecided: set[Claim] = set()
        self._admitted: deque[Run] = deque()
        self._starts: deque[float] = deque()
        self._acknowledgments: deque[Callable[[], object]] = deque()

    def open(self, inbox: Inbox) -> None:
        ...

    def submit(self, request: Any) -> None:
        ...

    def acknowledge(self, send: Callable[[], object]) -> None:
        ...

    def send_acknowledgments(self) -> None:
        ...

    def wake(self) -> None:
        ...

    def close(self, others: Iterable[Any]) -> None:
        ...

    def undecided(self) -> list[Claim]:
        ...

    def is_empty(self) -> bool:
        ...

    def withdraw(self) -> None:
        ...

    def give_back(self) -> None:
        ...

    def _request_turn(self) -> None:
        ...

    def _advance(self) -> None:
        ...

    def _is_ahead(self) -> bool:
        ...

    def _admit(self, request: Any) -> None:
        ...

    def _decide(self, claim: Claim, error: QuorateError | None) -> None:
        ...

    def _refuse(self, claim: Claim) -> None:
        ...

    def _drop(self, request: Any, outcome: Outcome) -> None:
        ...

    def _limit_prefetch(self, ending: int=0) -> None:
        ...

"""Runs handlers in a pool of child processes, one job at a time in each.

The parent holds the leases, so a handler that keeps the interpreter lock costs none.
"""
import math
import threading
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, NamedTuple
from ._attempt import RELEASE, Attempt
from ._child import EXIT_SECONDS, Child, Load
from ._client import log
from ._errors import QuorateError
from ._holder import Holder
from ._session import HEARTBEAT_SECONDS
from ._signals import SPREAD_SECONDS
from ._slots import Slots
from ._time import now
from ._worker import Worker, run_workers
WAIT_SECONDS = 1.0
REPLACEMENT_SECONDS = 30.0

class _Task(NamedTuple):
    worker: int
    holder: Holder
    attempt: Attempt
    arrived: float

def run_in_processes(load: Load, workers: Sequence[Worker[Any]], count: int, replace_after: int | None) -> None:
    ...

class _Engine:

    def __init__(self, worker: Worker[Any], index: int, pool: '_Pool') -> None:
        worker._handler(lambda: False)
        options = replace(worker._options, needs_keeper=False)
        self.holder: Holder = Holder(options, pool.slots, lambda it: pool.put(_Task(index, self.holder, it, now())))
        pool.holders.append(self.holder)

    def start(self) -> None:
        ...

    def shut_down(self) -> None:
        ...

class _Pool:
    """Only a child that has imported the application counts as a slot, because the time limit counts from the grant."""

    def __init__(self, load: Load, queues: list[str], jobs_max: float) -> None:
        self._load, self._queues, self._jobs_max = (load, queues, jobs_max)
        self.slots = Slots(0)
        self.holders: list[Holder] = []
        self.error: QuorateError | None = None
        self._children: set[Child] = set()
        self._tasks: list[_Task] = []
        self._has_task = threading.Condition(self.slots.lock)
        self._has_started = False
        self._closed = threading.Event()
        self._replacing: set[int] = set()
        self._is_watching = False

    def put(self, task: _Task) -> None:
        ...

    def _surplus(self) -> list[_Task]:
        ...

    def _watch_surplus(self) -> None:
        ...

    def _return_surplus(self) -> None:
        ...

    def _is_stopping(self) -> bool:
        ...

    def supervise(self) -> None:
        ...

    def _report_failed_start(self, message: str) -> None:
        ...

    def _serve(self, child: Child) -> None:
        ...

    def _remove_slot(self) -> None:
        ...

    def _next_task(self, child: Child) -> _Task | None:
        ...

    def close(self, threads: list[threading.Thread]) -> None:
        ...

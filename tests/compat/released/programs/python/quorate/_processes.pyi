"""Runs handlers in a pool of child processes, one job at a time in each.

The parent holds the leases, so a handler that keeps the interpreter lock costs none.
"""
import threading
import time
from collections.abc import Sequence
from typing import Any, NamedTuple
from ._attempt import RELEASE, Attempt
from ._child import KILL_SECONDS, Child, Load
from ._client import log
from ._errors import QuorateError
from ._holder import HEARTBEAT_SECONDS, Holder
from ._slots import Slots
from ._time import now
from ._worker import Worker, run_workers
WAIT_SECONDS = 1.0
RESTART_SECONDS = 1.0

class _Task(NamedTuple):
    worker: int
    holder: Holder
    attempt: Attempt

def run_in_processes(load: Load, workers: Sequence[Worker[Any]], count: int) -> None:
    ...

class _Engine:

    def __init__(self, worker: Worker[Any], index: int, pool: '_Pool') -> None:
        worker._handler(lambda: False)
        self.holder: Holder = Holder(worker._options, pool.slots, lambda it: pool.put(_Task(index, self.holder, it)))
        pool.holders.append(self.holder)

    def start(self) -> None:
        ...

    def shut_down(self) -> None:
        ...

class _Pool:
    """Only a child that has imported the application counts as a slot, because the time limit counts from the grant."""

    def __init__(self, load: Load, queues: list[str]) -> None:
        self._load, self._queues = (load, queues)
        self.slots = Slots(0)
        self.holders: list[Holder] = []
        self.error: QuorateError | None = None
        self._children: set[Child] = set()
        self._tasks: list[_Task] = []
        self._has_task = threading.Condition(self.slots.lock)
        self._has_started = self._is_closed = False

    def put(self, task: _Task) -> None:
        ...

    def _give_back(self, task: _Task) -> None:
        ...

    def _resize(self, change: int) -> None:
        ...

    def supervise(self) -> None:
        ...

    def _report_failed_start(self, message: str) -> None:
        ...

    def _serve(self, child: Child) -> None:
        ...

    def _next_task(self, child: Child) -> _Task | None:
        ...

    def close(self, threads: list[threading.Thread]) -> None:
        ...

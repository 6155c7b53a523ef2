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

# The longest time for which a job waits for a process before it returns to the queue.
WAIT_SECONDS = 1.0
# The pause before another start of a child that could not start.
RESTART_SECONDS = 1.0


class _Task(NamedTuple):
    worker: int
    holder: Holder
    attempt: Attempt


def run_in_processes(load: Load, workers: Sequence[Worker[Any]], count: int) -> None:
    """Is `run_workers` with `count` processes. `load` can be pickled, and returns the same workers in each child."""
    pool = _Pool(load, [worker._options.queue for worker in workers])
    threads = [threading.Thread(target=pool.supervise, name="quorate-process", daemon=True) for _ in range(count)]
    engines = {id(worker): _Engine(worker, index, pool) for index, worker in enumerate(workers)}
    try:
        for thread in threads:
            thread.start()
        run_workers(workers, lambda worker: engines[id(worker)])
    finally:
        pool.close(threads)
    if pool.error:
        raise pool.error


class _Engine:
    def __init__(self, worker: Worker[Any], index: int, pool: "_Pool") -> None:
        # A wrong annotation is reported once, and not by each child.
        worker._handler(lambda: False)
        self.holder: Holder = Holder(worker._options, pool.slots, lambda it: pool.put(_Task(index, self.holder, it)))
        pool.holders.append(self.holder)

    def start(self) -> None:
        self.holder.start()

    def shut_down(self) -> None:
        self.holder.shut_down()


class _Pool:
    """Only a child that has imported the application counts as a slot, because the time limit counts from the grant."""

    def __init__(self, load: Load, queues: list[str]) -> None:
        self._load, self._queues = load, queues
        self.slots = Slots(0)
        self.holders: list[Holder] = []
        self.error: QuorateError | None = None
        self._children: set[Child] = set()
        self._tasks: list[_Task] = []
        self._has_task = threading.Condition(self.slots.lock)
        self._has_started = self._is_closed = False

    def put(self, task: _Task) -> None:
        with self._has_task:
            self._tasks.append(task)
            self._has_task.notify()
            if self.slots.used > self.slots.limit:
                # The wait must not use up the time limit.
                wait = min(WAIT_SECONDS, task.attempt.grant.get("timeout_ms", float("inf")) / 10_000)
                timer = threading.Timer(wait, self._give_back, [task])
                timer.daemon = True
                timer.start()

    def _give_back(self, task: _Task) -> None:
        with self._has_task:
            if task in self._tasks:
                self._tasks.remove(task)
                task.holder.settle(task.attempt, RELEASE)

    def _resize(self, change: int) -> None:
        with self._has_task:
            self.slots.resize(self.slots.limit + change)
            while self._tasks and self.slots.used > self.slots.limit:
                self._give_back(self._tasks[-1])

    def supervise(self) -> None:
        """Keeps one child running."""
        while not self._is_closed:
            try:
                self._children.add(child := Child(self._load))
            except OSError as error:
                self._report_failed_start(f"a process could not start: {error}; use fewer processes")
                continue
            try:
                if child.wait_until_ready() == self._queues:
                    self._has_started = True
                    self._serve(child)
                elif not self._is_closed:
                    self._report_failed_start("a process could not load the same handlers; see its output above")
            finally:
                child.end(KILL_SECONDS)
                self._children.remove(child)

    def _report_failed_start(self, message: str) -> None:
        log.error(message)
        if not self._has_started:
            self.error = QuorateError(message)
            for holder in self.holders:
                holder.stop()
        time.sleep(RESTART_SECONDS)

    def _serve(self, child: Child) -> None:
        self._resize(+1)
        while task := self._next_task(child):
            outcome = child.execute(*task)
            if not child.is_alive():
                self._resize(-1)
                return task.holder.settle(task.attempt, outcome)
            task.holder.settle(task.attempt, outcome)
        self._resize(-1)

    def _next_task(self, child: Child) -> _Task | None:
        with self._has_task:
            while not self._is_closed and child.is_alive():
                if self._tasks:
                    return self._tasks.pop(0)
                self._has_task.wait(HEARTBEAT_SECONDS)
            self._has_task.notify()
            return None

    def close(self, threads: list[threading.Thread]) -> None:
        with self._has_task:
            self._is_closed = True
            self._has_task.notify_all()
        end = now() + KILL_SECONDS
        try:
            for thread in threads:
                thread.join(max(0, end - now()))
        finally:
            for child in list(self._children):
                child.kill()

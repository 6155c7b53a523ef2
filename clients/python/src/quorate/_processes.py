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

# The longest time for which a job waits for a process before it returns to the queue.
WAIT_SECONDS = 1.0
# The same if a process is being replaced and will be free for the job.
REPLACEMENT_SECONDS = 30.0


class _Task(NamedTuple):
    worker: int
    holder: Holder
    attempt: Attempt
    arrived: float


def run_in_processes(load: Load, workers: Sequence[Worker[Any]], count: int, replace_after: int | None) -> None:
    """Is `run_workers` with `count` processes, each of which runs at most `replace_after` jobs.

    `load` can be pickled, and returns the same workers in each child.
    """
    pool = _Pool(load, [worker._options.queue for worker in workers], replace_after or math.inf)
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
        options = replace(worker._options, needs_keeper=False)
        self.holder: Holder = Holder(options, pool.slots, lambda it: pool.put(_Task(index, self.holder, it, now())))
        pool.holders.append(self.holder)

    def start(self) -> None:
        self.holder.start()

    def shut_down(self) -> None:
        self.holder.shut_down()


class _Pool:
    """Only a child that has imported the application counts as a slot, because the time limit counts from the grant."""

    def __init__(self, load: Load, queues: list[str], jobs_max: float) -> None:
        self._load, self._queues, self._jobs_max = load, queues, jobs_max
        self.slots = Slots(0)
        self.holders: list[Holder] = []
        self.error: QuorateError | None = None
        self._children: set[Child] = set()
        self._tasks: list[_Task] = []
        self._has_task = threading.Condition(self.slots.lock)
        self._has_started = False
        self._closed = threading.Event()
        # The threads whose child has run its last job, and whose next child is not ready yet.
        self._replacing: set[int] = set()
        self._is_watching = False

    def put(self, task: _Task) -> None:
        with self._has_task:
            self._tasks.append(task)
            self._has_task.notify()
            self._watch_surplus()

    def _surplus(self) -> list[_Task]:
        """Returns the jobs for which no process is free."""
        return self._tasks[max(0, len(self._tasks) - (self.slots.used - self.slots.limit)) :]

    def _watch_surplus(self) -> None:
        if self._surplus() and not self._is_watching:
            self._is_watching = True
            threading.Thread(target=self._return_surplus, name="quorate-surplus", daemon=True).start()

    def _return_surplus(self) -> None:
        while not self._closed.wait(WAIT_SECONDS / 50):
            with self._has_task:
                if not (surplus := self._surplus()):
                    self._is_watching = False
                    return
                for place, task in enumerate(surplus):
                    wait = REPLACEMENT_SECONDS if place < len(self._replacing) else WAIT_SECONDS
                    # The wait must not use up the time limit.
                    wait = min(wait, task.attempt.grant.get("timeout_ms", math.inf) / 10_000)
                    if now() >= task.arrived + wait or task.holder.stopping.is_set():
                        self._tasks.remove(task)
                        task.holder.settle(task.attempt, RELEASE)

    def _is_stopping(self) -> bool:
        return self._closed.is_set() or any(holder.stopping.is_set() for holder in self.holders)

    def supervise(self) -> None:
        """Keeps one child running. The next starts after the end of the last, so that their memory does not add up."""
        while not self._is_stopping():
            try:
                self._children.add(child := Child(self._load))
            except OSError as error:
                self._report_failed_start(f"a process could not start: {error}; use fewer processes")
                continue
            try:
                if child.wait_until_ready() == self._queues:
                    self._has_started = True
                    self._serve(child)
                else:
                    self._report_failed_start("a process could not load the same handlers; see its output above")
            finally:
                child.end(EXIT_SECONDS)
                self._children.remove(child)

    def _report_failed_start(self, message: str) -> None:
        self._replacing.discard(threading.get_ident())
        # A signal to all processes ends a child that cannot catch it yet. This is also the pause before the next start.
        self._closed.wait(SPREAD_SECONDS)
        if self._is_stopping():
            return
        log.error(message)
        if not self._has_started:
            self.error = QuorateError(message)
            for holder in self.holders:
                holder.stop()

    def _serve(self, child: Child) -> None:
        with self._has_task:
            self._replacing.discard(threading.get_ident())
            self.slots.resize(self.slots.limit + 1)
        jobs = 0
        while task := self._next_task(child):
            outcome = (
                RELEASE if task.holder.stopping.is_set() else child.execute(task.worker, task.holder, task.attempt)
            )
            jobs += 1
            if jobs >= self._jobs_max or not child.is_alive():
                # The slot is removed first, so that no job is leased for it.
                with self._has_task:
                    self._remove_slot()
                    return task.holder.settle(task.attempt, outcome)
            task.holder.settle(task.attempt, outcome)
        self._remove_slot()

    def _remove_slot(self) -> None:
        with self._has_task:
            self._replacing.add(threading.get_ident())
            self.slots.resize(self.slots.limit - 1)
            self._watch_surplus()

    def _next_task(self, child: Child) -> _Task | None:
        with self._has_task:
            while not self._closed.is_set() and child.is_alive():
                if self._tasks:
                    return self._tasks.pop(0)
                self._has_task.wait(HEARTBEAT_SECONDS)
            self._has_task.notify()
            return None

    def close(self, threads: list[threading.Thread]) -> None:
        with self._has_task:
            self._closed.set()
            self._has_task.notify_all()
        end = now() + EXIT_SECONDS
        try:
            for thread in threads:
                thread.join(max(0, end - now()))
        finally:
            for child in list(self._children):
                child.kill()

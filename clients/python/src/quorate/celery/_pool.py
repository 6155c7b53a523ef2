"""Counts the free slots of a pool of Celery, and takes back the requests that it has not started.

Celery has no such count. Its sets of requests belong to all workers of a process, and its semaphore exists only for
prefork, where it gains a slot with each process that is replaced.
"""

from collections.abc import Callable
from concurrent.futures import Future
from typing import Any
from weakref import WeakSet

from celery.exceptions import TaskRevokedError

# The methods of a request that it passes to the pool.
CALLBACKS = "on_accepted", "on_success", "on_failure", "on_timeout"


class Pool:
    """`on_free` is called in any thread, after a slot has become free."""

    def __init__(self, pool: Any, on_free: Callable[[], None]) -> None:
        self._pool, self.on_free = pool, on_free
        self.is_green = bool(pool.is_green)
        # The jobs that prefork has not written to a process. A stopped pool no longer refers to them.
        self._unwritten = getattr(pool._pool, "outbound_buffer", [])
        # Only the pool refers to a run that has started, so the slot is also free if it calls no callback.
        self.runs: WeakSet[Run] = WeakSet()
        # The runs that have not started, each with what the pool has returned or raised for it.
        self.starting: dict[Run, list[Any]] = {}

    @property
    def size(self) -> int:
        # In older versions of Celery, `num_processes` of gevent is the number of running tasks.
        size = getattr(self._pool._pool, "size", None) if self.is_green else None
        return int(size or self._pool.num_processes)

    @property
    def is_active(self) -> bool:
        return bool(self._pool.active)

    def execute(self, run: "Run") -> None:
        """The pool solo returns only when the task has ended."""
        request, results = run.request, self.starting.setdefault(run, [])
        for name in CALLBACKS:
            setattr(request, name, getattr(run, name))
        try:
            results.append(request.execute_using_pool(self._pool))
        except TaskRevokedError:
            run.end()
        except Exception as error:
            results.append(error)
            raise
        finally:
            for name in CALLBACKS:
                delattr(request, name)

    def withdraw(self) -> "list[Run]":
        """Returns the runs that will certainly not start. The event loop must not be running."""
        starting, self.starting = self.starting.copy(), {}
        return [run for run, results in starting.items() if results and self._cancel(results[0])]

    def _cancel(self, result: Any) -> bool:
        if result in self._unwritten:
            self._unwritten.remove(result)
            result.discard()
            return True
        future = getattr(result, "f", None)
        return future.cancel() if isinstance(future, Future) else isinstance(result, Exception)


class Run:
    """Occupies a slot from its creation, and passes the callbacks of the pool on to the request."""

    def __init__(self, pool: Pool, request: Any) -> None:
        self._pool, self.request = pool, request
        self._accepted, self._success, self._failure, self._timeout = (getattr(request, name) for name in CALLBACKS)
        pool.runs.add(self)

    def end(self) -> None:
        self._pool.starting.pop(self, None)
        self._pool.runs.discard(self)
        self._pool.on_free()

    def on_accepted(self, *args: Any, **kwargs: Any) -> Any:
        self._pool.starting.pop(self, None)
        return self._accepted(*args, **kwargs)

    def on_success(self, *args: Any, **kwargs: Any) -> Any:
        try:
            return self._success(*args, **kwargs)
        finally:
            self.end()

    def on_failure(self, *args: Any, **kwargs: Any) -> Any:
        try:
            return self._failure(*args, **kwargs)
        finally:
            self.end()

    def on_timeout(self, soft: bool, timeout: float) -> Any:
        try:
            return self._timeout(soft, timeout)
        finally:
            if not soft:
                self.end()

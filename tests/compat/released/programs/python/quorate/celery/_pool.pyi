"""Counts the free slots of a pool of Celery, and takes back the requests that it has not started.

Celery has no such count. Its sets of requests belong to all workers of a process, and its semaphore exists only for
prefork, where it gains a slot with each process that is replaced.
"""
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any
from weakref import WeakSet
from celery.exceptions import TaskRevokedError
CALLBACKS = ('on_accepted', 'on_success', 'on_failure', 'on_timeout')

class Pool:
    """`on_free` is called in any thread, after a slot has become free."""

    def __init__(self, pool: Any, on_free: Callable[[], None]) -> None:
        self._pool, self.on_free = (pool, on_free)
        self.is_green = bool(pool.is_green)
        self._unwritten = getattr(pool._pool, 'outbound_buffer', [])
        self.runs: WeakSet[Run] = WeakSet()
        self.starting: dict[Run, list[Any]] = {}

    @property
    def size(self) -> int:
        ...

    @property
    def is_active(self) -> bool:
        ...

    def execute(self, run: 'Run') -> None:
        ...

    def withdraw(self) -> 'list[Run]':
        ...

    def _cancel(self, result: Any) -> bool:
        ...

class Run:
    """Occupies a slot from its creation, and passes the callbacks of the pool on to the request."""

    def __init__(self, pool: Pool, request: Any) -> None:
        self._pool, self.request = (pool, request)
        self._accepted, self._success, self._failure, self._timeout = (getattr(request, name) for name in CALLBACKS)
        pool.runs.add(self)

    def end(self) -> None:
        ...

    def on_accepted(self, *args: Any, **kwargs: Any) -> Any:
        ...

    def on_success(self, *args: Any, **kwargs: Any) -> Any:
        ...

    def on_failure(self, *args: Any, **kwargs: Any) -> Any:
        ...

    def on_timeout(self, soft: bool, timeout: float) -> Any:
        ...

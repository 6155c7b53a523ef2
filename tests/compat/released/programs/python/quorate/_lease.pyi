"""The holder's side of the lease rule in docs/leases.md, for jobs and leaderships."""
import asyncio
import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Generic, TypeVar
from ._io import notify
from ._time import now
Reason = TypeVar('Reason', bound=str)

class Lease(Generic[Reason]):
    """Permission to act until a reading of `now`. Once it has been seen to be invalid, it stays invalid.

    Each check reads the clock, so it is correct even if the thread that renews the lease has not run. It is never valid
    in a forked process, which does not see its end, and must not take a lock that the fork may have copied while held.
    """

    def __init__(self, until: float, expired: Reason, forked: Reason) -> None:
        self._until = until
        self._expired, self._forked = (expired, forked)
        self._process = os.getpid()
        self._reason: Reason | None = None
        self._lock = threading.RLock()
        self._watchers: list[Callable[[], object]] = []

    @property
    def until(self) -> float:
        ...

    @property
    def is_forked(self) -> bool:
        ...

    def extend(self, until: float) -> None:
        ...

    def end(self, reason: Reason) -> None:
        ...

    def remaining(self) -> float:
        ...

    def reason(self) -> Reason | None:
        ...

    def wait(self, seconds: float) -> Reason | None:
        ...

    async def wait_on_loop(self, seconds: float) -> Reason | None:
        ...

    @contextmanager
    def _watched(self, wake: Callable[[], object]) -> Iterator[None]:
        ...

"""The holder's side of the lease rule in docs/leases.md, for jobs and leaderships."""

import asyncio
import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Generic, TypeVar

from ._io import notify
from ._time import now

Reason = TypeVar("Reason", bound=str)


class Lease(Generic[Reason]):
    """Permission to act until a reading of `now`. Once it has been seen to be invalid, it stays invalid.

    Each check reads the clock, so it is correct even if the thread that renews the lease has not run. It is never valid
    in a forked process, which does not see its end, and must not take a lock that the fork may have copied while held.
    """

    def __init__(self, until: float, expired: Reason, forked: Reason) -> None:
        self._until = until
        self._expired, self._forked = expired, forked
        self._process = os.getpid()
        self._reason: Reason | None = None
        self._lock = threading.RLock()
        self._watchers: list[Callable[[], object]] = []

    @property
    def until(self) -> float:
        return self._until

    @property
    def is_forked(self) -> bool:
        return os.getpid() != self._process

    def extend(self, until: float) -> None:
        """`until` must be counted from before the renewal was sent."""
        with self._lock:
            self._until = max(self._until, until)

    def end(self, reason: Reason) -> None:
        with self._lock:
            if not self._reason:
                self._reason = reason
                for wake in self._watchers:
                    wake()

    def remaining(self) -> float:
        """Returns the seconds of validity that are left."""
        if self.is_forked:
            return 0.0
        with self._lock:
            # The interpreter can block between these readings, while another process renews the lease.
            moment = now()
            left = self.until - moment
            if left <= 0:
                self.end(self._expired)
            return 0.0 if self._reason else left

    def reason(self) -> Reason | None:
        """Returns why the lease has ended, or None while it is valid."""
        if self.remaining():
            return None
        return self._forked if self.is_forked else self._reason

    def wait(self, seconds: float) -> Reason | None:
        """Waits while the lease is valid, for at most this time. Returns the reason if it has ended."""
        if seconds > 0 and not self.is_forked:
            end, ended = now() + seconds, threading.Event()
            with self._watched(ended.set):
                while (left := min(self.remaining(), end - now())) > 0:
                    ended.wait(min(left, threading.TIMEOUT_MAX))
        return self.reason()

    async def wait_on_loop(self, seconds: float) -> Reason | None:
        """Is `wait` for asyncio. It always lets other tasks run."""
        await asyncio.sleep(0)
        if not self.is_forked:
            end, loop = now() + seconds, asyncio.get_running_loop()
            ended = loop.create_future()
            with self._watched(lambda: notify(loop, ended.set_result, None)):
                while (left := min(self.remaining(), end - now())) > 0:
                    await asyncio.wait([ended], timeout=min(left, threading.TIMEOUT_MAX))
        return self.reason()

    @contextmanager
    def _watched(self, wake: Callable[[], object]) -> Iterator[None]:
        with self._lock:
            self._watchers.append(wake)
        try:
            yield
        finally:
            with self._lock:
                self._watchers.remove(wake)

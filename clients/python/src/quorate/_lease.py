"""The holder's side of the lease rule in docs/leases.md, for jobs and leaderships."""

import os
import sys
import threading
import time
from typing import Generic, TypeVar

Reason = TypeVar("Reason", bound=str)


def now() -> float:
    """Returns the seconds of a clock that never goes back, and that continues while the host is suspended."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    elif sys.platform == "darwin":
        return time.clock_gettime(time.CLOCK_MONOTONIC)
    else:
        return time.monotonic()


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
        self._ended = threading.Condition()

    @property
    def is_forked(self) -> bool:
        return os.getpid() != self._process

    def extend(self, until: float) -> None:
        """`until` must be counted from before the renewal was sent."""
        with self._ended:
            self._until = max(self._until, until)

    def end(self, reason: Reason) -> None:
        with self._ended:
            self._reason = self._reason or reason
            self._ended.notify_all()

    def remaining(self) -> float:
        """Returns the seconds of validity that are left."""
        if self.is_forked:
            return 0.0
        with self._ended:
            left = self._until - now()
            if left <= 0:
                self.end(self._expired)
            return 0.0 if self._reason else left

    def wait(self, seconds: float) -> Reason | None:
        """Waits while the lease is valid, for at most this time. Returns the reason if it has ended."""
        if self.is_forked:
            return self._forked
        end = now() + seconds
        with self._ended:
            while (left := min(self.remaining(), end - now())) > 0:
                self._ended.wait(min(left, threading.TIMEOUT_MAX))
            return self._reason

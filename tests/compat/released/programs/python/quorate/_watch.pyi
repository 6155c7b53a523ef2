"""Waits for the jobs of many empty queues with one request, so that they need no thread and no connection each."""
import math
import threading
import time
from collections.abc import Callable, Mapping
from functools import partial
from ._attempt import RETRY_SECONDS
from ._client import Client, Outage, log
from ._errors import QuorateError, Rejected
from ._io import run
from ._time import now
OVERLAPS_MAX = 3
WAIT_SECONDS, BRIEF_WAIT_SECONDS = (1.0, 0.05)
QUEUES_MAX = 1000
REJECTED_SECONDS = 60.0
Wake = Callable[[], None]

class Watch:
    """`worker` returns the fields that describe the worker, and `spawn` starts a thread."""

    def __init__(self, client: Client, worker: Callable[[], Mapping[str, object]], spawn: Callable[[Callable[[], None]], None]) -> None:
        self._client, self._worker, self._spawn = (client, worker, spawn)
        self._outage = Outage('the wait for jobs')
        self._lock = threading.RLock()
        self._waiting: dict[Wake, str] = {}
        self._requests: list[frozenset[str]] = []
        self._rejected_until = -math.inf

    @property
    def is_available(self) -> bool:
        ...

    def add(self, queue: str, wake: Wake) -> None:
        ...

    def remove(self, wake: Wake) -> None:
        ...

    def wake_all(self) -> None:
        ...

    def _next_request(self) -> tuple[frozenset[str], float] | None:
        ...

    def _run(self, request: tuple[frozenset[str], float] | None) -> None:
        ...

    def _wait(self, queues: frozenset[str], wait: float) -> frozenset[str]:
        ...

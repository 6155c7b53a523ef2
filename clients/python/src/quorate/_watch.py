"""Waits for the jobs of many empty queues with one request, so that they need no thread and no connection each."""

import threading
import time
from collections.abc import Callable, Mapping
from functools import partial

from ._attempt import RETRY_SECONDS
from ._client import Client, Outage
from ._errors import QuorateError, Rejected
from ._io import run

# A request cannot take further queues while it waits, so another one starts next to it. The last of these is brief.
OVERLAPS_MAX = 3
WAIT_SECONDS, BRIEF_WAIT_SECONDS = 1.0, 0.05
# The limit of one request.
QUEUES_MAX = 1000

Wake = Callable[[], None]


class Watch:
    """`worker` returns the fields that describe the worker, and `spawn` starts a thread."""

    def __init__(
        self, client: Client, worker: Callable[[], Mapping[str, object]], spawn: Callable[[Callable[[], None]], None]
    ) -> None:
        self._client, self._worker, self._spawn = client, worker, spawn
        self._outage = Outage("the wait for jobs")
        self._lock = threading.RLock()
        self._waiting: dict[Wake, str] = {}
        # The queues of each request in progress.
        self._requests: list[frozenset[str]] = []

    def add(self, queue: str, wake: Wake) -> None:
        """Calls `wake` once, from another thread, when the queue may have a job."""
        with self._lock:
            self._waiting[wake] = queue
            request = self._next_request()
        if request:
            self._spawn(partial(self._run, request))

    def remove(self, wake: Wake) -> None:
        with self._lock:
            self._waiting.pop(wake, None)

    def wake_all(self) -> None:
        with self._lock:
            woken, self._waiting = self._waiting, {}
        for wake in woken:
            wake()

    def _next_request(self) -> tuple[frozenset[str], float] | None:
        """Returns the queues and the wait of a new request, if one is needed. It includes as many as it can."""
        queues = set(self._waiting.values())
        missing = queues.difference(*self._requests)
        room = OVERLAPS_MAX + len(queues) // QUEUES_MAX - len(self._requests)
        if not missing or room <= 0:
            return None
        self._requests.append(chosen := frozenset([*missing, *queues - missing][:QUEUES_MAX]))
        return chosen, WAIT_SECONDS if room > 1 else BRIEF_WAIT_SECONDS

    def _run(self, request: tuple[frozenset[str], float] | None) -> None:
        while request:
            ready = self._wait(*request)
            with self._lock:
                self._requests.remove(request[0])
                woken = [wake for wake, queue in list(self._waiting.items()) if queue in ready]
                for wake in woken:
                    self.remove(wake)
                request = self._next_request()
            for wake in woken:
                wake()

    def _wait(self, queues: frozenset[str], wait: float) -> frozenset[str]:
        """Returns the queues whose holders must send a request of their own."""
        request = {**self._worker(), "queues": sorted(queues), "wait_ms": round(wait * 1000)}
        try:
            response = run(self._client.call("POST", "leases/wait", request, wait=wait, one_round=True))
        except QuorateError as error:
            if self._waiting:
                self._outage.failed(error)
            time.sleep(RETRY_SECONDS)
            # The cause can be one of the queues, which must not stop the others.
            return queues if isinstance(error, Rejected) else frozenset()
        self._outage.succeeded()
        return frozenset(response.body["queues"])

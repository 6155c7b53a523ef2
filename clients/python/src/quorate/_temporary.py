"""A queue that exists for as long as this process needs it."""

import os
import threading
from contextlib import suppress

from ._attempt import RETRY_SECONDS
from ._boards import Renewal
from ._client import RENEWAL_TIMEOUT_MIN, Client, default_name, log, segment
from ._errors import QuorateError, Rejected
from ._io import run
from ._keeper import keeper


class TemporaryQueue:
    """Creates the queue, and renews it until `close`. The cluster removes it `seconds` after the last renewal."""

    def __init__(self, client: Client, name: str, seconds: float) -> None:
        self.name, self.seconds = name, seconds
        self._client, self._process = client, os.getpid()
        self._path = f"queues/{segment(name)}/leases"
        self._request = {"worker": default_name(), "max": 0, "temporary_ms": round(seconds * 1000)}
        self._period = seconds / 4
        self._closed, self._lock = threading.Event(), threading.RLock()
        self._renew()
        threading.Thread(target=self._keep_alive, name="quorate-temporary", daemon=True).start()

    def close(self, remove: bool = True) -> None:
        """Has no effect in a forked process. During an outage, the queue is left to expire."""
        if self._process != os.getpid() or self._closed.is_set():
            return
        with self._lock:
            self._closed.set()
            keeper.keep(self, self._client, [])
        if remove:
            request, timeout = self._request | {"temporary_ms": 1}, 3 * RENEWAL_TIMEOUT_MIN
            with suppress(QuorateError):
                run(self._client.call("POST", self._path, request, timeout=timeout, one_round=True))

    def _renew(self) -> None:
        sent = run(self._client.call("POST", self._path, self._request)).sent
        with self._lock:
            if not self._closed.is_set():
                keeper.keep(self, self._client, [Renewal(self._path, self._request, self._period, sent)])

    def _keep_alive(self) -> None:
        pause = self._period
        while not self._closed.wait(pause):
            try:
                self._renew()
                pause = self._period
            except QuorateError as error:
                log.debug("queue %s is not renewed: %s", self.name, error)
                pause = self._period if isinstance(error, Rejected) else RETRY_SECONDS

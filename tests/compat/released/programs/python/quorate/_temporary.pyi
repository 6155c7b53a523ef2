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
        self.name, self.seconds = (name, seconds)
        self._client, self._process = (client, os.getpid())
        self._path = f'queues/{segment(name)}/leases'
        self._request = {'worker': default_name(), 'max': 0, 'temporary_ms': round(seconds * 1000)}
        self._period = seconds / 4
        self._closed, self._lock = (threading.Event(), threading.RLock())
        self._renew()
        threading.Thread(target=self._keep_alive, name='quorate-temporary', daemon=True).start()

    def close(self, remove: bool=True) -> None:
        ...

    def _renew(self) -> None:
        ...

    def _keep_alive(self) -> None:
        ...

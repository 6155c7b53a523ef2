"""A temporary queue, and the messages that this process has taken from it.

The queue ends with the process, so nobody else could get a message again. Its job is therefore completed on arrival.
The messages then keep their order however long the consumer is busy, and each channel of the process can read them.
"""
import atexit
import os
import threading
import time
from collections import deque
from contextlib import suppress
from typing import TYPE_CHECKING, Any
from weakref import WeakSet
from .. import _settings
from .._attempt import COMPLETE, Attempt, Outcome
from .._client import Client, log
from .._errors import NotFound, QuorateError
from .._holder import Holder, Options
from .._io import run
from .._slots import Slots
from .._temporary import TemporaryQueue
from .._time import now
from ._broadcasts import explained, new_queue
from ._bundles import unbundled
from ._messages import receive
from ._options import Settings
if TYPE_CHECKING:
    from ._transport import Transport
MESSAGES_MAX = 250
LEASE_SECONDS = 5.0
ARRIVAL_SECONDS, CHECK_SECONDS = (2.0, 0.02)
TRUST_SECONDS = 1.0
SWEEP_SECONDS = 1.0

class Mailbox:
    """Receives the broadcasts to an address while one of its owners exists. `seconds` applies to a killed process."""

    def __init__(self, client: Client, settings: Settings, address: str, seconds: float, owner: object) -> None:
        with explained(settings):
            self._queue = TemporaryQueue(client, new_queue(address), seconds)
        self._client, self._process = (client, os.getpid())
        self._slots = Slots(MESSAGES_MAX)
        options = Options(client, self._queue.name, LEASE_SECONDS, grace=0, needs_keeper=False, temporary=seconds)
        self._holder = Holder(options, self._slots, self._arrive)
        self._closing, self._checked, self._has_warned = (threading.RLock(), now(), False)
        self._is_started, self._room = (False, MESSAGES_MAX)
        self._messages: deque[dict[str, Any]] = deque()
        self._recent_jobs: deque[str] = deque(maxlen=4 * MESSAGES_MAX)
        self._owners = WeakSet([owner])
        self._listeners: WeakSet[Transport] = WeakSet()
        _sweeper.add(self)

    @property
    def is_open(self) -> bool:
        ...

    def share(self, owner: object) -> bool:
        ...

    def restore(self) -> None:
        ...

    def expect(self, count: int) -> None:
        ...

    def listen(self, transport: 'Transport') -> None:
        ...

    def take(self) -> dict[str, Any] | None:
        ...

    def get(self) -> dict[str, Any] | None:
        ...

    def size(self) -> int:
        ...

    def put_back(self, message: dict[str, Any]) -> None:
        ...

    def abandon(self) -> None:
        ...

    def close(self) -> None:
        ...

    def _warn_if_full(self, queue: Any) -> None:
        ...

    def _in_cluster(self, *states: str) -> int:
        ...

    def _start(self) -> None:
        ...

    def _arrive(self, attempt: Attempt) -> None:
        ...

    def _announce(self) -> None:
        ...

    def _resize(self) -> None:
        ...

class _Sweeper:
    """Closes the mailboxes that have no owner. A finalizer cannot do that, because it runs under arbitrary locks."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        ...

    def add(self, mailbox: Mailbox) -> None:
        ...

    def close_all(self) -> None:
        ...

    def _run(self) -> None:
        ...
_sweeper = _Sweeper()
atexit.register(_sweeper.close_all)
if hasattr(os, 'register_at_fork'):
    os.register_at_fork(after_in_child=_sweeper.reset)

"""Sends events and the replies to commands in the background, so that an outage never blocks the loop of a worker."""
import atexit
import math
import os
import threading
import time
from collections import deque
from typing import Any, NamedTuple
from weakref import WeakSet
from .._attempt import RETRY_SECONDS
from .._client import Client, log
from .._errors import QuorateError, Rejected
from .._time import now
from .._watch import REJECTED_SECONDS
from ._broadcasts import Unsupported, broadcast, do_without
from ._bundles import bundled
from ._options import Settings
MESSAGES_MAX, AGE_SECONDS_MAX = (10000, 30.0)
BUNDLE_MESSAGES_MAX, BUNDLE_BYTES_MAX = (200, 64 * 1024)
QUIET_HEARTBEAT_SECONDS, QUIET_SECONDS = (15.0, 0.5)
FLUSH_SECONDS = 3.0

class _Item(NamedTuple):
    address: str
    message: dict[str, Any]
    is_event: bool
    time: float

class Outbox:
    """Keeps the order of its messages, and has a thread only while it has some."""
    commanded = -math.inf

    def __init__(self, client: Client, settings: Settings) -> None:
        self._client, self._settings = (client, settings)
        self._unheard = self._rejected = -math.inf
        self._is_discarding = False
        self._reset()
        _outboxes.add(self)

    def _reset(self) -> None:
        ...

    def put(self, address: str, message: dict[str, Any], is_event: bool) -> None:
        ...

    def flush(self, seconds: float=FLUSH_SECONDS) -> None:
        ...

    def _is_needless(self, event: dict[str, Any]) -> bool:
        ...

    def _run(self) -> None:
        ...

    def _next_bundle(self) -> list[_Item]:
        ...

    def _send(self, items: list[_Item]) -> None:
        ...

    def _discarded(self, reason: object) -> None:
        ...
_outboxes: WeakSet[Outbox] = WeakSet()

@atexit.register
def _flush_all() -> None:
    ...

"""The leases of one channel, from their arrival in the threads of holders to their acknowledgment.

Any thread can acknowledge, and Celery cancels consumers in a signal handler. The only lock is therefore that of the
slots, which is reentrant.
"""
import math
import os
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple
from .._attempt import RELEASE, Attempt, Outcome
from .._client import Client, log
from .._exceptions import stopped
from .._holder import Holder, Options
from .._outcomes import LEASES_MAX
from .._slots import Slots
from .._time import now
FLUSH_SECONDS = 10.0
SURPLUS_SECONDS = 1.0

class Source:
    """A holder that keeps its leases after it has stopped, and ends with the last of them."""

    def __init__(self, options: Options, slots: Slots, begin: 'Callable[[Delivery], None]', wake: Callable[[], None]):
        self.options = options
        self.holder = Holder(options, slots, lambda attempt: begin(Delivery(self, attempt)), wake)
        self.ended = threading.Event()

    def end(self) -> None:
        ...

class Delivery(NamedTuple):
    source: Source
    attempt: Attempt

    def settle(self, outcome: Outcome) -> None:
        ...

class _OneRequest(Slots):
    """Lets a holder request one job, once. A request with an expired session does not count."""

    def __init__(self) -> None:
        super().__init__(1)

    def wait(self, holder: object, must_stop: Callable[[], bool]) -> int:
        ...

class Inbox:
    """All consumers share the slots, whose number is the prefetch count. `wake` announces that `take` has news."""

    def __init__(self, client: Client, lease: float | None, wake: Callable[[], None]) -> None:
        self._client, self._lease, self.wake = (client, lease, wake)
        self.needs_keeper = True
        self.on_turn: Callable[[], None] | None = None
        self._process = os.getpid()
        self._prefetch = LEASES_MAX
        self._ceiling: int | None = None
        self._slots = Slots(LEASES_MAX)
        self._consumers: dict[Source, str] = {}
        self._cancelled: list[Source] = []
        self._retired: list[Source] = []
        self._arrived: deque[Delivery] = deque()
        self._unacknowledged: dict[str, Delivery] = {}
        self._timer: threading.Timer | None = None

    @property
    def is_forked(self) -> bool:
        ...

    def prefetch(self, count: int) -> None:
        ...

    def allow(self, count: int) -> None:
        ...

    def consume(self, tag: str, queue: str) -> None:
        ...

    def cancel(self, tag: str | None=None) -> None:
        ...

    def take(self) -> tuple[str, Attempt] | None:
        ...

    def get(self, queue: str) -> Attempt | None:
        ...

    def find(self, lease_id: str) -> Delivery | None:
        ...

    def settle(self, lease_id: str, outcome: Outcome) -> bool:
        ...

    def unacknowledged(self) -> list[str]:
        ...

    def release_all(self) -> None:
        ...

    def flush(self) -> None:
        ...

    def _resize(self) -> None:
        ...

    def _source(self, queue: str, slots: Slots, begin: Callable[[Delivery], None]) -> Source:
        ...

    def _stop(self, source: Source) -> None:
        ...

    def _retire(self) -> None:
        ...

    def _accept(self, delivery: Delivery) -> bool:
        ...

    def _arrive(self, delivery: Delivery) -> None:
        ...

    def _has_surplus(self) -> bool:
        ...

    def _watch_surplus(self) -> None:
        ...

    def _release_surplus(self) -> None:
        ...

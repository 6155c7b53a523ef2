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

# The time for which a channel that closes waits until its outcomes are recorded. This covers a change of leader.
FLUSH_SECONDS = 10.0
# The longest time for which a job beyond the prefetch count waits for a slot before it returns to its queue.
SURPLUS_SECONDS = 1.0


class Source:
    """A holder that keeps its leases after it has stopped, and ends with the last of them."""

    def __init__(self, options: Options, slots: Slots, begin: "Callable[[Delivery], None]", wake: Callable[[], None]):
        self.options = options
        self.holder = Holder(options, slots, lambda attempt: begin(Delivery(self, attempt)), wake)
        self.ended = threading.Event()

    def end(self) -> None:
        # The inbox reports the error.
        with suppress(Exception):
            self.holder.shut_down()
        self.ended.set()


class Delivery(NamedTuple):
    source: Source
    attempt: Attempt

    def settle(self, outcome: Outcome) -> None:
        self.source.holder.settle(self.attempt, outcome)


class _OneRequest(Slots):
    """Lets a holder request one job, once. A request with an expired session does not count."""

    def __init__(self) -> None:
        super().__init__(1)

    def wait(self, holder: object, must_stop: Callable[[], bool]) -> int:
        return int(isinstance(holder, Holder) and not holder.has_requested.is_set())


class Inbox:
    """All consumers share the slots, whose number is the prefetch count. `wake` announces that `take` has news."""

    def __init__(self, client: Client, lease: float | None, wake: Callable[[], None]) -> None:
        self._client, self._lease, self.wake = client, lease, wake
        # Whether tasks run in this process, and can therefore block its threads.
        self.needs_keeper = True
        # Runs in the thread of the consumer after each `wake`.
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
        """A child of the pool has a copy of the inbox, but not its threads, and must not take its lock."""
        return os.getpid() != self._process

    def prefetch(self, count: int) -> None:
        """0 means no limit in Celery, and what one request can return here."""
        self._prefetch = count or LEASES_MAX
        self._resize()

    def allow(self, count: int) -> None:
        """Limits the leases to the unacknowledged ones and `count` more, within the prefetch count."""
        self._ceiling = max(len(self._unacknowledged) + count, 0)
        self._resize()

    def consume(self, tag: str, queue: str) -> None:
        source = self._source(queue, self._slots, self._arrive)
        with self._slots.lock:
            self._consumers[source] = tag
        source.holder.start()

    def cancel(self, tag: str | None = None) -> None:
        """Stops one consumer or all, and returns the jobs that they have not received. The others stay leased."""
        with self._slots.lock:
            for source in [source for source, its_tag in self._consumers.items() if tag in (None, its_tag)]:
                del self._consumers[source]
                self._stop(source)
            for delivery in [it for it in self._arrived if it.source not in self._consumers]:
                self._arrived.remove(delivery)
                delivery.settle(RELEASE)

    def take(self) -> tuple[str, Attempt] | None:
        """Returns the next job with the tag of its consumer. Raises the error that has stopped a holder."""
        if self._cancelled:
            self._retire()
        if self.on_turn:
            self.on_turn()
        with self._slots.lock:
            for source in self._consumers:
                if source.holder.error:
                    raise source.holder.error
            while self._arrived and len(self._unacknowledged) < self._slots.limit:
                delivery = self._arrived.popleft()
                if self._accept(delivery):
                    return self._consumers[delivery.source], delivery.attempt
        return None

    def get(self, queue: str) -> Attempt | None:
        """Leases a job without a consumer."""
        found: list[Delivery] = []
        source = self._source(queue, _OneRequest(), found.append)
        source.holder.start()
        try:
            source.holder.wait_for_first_request()
            return found[0].attempt if found and self._accept(found[0]) else None
        finally:
            self._stop(source)
            self._retire()

    def find(self, lease_id: str) -> Delivery | None:
        """Returns a job that has been delivered and has no outcome yet."""
        return self._unacknowledged.get(lease_id)

    def settle(self, lease_id: str, outcome: Outcome) -> bool:
        """Does not wait. Returns false if the lease has an outcome already, for example from `release_all`."""
        with self._slots.lock:
            if delivery := self._unacknowledged.pop(lease_id, None):
                delivery.settle(outcome)
        if self._arrived:
            self.wake()
        return bool(delivery)

    def unacknowledged(self) -> list[str]:
        """Returns the IDs of leases in the order of their delivery."""
        with self._slots.lock:
            return list(self._unacknowledged)

    def release_all(self) -> None:
        for lease_id in self.unacknowledged():
            self.settle(lease_id, RELEASE)

    def flush(self) -> None:
        """Waits for the end of the stopped holders whose leases all have an outcome."""
        self._retire()
        with self._slots.lock:
            busy = {delivery.source for delivery in self._unacknowledged.values()}
            sources = [source for source in self._retired if source not in busy]
        end = now() + FLUSH_SECONDS
        if not all(source.ended.wait(end - now()) for source in sources):
            log.warning("some acknowledgments are not recorded yet; their tasks run again if this process ends now")

    def _resize(self) -> None:
        limit = self._prefetch if self._ceiling is None else min(self._prefetch, self._ceiling)
        if limit != self._slots.limit:
            self._slots.resize(limit)
            self._watch_surplus()
            if self._arrived:
                self.wake()

    def _source(self, queue: str, slots: Slots, begin: Callable[[Delivery], None]) -> Source:
        options = Options(self._client, queue, self._lease, grace=math.inf, needs_keeper=self.needs_keeper)
        return Source(options, slots, begin, self.wake)

    def _stop(self, source: Source) -> None:
        with self._slots.lock:
            source.holder.stop()
            self._cancelled.append(source)

    def _retire(self) -> None:
        """Starts the threads that end the stopped holders, which `cancel` must not do in a signal handler."""
        with self._slots.lock:
            sources, self._cancelled = self._cancelled, []
            self._retired = [it for it in self._retired if not it.ended.is_set()] + sources
        end = now() + FLUSH_SECONDS
        for source in sources:
            try:
                source.holder.spawn(source.end)
            except RuntimeError:
                # Python 3.12 starts no thread in an exit handler.
                source.holder.end_grace(end)
                source.end()

    def _accept(self, delivery: Delivery) -> bool:
        if reason := delivery.attempt.lease.reason():
            delivery.settle(stopped(reason))
            return False
        with self._slots.lock:
            self._unacknowledged[delivery.attempt.lease_id] = delivery
        return True

    def _arrive(self, delivery: Delivery) -> None:
        with self._slots.lock:
            if delivery.source not in self._consumers:
                return delivery.settle(RELEASE)
            self._arrived.append(delivery)
            self._watch_surplus()
        self.wake()

    def _has_surplus(self) -> bool:
        return bool(self._arrived) and len(self._arrived) + len(self._unacknowledged) > self._slots.limit

    def _watch_surplus(self) -> None:
        """Several queues can fill the same slot at once. Such a job must not wait here for the end of a long task."""
        with self._slots.lock:
            if self._has_surplus() and not self._timer:
                self._timer = threading.Timer(SURPLUS_SECONDS, self._release_surplus)
                self._timer.daemon = True
                self._timer.start()

    def _release_surplus(self) -> None:
        with self._slots.lock:
            self._timer = None
            while self._has_surplus():
                self._arrived.pop().settle(RELEASE)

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

# Further messages wait in the cluster.
MESSAGES_MAX = 250
# A message whose response is lost arrives after this time.
LEASE_SECONDS = 5.0
# The longest wait for a message that is on its way, and the time between two checks that it still is.
ARRIVAL_SECONDS, CHECK_SECONDS = 2.0, 0.02
# The time for which a queue that was seen is assumed to exist.
TRUST_SECONDS = 1.0
# The time between two searches for mailboxes without an owner.
SWEEP_SECONDS = 1.0


class Mailbox:
    """Receives the broadcasts to an address while one of its owners exists. `seconds` applies to a killed process."""

    def __init__(self, client: Client, settings: Settings, address: str, seconds: float, owner: object) -> None:
        with explained(settings):
            self._queue = TemporaryQueue(client, new_queue(address), seconds)
        self._client, self._process = client, os.getpid()
        self._slots = Slots(MESSAGES_MAX)
        options = Options(client, self._queue.name, LEASE_SECONDS, grace=0, needs_keeper=False, temporary=seconds)
        self._holder = Holder(options, self._slots, self._arrive)
        self._closing, self._checked, self._has_warned = threading.RLock(), now(), False
        # The lock of the slots protects the remaining fields.
        self._is_started, self._room = False, MESSAGES_MAX
        self._messages: deque[dict[str, Any]] = deque()
        # A job returns if an outage has delayed its completion.
        self._recent_jobs: deque[str] = deque(maxlen=4 * MESSAGES_MAX)
        self._owners = WeakSet([owner])
        self._listeners: WeakSet[Transport] = WeakSet()
        _sweeper.add(self)

    @property
    def is_open(self) -> bool:
        """It never becomes true again. A forked child has no threads, and must not take the lock."""
        return self._process == os.getpid() and bool(self._owners)

    def share(self, owner: object) -> bool:
        """Adds an owner, and returns false if it is too late for that."""
        if self.is_open:
            with self._slots.lock:
                if owners := list(self._owners):
                    self._owners.update([*owners, owner])
        return self.is_open

    def restore(self) -> None:
        """Creates the queue again if the cluster has lost it. The next renewal would be too late for a result."""
        if now() - self._checked < TRUST_SECONDS:
            return
        with suppress(QuorateError), self._closing:
            try:
                self._warn_if_full(run(self._client.call("GET", f"queues/{self._queue.name}", one_round=True)).body)
            except NotFound:
                lost, self._queue = self._queue, TemporaryQueue(self._client, self._queue.name, self._queue.seconds)
                lost.close(remove=False)
            self._checked = now()

    def expect(self, count: int) -> None:
        """Makes room for messages that the application will read, because a broadcast skips a full queue."""
        with self._slots.lock:
            self._room = max(count, MESSAGES_MAX)
            self._resize()
        if count > MESSAGES_MAX:
            self._start()

    def listen(self, transport: "Transport") -> None:
        with self._slots.lock:
            self._listeners.add(transport)
        self._start()
        transport.wake()

    def take(self) -> dict[str, Any] | None:
        """Returns the next message that has arrived."""
        if not (self._messages and self.is_open):
            return None
        with self._slots.lock:
            message = self._messages.popleft() if self._messages else None
            self._resize()
        return message

    def get(self) -> dict[str, Any] | None:
        """Returns the next message, also if it is still in the cluster."""
        self._start()
        end = now() + ARRIVAL_SECONDS
        while not self._messages and now() < end and self._in_cluster("ready", "leased"):
            with self._slots.changed:
                self._slots.changed.wait_for(lambda: self._messages, CHECK_SECONDS)
        return self.take()

    def size(self) -> int:
        return self._in_cluster("ready") + len(self._messages)

    def put_back(self, message: dict[str, Any]) -> None:
        if self.is_open:
            message["properties"]["delivery_info"]["redelivered"] = True
            with self._slots.lock:
                self._messages.appendleft(message)
                self._announce()

    def abandon(self) -> None:
        """Leaves `close` to another thread, so that an event loop and a signal handler can call it."""
        self._owners = WeakSet()

    def close(self) -> None:
        """Removes the queue. The holder ends first, because each of its requests would create it again."""
        self.abandon()
        if self._process == os.getpid():
            with self._closing:
                if self in _sweeper.mailboxes:
                    with suppress(QuorateError):
                        self._holder.shut_down()
                    self._queue.close()
                    _sweeper.mailboxes.discard(self)

    def _warn_if_full(self, queue: Any) -> None:
        is_half_full = 2 * queue["counts"]["ready"] > queue["max_jobs"] or 2 * queue["bytes"] > queue["max_bytes"]
        if is_half_full and not self._has_warned:
            log.warning(
                "queue %s is filling with results that nobody reads, and loses new ones when it is full; "
                "set ignore_result for such tasks, or use another result backend",
                self._queue.name,
            )
        self._has_warned = is_half_full

    def _in_cluster(self, *states: str) -> int:
        with suppress(NotFound):
            counts = run(_settings.info(self._client, self._queue.name)).counts
            return sum(count for state, count in counts.items() if state in states)
        return 0

    def _start(self) -> None:
        with self._slots.lock:
            was_started, self._is_started = self._is_started, True
        if not was_started:
            self._holder.start()

    def _arrive(self, attempt: Attempt) -> None:
        """A download from the blob store delays the later messages, which keeps the order."""
        is_wanted = self.is_open and attempt.job_id not in self._recent_jobs
        message = receive(self._client, attempt) if is_wanted else COMPLETE
        if isinstance(message, Outcome):
            return self._holder.settle(attempt, message)
        with self._slots.lock:
            self._recent_jobs.append(attempt.job_id)
            try:
                self._messages.extend(unbundled(message, attempt))
            except Exception as error:
                log.error("job %s is discarded, because it has no valid messages: %r", attempt.job_id, error)
            self._announce()
            self._holder.settle(attempt, COMPLETE)

    def _announce(self) -> None:
        self._resize()
        for transport in self._listeners:
            transport.wake()

    def _resize(self) -> None:
        self._slots.resize(min(max(self._room - len(self._messages), 0), MESSAGES_MAX))


class _Sweeper:
    """Closes the mailboxes that have no owner. A finalizer cannot do that, because it runs under arbitrary locks."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self.mailboxes: set[Mailbox] = set()
        self._lock, self._is_running = threading.Lock(), False

    def add(self, mailbox: Mailbox) -> None:
        with self._lock:
            self.mailboxes.add(mailbox)
            was_running, self._is_running = self._is_running, True
        if not was_running:
            threading.Thread(target=self._run, name="quorate-mailboxes", daemon=True).start()

    def close_all(self) -> None:
        """During an outage, an exit does not wait for each of the queues, which expire anyway."""
        for mailbox in self.mailboxes.copy():
            start = now()
            mailbox.close()
            if now() - start > SWEEP_SECONDS:
                return

    def _run(self) -> None:
        while True:
            time.sleep(SWEEP_SECONDS)
            for mailbox in [it for it in self.mailboxes.copy() if not it.is_open]:
                mailbox.close()
            with self._lock:
                if not self.mailboxes:
                    self._is_running = False
                    return


_sweeper = _Sweeper()
atexit.register(_sweeper.close_all)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_sweeper.reset)

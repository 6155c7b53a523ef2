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
from ._broadcasts import REJECTED_SECONDS, MissingRoles, broadcast, do_without
from ._bundles import bundled
from ._options import Settings

# Beyond these limits, the oldest messages are discarded.
MESSAGES_MAX, AGE_SECONDS_MAX = 10_000, 30.0
# A bundle within these limits needs no blob store, even after its bodies are escaped.
BUNDLE_MESSAGES_MAX, BUNDLE_BYTES_MAX = 200, 64 * 1024
# While nobody listens, the time between two heartbeats, and between two bundles of other events.
QUIET_HEARTBEAT_SECONDS, QUIET_SECONDS = 15.0, 0.5
# The longest wait of a connection that closes.
FLUSH_SECONDS = 3.0


class _Item(NamedTuple):
    address: str
    message: dict[str, Any]
    is_event: bool
    time: float


class Outbox:
    """Keeps the order of its messages, and has a thread only while it has some."""

    # The time of the latest command to this process. A monitor sends one when it starts.
    commanded = -math.inf

    def __init__(self, client: Client, settings: Settings) -> None:
        self._client, self._settings = client, settings
        # The time of the latest request with events, if it has found no receiver, and of the latest rejected one.
        self._unheard = self._rejected = -math.inf
        self._is_discarding = False
        self._reset()
        _outboxes.add(self)

    def _reset(self) -> None:
        self._process = os.getpid()
        self._changed = threading.Condition()
        self._items: deque[_Item] = deque()
        self._is_sending = self._is_closing = False

    def put(self, address: str, message: dict[str, Any], is_event: bool) -> None:
        if self._process != os.getpid():
            self._reset()
        if is_event and self._is_needless(message):
            return
        with self._changed:
            self._items.append(_Item(address, message, is_event, now()))
            if len(self._items) > MESSAGES_MAX:
                self._items.popleft()
                self._discarded("the cluster does not keep up")
            if not self._is_sending:
                threading.Thread(target=self._run, name="quorate-outbox", daemon=True).start()
                self._is_sending = True

    def flush(self, seconds: float = FLUSH_SECONDS) -> None:
        if self._process == os.getpid():
            with self._changed:
                self._is_closing = True
                self._changed.notify_all()
                self._changed.wait_for(lambda: not self._is_sending, seconds)

    def _is_needless(self, event: dict[str, Any]) -> bool:
        is_heartbeat = event["properties"]["delivery_info"]["routing_key"] == "worker.heartbeat"
        is_quiet = self._unheard > max(Outbox.commanded, now() - QUIET_HEARTBEAT_SECONDS)
        return (is_heartbeat and is_quiet) or now() < self._rejected + REJECTED_SECONDS

    def _run(self) -> None:
        while items := self._next_bundle():
            try:
                self._send(items)
                self._is_discarding = False
            except MissingRoles as error:
                self._rejected = now() if items[0].is_event else self._rejected
                do_without(error)
            except Exception as error:
                self._discarded(error)

    def _next_bundle(self) -> list[_Item]:
        with self._changed:
            if self._items and self._unheard > Outbox.commanded:
                self._changed.wait_for(
                    lambda: self._is_closing or len(self._items) >= BUNDLE_MESSAGES_MAX,
                    self._unheard + QUIET_SECONDS - now(),
                )
            while self._items and now() - self._items[0].time > AGE_SECONDS_MAX:
                self._items.popleft()
                self._discarded("the cluster does not keep up")
            items: list[_Item] = []
            size = 0
            while self._items and len(items) < BUNDLE_MESSAGES_MAX:
                size += len(self._items[0].message["body"])
                if items and (size > BUNDLE_BYTES_MAX or self._items[0].address != items[0].address):
                    break
                items.append(self._items.popleft())
            self._is_sending = bool(items)
            self._changed.notify_all()
            return items

    def _send(self, items: list[_Item]) -> None:
        message, last = bundled([item.message for item in items]), items[-1]
        while True:
            start = now()
            try:
                receivers = broadcast(self._client, self._settings, message, last.address)
            except QuorateError as error:
                if isinstance(error, Rejected) or now() - last.time > AGE_SECONDS_MAX:
                    raise
                time.sleep(RETRY_SECONDS)
                continue
            if last.is_event:
                self._unheard = -math.inf if receivers else start
            return

    def _discarded(self, reason: object) -> None:
        if not self._is_discarding:
            log.warning("events or replies to commands are discarded: %s", reason)
        self._is_discarding = True


_outboxes: WeakSet[Outbox] = WeakSet()


@atexit.register
def _flush_all() -> None:
    end = now() + FLUSH_SECONDS
    for outbox in list(_outboxes):
        outbox.flush(end - now())

"""A connection of kombu, which passes the jobs that holders lease in the background to the thread of the consumer."""

import os
import socket
import weakref
from contextlib import suppress
from typing import Any

from kombu.transport import virtual

from .._client import Client
from .._errors import OutcomeUnknown, OverQuota, Unavailable
from .._io import run
from .._time import end_of, now
from . import _control
from ._apps import Apps
from ._channel import Channel
from ._options import Settings
from ._outbox import Outbox
from ._subscriptions import Subscriptions
from ._url import PORT, client_for

# The longest single wait for the bell, because a socket takes no infinite timeout.
WAIT_MAX = 60.0


class Transport(virtual.Transport):
    """The value of `broker_transport`.

    One connection uses all servers of the URL. A consumer never sees an outage, because Celery would connect again
    and give up its leases.
    """

    Channel = Channel
    driver_type = driver_name = _control.DRIVER
    default_port = PORT
    can_parse_url = True
    implements = virtual.Transport.implements.extend(
        asynchronous=True, exchange_type=frozenset(["direct", "topic", "fanout"])
    )
    connection_errors = (*virtual.Transport.connection_errors, Unavailable, OutcomeUnknown, OverQuota)
    recoverable_connection_errors = connection_errors

    client: Any
    state: Any
    cluster: Client
    settings: Settings
    apps: Apps
    outbox: Outbox

    def __init__(self, client: Any, **kwargs: Any) -> None:
        super().__init__(client, **kwargs)
        # A pair of sockets, which an event loop can wait for. Only a connection that consumes has them.
        self._bell: tuple[socket.socket, socket.socket] | None = None
        self._hub: Any = None
        self._process = os.getpid()
        # kombu replaces the transport when it connects again, and a producer does not repeat its bindings.
        self.state = vars(client).setdefault("_quorate_state", self.state)
        self.subscriptions = Subscriptions(self)

    def establish_connection(self) -> "Transport":
        connection = self.client
        self.cluster, self.settings = client_for(connection), Settings(connection)
        self.apps, self.outbox = Apps(connection, self.settings), Outbox(self.cluster, self.settings)
        run(self.cluster.call("GET", "info", one_round=True))
        return super().establish_connection()

    def close_connection(self, connection: Any) -> None:
        super().close_connection(connection)
        self.outbox.flush()
        self.subscriptions.close()
        bell, hub, self._bell, self._hub = self._bell, self._hub, None, None
        # A forked process shares the poller of the event loop with its parent.
        if bell and hub and self._process == os.getpid():
            hub.remove(bell[0])
        for end in bell or ():
            end.close()

    def open_bell(self) -> socket.socket:
        """Returns the socket that `wake` makes readable."""
        if self._process != os.getpid():
            self._process, self._bell, self._hub = os.getpid(), None, None
        if not self._bell:
            self._bell = socket.socketpair()
            self._bell[1].setblocking(False)
            # Celery never closes the connection for the results of a thread.
            for end in self._bell:
                weakref.finalize(self, end.close).atexit = False
        return self._bell[0]

    def wake(self) -> None:
        """Any thread can call this. A socket that is full or closed needs no further byte."""
        if bell := self._bell:
            with suppress(OSError):
                bell[1].send(b"\0")

    def register_with_event_loop(self, connection: Any, loop: Any) -> None:
        self._hub = loop
        loop.add_reader(self.open_bell(), self._on_bell)
        self.wake()

    def _on_bell(self) -> None:
        """Delivers one message in each turn of the loop, which also serves the pool, the timers and a shutdown."""
        self._wait(0)
        if self._deliver_next():
            self.wake()

    def drain_events(self, connection: Any, timeout: float | None = None, **kwargs: Any) -> None:
        end = end_of(timeout)
        while not self._deliver_next():
            if now() >= end:
                raise TimeoutError("no message has arrived")
            self._wait(min(end - now(), WAIT_MAX))

    def _wait(self, seconds: float) -> None:
        bell = self.open_bell()
        bell.settimeout(max(seconds, 0))
        with suppress(TimeoutError, BlockingIOError):
            bell.recv(4096)

    def _deliver_next(self) -> bool:
        """Each channel has a turn. Commands are first, so that no task starts whose revocation has arrived."""
        channels = [channel for channel in list(self.channels or ()) if isinstance(channel, Channel)]
        if any(channel.deliver_copy(is_command=True) for channel in channels):
            return True
        delivered = [channel.deliver_copy(is_command=False) | channel.deliver() for channel in channels]
        return any(delivered)

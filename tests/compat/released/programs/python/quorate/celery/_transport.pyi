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
    implements = virtual.Transport.implements.extend(asynchronous=True, exchange_type=frozenset(['direct', 'topic', 'fanout']))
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
        self._bell: tuple[socket.socket, socket.socket] | None = None
        self._hub: Any = None
        self._process = os.getpid()
        self.state = vars(client).setdefault('_quorate_state', self.state)
        self.subscriptions = Subscriptions(self)

    def establish_connection(self) -> 'Transport':
        ...

    def close_connection(self, connection: Any) -> None:
        ...

    def open_bell(self) -> socket.socket:
        ...

    def wake(self) -> None:
        ...

    def register_with_event_loop(self, connection: Any, loop: Any) -> None:
        ...

    def _on_bell(self) -> None:
        ...

    def drain_events(self, connection: Any, timeout: float | None=None, **kwargs: Any) -> None:
        ...

    def _wait(self, seconds: float) -> None:
        ...

    def _deliver_next(self) -> bool:
        ...

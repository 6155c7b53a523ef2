"""A channel of AMQP, as kombu calls it. This part consumes: lasting queues with leases, and subscriptions without."""
import atexit
from collections.abc import Callable
from typing import TYPE_CHECKING, Any
from kombu.transport import virtual
from .._attempt import COMPLETE, RELEASE, Attempt, Outcome, limited
from .._client import log
from .._time import now
from . import _delayed
from ._broadcasts import is_control
from ._inbox import Inbox
from ._mailbox import Mailbox
from ._messages import receive
from ._outbox import Outbox
from ._routing import Routing
from ._subscriber import Subscriber
if TYPE_CHECKING:
    from ._transport import Transport
REJECT = Outcome.of('fail', error='the consumer has rejected the message; its log has the reason', retry=False)

class Channel(Routing):

    def __init__(self, connection: 'Transport', **kwargs: Any) -> None:
        super().__init__(connection, **kwargs)
        self.inbox = Inbox(self._client, self._settings.lease, connection.wake)
        self._receivers: dict[str, tuple[Callable[[virtual.Message], object], bool]] = {}
        self._subscribers: dict[str, Subscriber] = {}

    def basic_qos(self, prefetch_size: int=0, prefetch_count: int=0, apply_global: bool=False) -> None:
        ...

    def basic_consume(self, queue: str, no_ack: bool, callback: Any, consumer_tag: Any, **kwargs: Any) -> str:
        ...

    def queue_bind(self, queue: str, *args: Any, **kwargs: Any) -> None:
        ...

    def basic_cancel(self, consumer_tag: str) -> None:
        ...

    def basic_get(self, queue: str, no_ack: bool=False, **kwargs: Any) -> virtual.Message | None:
        ...

    def deliver_copy(self, is_command: bool) -> bool:
        ...

    def deliver(self) -> bool:
        ...

    def _subscribe(self, tag: str, queue: str) -> None:
        ...

    def _sources(self, queue: str) -> list[str]:
        ...

    def _open(self, attempt: Attempt, no_ack: bool) -> virtual.Message | None:
        ...

    def basic_ack(self, delivery_tag: str, multiple: bool=False) -> None:
        ...

    def basic_reject(self, delivery_tag: str, requeue: bool=False) -> None:
        ...

    def basic_recover(self, requeue: bool=False) -> None:
        ...

    def _prepare_for_leases(self) -> None:
        ...

    def close(self) -> None:
        ...

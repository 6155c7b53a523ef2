"""The operations of AMQP, as kombu calls them. Exchanges and bindings exist only in this process."""
import atexit
import re
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any
from amqp.protocol import queue_declare_ok_t
from celery._state import _get_active_apps
from kombu.exceptions import ChannelError
from kombu.transport import virtual
from .. import _settings
from .._attempt import RELEASE, Attempt, Outcome, limited
from .._client import log, new_key
from .._errors import NotFound, Rejected
from .._io import run
from .._names import queue_name
from .._time import seconds
from ._inbox import Inbox
from ._jobs import from_job, is_task, to_job
from ._url import urls_of
if TYPE_CHECKING:
    from ._transport import Transport
ACKNOWLEDGE = Outcome.of('complete')
REJECT = Outcome.of('fail', error='the consumer has rejected the message; its log has the reason', retry=False)
PUBLISH_TIMEOUTS = 8
REQUEST = '_quorate_request'
_REPLY_QUEUE = re.compile('[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}')

class Channel(virtual.Channel):
    connection: 'Transport'

    def __init__(self, connection: 'Transport', **kwargs: Any) -> None:
        super().__init__(connection, **kwargs)
        self._client, self._settings = (connection.cluster, connection.settings)
        lease = self._settings.get('lease')
        self._inbox = Inbox(self._client, None if lease is None else seconds(lease, 'lease'), connection.wake)
        self._receivers: dict[str, tuple[Callable[[virtual.Message], object], bool]] = {}
        self._temporary: set[str] = set()
        self._bound: set[str] = set()

    def exchange_declare(self, exchange: str | None=None, type: str='direct', *args: Any, **kwargs: Any) -> None:
        ...

    def queue_declare(self, queue: str | None=None, passive: bool=False, **kwargs: Any) -> queue_declare_ok_t:
        ...

    def queue_bind(self, queue: str, exchange: str | None=None, *args: Any, **kwargs: Any) -> None:
        ...

    def queue_delete(self, queue: str, if_unused: bool=False, if_empty: bool=False, **kwargs: Any) -> int | None:
        ...

    def _ready(self, queue: str) -> int | None:
        ...

    def _purge(self, queue: str) -> int:
        ...

    def basic_publish(self, message: Any, exchange: str, routing_key: str, **kwargs: Any) -> None:
        ...

    def _route(self, exchange: str, routing_key: str) -> list[str]:
        ...

    def _bind_task_queues(self, name: str) -> None:
        ...

    def basic_qos(self, prefetch_size: int=0, prefetch_count: int=0, apply_global: bool=False) -> None:
        ...

    def basic_consume(self, queue: str, no_ack: bool, callback: Any, consumer_tag: Any, **kwargs: Any) -> str:
        ...

    def basic_cancel(self, consumer_tag: str) -> None:
        ...

    def basic_get(self, queue: str, no_ack: bool=False, **kwargs: Any) -> virtual.Message | None:
        ...

    def deliver(self) -> bool:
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

"""The part of a channel that declares exchanges, queues and bindings. These exist only in this process."""
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any
from amqp.protocol import queue_declare_ok_t
from kombu.exceptions import ChannelError
from kombu.transport import base, virtual
from .. import _settings
from .._client import log, new_key
from .._errors import NotFound, Rejected
from .._io import run
if TYPE_CHECKING:
    from ._transport import Transport
_reported = {'x-queue-type'}

class Topology(virtual.Channel):
    connection: 'Transport'
    state: Any

    def __init__(self, connection: 'Transport', **kwargs: Any) -> None:
        super().__init__(connection, **kwargs)
        self._client, self._settings = (connection.cluster, connection.settings)
        self._subscriptions = connection.subscriptions

    def exchange_declare(self, exchange: str | None=None, type: str='direct', *args: Any, **kwargs: Any) -> None:
        ...

    def prepare_queue_arguments(self, arguments: Any, **kwargs: Any) -> Any:
        ...

    def queue_declare(self, queue: str | None=None, passive: bool=False, **kwargs: Any) -> queue_declare_ok_t:
        ...

    def queue_bind(self, queue: str, exchange: str | None=None, routing_key: str='', *args: Any, **kwargs: Any) -> None:
        ...

    def queue_delete(self, queue: str, if_unused: bool=False, if_empty: bool=False, **kwargs: Any) -> int | None:
        ...

    def _kind(self, exchange: str) -> str:
        ...

    def _size_of(self, queue: str) -> int | None:
        ...

    def _ready(self, name: str) -> int | None:
        ...

    def _purge(self, queue: str) -> int:
        ...

    def _warn_of_ignored(self, queue: str, arguments: Mapping[str, object]) -> None:
        ...

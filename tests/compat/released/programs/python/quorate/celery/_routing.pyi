"""The part of a channel that publishes: to the lasting queues that this process knows, and to all subscriptions."""
from contextlib import suppress
from typing import TYPE_CHECKING, Any
from kombu.exceptions import OperationalError
from .._client import log
from .._errors import OverQuota, Rejected
from .._time import now
from .._watch import REJECTED_SECONDS
from . import _delayed
from ._broadcasts import Unsupported, address_of, broadcast, do_without, is_control, is_reply
from ._jobs import is_task
from ._messages import send
from ._results import is_result_queue
from ._topology import Topology
if TYPE_CHECKING:
    from ._transport import Transport
_reported: set[str] = set()

class Routing(Topology):

    def __init__(self, connection: 'Transport', **kwargs: Any) -> None:
        super().__init__(connection, **kwargs)
        self._has_events: dict[str, bool] = {}
        self._rejected_until: dict[str, float] = {}

    def basic_publish(self, message: Any, exchange: str, routing_key: str, **kwargs: Any) -> None:
        ...

    def _route(self, message: Any, exchange: str, routing_key: str, needs_queue: bool) -> None:
        ...

    def _offer(self, message: Any, exchange: str) -> None:
        ...

    def _bind_task_queues(self, name: str) -> None:
        ...

    def _command(self, message: Any) -> None:
        ...

    def _enqueue(self, message: Any, queue: str) -> None:
        ...

    def _broadcast(self, message: Any) -> int:
        ...

    def _address(self, message: Any) -> str:
        ...

def _unroutable(exchange: str, routing_key: str) -> Rejected:
    ...

"""The part of a channel that publishes: to the lasting queues that this process knows, and to all subscriptions."""

from contextlib import suppress
from typing import TYPE_CHECKING, Any

from kombu.exceptions import OperationalError

from .._client import log
from .._errors import OverQuota, Rejected
from .._time import now
from . import _delayed
from ._broadcasts import REJECTED_SECONDS, MissingRoles, address_of, broadcast, do_without, is_control, is_reply
from ._jobs import is_task
from ._messages import send
from ._results import is_result_queue
from ._topology import Topology

if TYPE_CHECKING:
    from ._transport import Transport

# The exchanges that have discarded a message.
_reported: set[str] = set()


class Routing(Topology):
    def __init__(self, connection: "Transport", **kwargs: Any) -> None:
        super().__init__(connection, **kwargs)
        # The exchanges whose queues of tasks are bound, and whether each is that of the events.
        self._has_events: dict[str, bool] = {}
        self._rejected_until: dict[str, float] = {}

    def basic_publish(self, message: Any, exchange: str, routing_key: str, **kwargs: Any) -> None:
        exchange, routing_key, properties = exchange or "", routing_key or "", message["properties"]
        properties["delivery_info"] = {"exchange": exchange, "routing_key": routing_key}
        # A task of the first protocol has no headers.
        needs_queue = is_task(message) or "reply_to" in properties
        if is_reply(exchange):
            self.connection.outbox.put(self._address(message), message, is_event=False)
        elif is_control(exchange):
            self._command(message)
        elif exchange:
            self._route(message, exchange, routing_key, needs_queue)
        elif not needs_queue and "correlation_id" in properties and is_result_queue(routing_key):
            self._broadcast(message)
        elif routing_key:
            self._enqueue(message, routing_key)
        elif needs_queue:
            raise _unroutable(exchange, routing_key)

    def _route(self, message: Any, exchange: str, routing_key: str, needs_queue: bool) -> None:
        if exchange not in self._has_events:
            self._bind_task_queues(exchange)
            self._has_events[exchange] = self.connection.apps.has_events(exchange)
        queues = sorted(self._lookup(exchange, routing_key))
        kind = self._kind(exchange) if exchange in self.state.exchanges else None
        lasting = [queue for queue in queues if kind == "direct" or queue not in self._subscriptions]
        if self._has_events[exchange] and not needs_queue:
            copy = message | {"headers": dict(message["headers"]), "properties": dict(message["properties"])}
            self.connection.outbox.put(self._address(message), copy, is_event=True)
        elif lasting != queues:
            self._broadcast(message)
        elif needs_queue and not queues:
            # The subscriptions of a topic may all discard the task, so their number proves nothing.
            with suppress(MissingRoles):
                if kind == "fanout" and self._broadcast(message):
                    return
            raise _unroutable(exchange, routing_key)
        elif kind != "direct" and not needs_queue:
            self._offer(message, exchange)
        elif not queues and exchange not in _reported:
            _reported.add(exchange)
            log.warning("a message is discarded: %s", _unroutable(exchange, routing_key))
        for queue in lasting:
            self._enqueue(message, queue)

    def _offer(self, message: Any, exchange: str) -> None:
        """Sends to the subscriptions that other processes may have. Each denied request is in the audit log."""
        try:
            if now() >= self._rejected_until.get(exchange, 0):
                self._broadcast(message)
        except MissingRoles as error:
            self._rejected_until[exchange] = now() + REJECTED_SECONDS
            do_without(error)

    def _bind_task_queues(self, name: str) -> None:
        """A producer declares at most one queue, and relies on the bindings that workers make from the same settings."""
        for queue in self.connection.apps.task_queues():
            for binding in queue, *queue.bindings:
                if binding.exchange and binding.exchange.name == name:
                    binding.exchange.declare(channel=self)
                    self._subscriptions.declare(queue.name, queue.auto_delete, queue.exclusive)
                    self.queue_bind(queue.name, name, binding.routing_key)

    def _command(self, message: Any) -> None:
        try:
            self._broadcast(message)
            _delayed.on_command(self.connection, message)
        except OverQuota as error:
            # kombu would repeat the command without end, and a worker that mingles would never make room.
            raise OperationalError(str(error)) from error

    def _enqueue(self, message: Any, queue: str) -> None:
        send(self._client, self._settings, message, f"queues/{self._settings.queue(queue)}/jobs")

    def _broadcast(self, message: Any) -> int:
        return broadcast(self._client, self._settings, message, self._address(message))

    def _address(self, message: Any) -> str:
        return address_of(self._settings, **message["properties"]["delivery_info"])


def _unroutable(exchange: str, routing_key: str) -> Rejected:
    return Rejected(
        f"no queue is bound to the exchange {exchange!r} with the routing key {routing_key!r}; add the queue to "
        "task_queues of the producer, because Quorate stores no bindings",
        "unroutable",
    )

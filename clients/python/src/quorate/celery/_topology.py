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

# The arguments that need no further warning. Each queue is replicated, whatever its type.
_reported = {"x-queue-type"}


class Topology(virtual.Channel):
    connection: "Transport"
    state: Any

    def __init__(self, connection: "Transport", **kwargs: Any) -> None:
        super().__init__(connection, **kwargs)
        self._client, self._settings = connection.cluster, connection.settings
        self._subscriptions = connection.subscriptions

    def exchange_declare(self, exchange: str | None = None, type: str = "direct", *args: Any, **kwargs: Any) -> None:
        if type and type not in self.exchange_types:
            raise NotImplementedError(f"Quorate has no exchanges of the type {type}; use direct, topic or fanout")
        super().exchange_declare(exchange, type, *args, **kwargs)

    def prepare_queue_arguments(self, arguments: Any, **kwargs: Any) -> Any:
        return base.to_rabbitmq_queue_arguments(arguments, **kwargs)  # type: ignore[attr-defined]  # No stub.

    def queue_declare(self, queue: str | None = None, passive: bool = False, **kwargs: Any) -> queue_declare_ok_t:
        """Creates no lasting queue, because the first use does that."""
        queue = queue or f"amq.gen-{new_key()}"
        auto_delete, exclusive = bool(kwargs.get("auto_delete")), bool(kwargs.get("exclusive"))
        if not passive:
            self._subscriptions.declare(queue, auto_delete, exclusive)
            if self._subscriptions.is_internal(queue):
                return queue_declare_ok_t(queue, 0, 0)
            self._warn_of_ignored(queue, kwargs.get("arguments") or {})
        try:
            size = self._size_of(queue)
        except Rejected as error:
            # The queue may become a subscription, which needs no role for this name.
            if passive or error.code != "forbidden" or not (auto_delete or exclusive):
                raise
            size = 0
        if size is None and passive:
            raise ChannelError(f"NOT_FOUND - no queue {queue!r}", (50, 10), "Channel.queue_declare", 404)
        return queue_declare_ok_t(queue, size or 0, 0)

    def queue_bind(
        self, queue: str, exchange: str | None = None, routing_key: str = "", *args: Any, **kwargs: Any
    ) -> None:
        if exchange:
            self._subscriptions.bind(queue, exchange, self._kind(exchange), routing_key)
        super().queue_bind(queue, exchange, routing_key, *args, **kwargs)

    def queue_delete(self, queue: str, if_unused: bool = False, if_empty: bool = False, **kwargs: Any) -> int | None:
        """Only empties and unbinds a lasting queue, because its settings belong to an administrator."""
        if if_empty and self._size_of(queue):
            return None
        count = 0 if queue in self._subscriptions else self._purge(queue)
        self._subscriptions.delete(queue)
        # kombu would otherwise skip the next declaration of a durable queue for replies.
        self.connection.client.declared_entities.clear()
        return count

    def _kind(self, exchange: str) -> str:
        return str(self.typeof(exchange).type)

    def _size_of(self, queue: str) -> int | None:
        if queue in self._subscriptions:
            return sum(mailbox.size() for mailbox in self._subscriptions.opened(queue))
        return self._ready(self._settings.queue(queue))

    def _ready(self, name: str) -> int | None:
        """Returns the number of ready jobs for a name in Quorate, or None if the queue does not exist."""
        with suppress(NotFound):
            return run(_settings.info(self._client, name)).counts["ready"]
        return None

    def _purge(self, queue: str) -> int:
        if queue in self._subscriptions:
            return sum(bool(box.get()) for box in self._subscriptions.opened(queue) for _ in range(box.size()))
        with suppress(NotFound):
            return run(_settings.purge(self._client, self._settings.queue(queue)))
        return 0

    def _warn_of_ignored(self, queue: str, arguments: Mapping[str, object]) -> None:
        ignored = arguments.keys() - _reported - ({"x-max-priority"} if self._settings.larger_priority_first else set())
        if not ignored:
            return
        _reported.update(ignored)
        advice = []
        if "x-max-priority" in ignored:
            advice.append("priority 0 is first unless you set larger_priority_first in broker_transport_options")
        if ignored != {"x-max-priority"}:
            advice.append("use `quorate queue set` for limits and dead letters, and the option expires of a task")
        log.warning("Quorate ignores %s of the queue %s; %s", ", ".join(sorted(ignored)), queue, "; ".join(advice))

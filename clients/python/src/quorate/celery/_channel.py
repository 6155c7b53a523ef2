"""The operations of AMQP, as kombu calls them. Exchanges and bindings exist only in this process."""

import atexit
import re
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from amqp.protocol import queue_declare_ok_t
from celery._state import _get_active_apps  # type: ignore[attr-defined]  # The current app differs between threads.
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

ACKNOWLEDGE = Outcome.of("complete")
REJECT = Outcome.of("fail", error="the consumer has rejected the message; its log has the reason", retry=False)
# Celery tries to publish a task four times, and connects again in between.
PUBLISH_TIMEOUTS = 8
# The property that stores the request for a message, from one of these tries to the next.
REQUEST = "_quorate_request"

# Celery names the queue for the results of a thread with a UUID.
_REPLY_QUEUE = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


class Channel(virtual.Channel):
    connection: "Transport"

    def __init__(self, connection: "Transport", **kwargs: Any) -> None:
        super().__init__(connection, **kwargs)
        self._client, self._settings = connection.cluster, connection.settings
        lease = self._settings.get("lease")
        self._inbox = Inbox(self._client, None if lease is None else seconds(lease, "lease"), connection.wake)
        # The callback of each consumer, and whether it omits acknowledgments.
        self._receivers: dict[str, tuple[Callable[[virtual.Message], object], bool]] = {}
        self._temporary: set[str] = set()
        self._bound: set[str] = set()

    def exchange_declare(self, exchange: str | None = None, type: str = "direct", *args: Any, **kwargs: Any) -> None:
        if exchange and exchange.endswith(".pidbox"):
            raise NotImplementedError(
                "Quorate has no remote control, which inspect, control and revoke need; "
                "use `quorate workers list` and `quorate jobs cancel`"
            )
        if type and type not in self.exchange_types:
            raise NotImplementedError(f"Quorate has no exchanges of the type {type}; use direct, topic or fanout")
        super().exchange_declare(exchange, type, *args, **kwargs)

    def queue_declare(self, queue: str | None = None, passive: bool = False, **kwargs: Any) -> queue_declare_ok_t:
        """Creates nothing, because the first use does that."""
        queue = queue or f"amq.gen-{new_key()}"
        if kwargs.get("auto_delete") or kwargs.get("exclusive"):
            if _REPLY_QUEUE.fullmatch(queue):
                raise NotImplementedError(
                    "Quorate has no temporary queues, which the result backend rpc:// needs; "
                    "set result_backend to a database or a cache"
                )
            self._temporary.add(queue)
        size = self._ready(queue)
        if size is None and passive:
            raise ChannelError(f"NOT_FOUND - no queue {queue!r}", (50, 10), "Channel.queue_declare", 404)
        return queue_declare_ok_t(queue, size or 0, 0)

    def queue_bind(self, queue: str, exchange: str | None = None, *args: Any, **kwargs: Any) -> None:
        if exchange and queue in self._temporary and self.typeof(exchange).type != "direct":
            raise NotImplementedError(
                f"other processes cannot send to the temporary queue {queue}, because Quorate stores no bindings; "
                "events and Broadcast do not work, so use `quorate queue events` or named queues"
            )
        super().queue_bind(queue, exchange, *args, **kwargs)

    def queue_delete(self, queue: str, if_unused: bool = False, if_empty: bool = False, **kwargs: Any) -> int | None:
        """Only empties and unbinds the queue, because its settings belong to an administrator."""
        if if_empty and self._ready(queue):
            return None
        for exchange, routing_key, arguments in list(self.state.queue_bindings(queue)):
            self.queue_unbind(queue, exchange, routing_key, arguments)
        return self._purge(queue)

    def _ready(self, queue: str) -> int | None:
        """Returns the number of ready jobs, or None if the queue does not exist."""
        with suppress(NotFound):
            return run(_settings.info(self._client, queue_name(queue))).counts["ready"]
        return None

    def _purge(self, queue: str) -> int:
        with suppress(NotFound):
            return run(_settings.purge(self._client, queue_name(queue)))
        return 0

    def basic_publish(self, message: Any, exchange: str, routing_key: str, **kwargs: Any) -> None:
        properties = message["properties"]
        queues = self._route(exchange, routing_key)
        if not queues and (is_task(message) or "reply_to" in properties):
            raise Rejected(
                f"no queue is bound to the exchange {exchange!r} with the routing key {routing_key!r}; add the queue to "
                "task_queues of the producer, because Quorate stores no bindings and has no Broadcast",
                "unroutable",
            )
        if queues and REQUEST not in properties:
            properties["delivery_info"] = {"exchange": exchange or "", "routing_key": routing_key}
            # kombu passes the same properties when it tries again, and the same request then adds no second job.
            properties[REQUEST] = new_key(), to_job(message, self._settings)
        for index, queue in enumerate(queues):
            key, job = properties[REQUEST]
            path, retried_for = f"queues/{queue_name(queue)}/jobs", PUBLISH_TIMEOUTS * self._client.timeout
            try:
                run(self._client.call("POST", path, job, key=f"{key}-{index}", retried_for=retried_for))
            except Rejected as error:
                if error.code != "too_large":
                    raise
                advice = "store large arguments elsewhere and pass a reference, or set task_compression"
                raise Rejected(f"the message is too large: {error}; {advice}", error.code) from None

    def _route(self, exchange: str, routing_key: str) -> list[str]:
        if not exchange:
            return [routing_key] if routing_key else []
        if exchange not in self._bound:
            self._bind_task_queues(exchange)
            self._bound.add(exchange)
        return sorted(self._lookup(exchange, routing_key))

    def _bind_task_queues(self, name: str) -> None:
        """A producer declares at most one queue, and relies on the bindings that workers make from the same settings."""
        url = urls_of(self.connection.client)[0]
        for app in list(_get_active_apps()):
            if not (app.configured and url in str(app.conf.broker_write_url)):
                continue
            for queue in list(app.amqp.queues.values()):
                for binding in [] if queue.auto_delete or queue.exclusive else [queue, *queue.bindings]:
                    if binding.exchange and binding.exchange.name == name:
                        binding.exchange.declare(channel=self)
                        self.queue_bind(queue.name, name, binding.routing_key)

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False) -> None:
        self._inbox.prefetch(prefetch_count)

    def basic_consume(self, queue: str, no_ack: bool, callback: Any, consumer_tag: Any, **kwargs: Any) -> str:
        self._prepare_for_leases()
        self._receivers[consumer_tag] = callback, no_ack
        self._inbox.consume(consumer_tag, queue_name(queue))
        return str(consumer_tag)

    def basic_cancel(self, consumer_tag: str) -> None:
        if not self._inbox.is_forked:
            self._inbox.cancel(consumer_tag)
        self._receivers.pop(consumer_tag, None)

    def basic_get(self, queue: str, no_ack: bool = False, **kwargs: Any) -> virtual.Message | None:
        self._prepare_for_leases()
        # A message that was requeued a moment ago is next.
        self._inbox.flush()
        while self._ready(queue) and (attempt := self._inbox.get(queue_name(queue))):
            if message := self._open(attempt, no_ack):
                return message
        return None

    def deliver(self) -> bool:
        """Passes one job to its consumer, and returns whether there was one."""
        if not (taken := self._inbox.take()):
            return False
        callback, no_ack = self._receivers[taken[0]]
        if message := self._open(taken[1], no_ack):
            callback(message)
        return True

    def _open(self, attempt: Attempt, no_ack: bool) -> virtual.Message | None:
        try:
            message = virtual.Message(from_job(attempt), channel=self)
        except Exception as error:
            reason = limited(f"the payload is not a message of Celery ({error!r}); use a separate queue for such jobs")
            log.error("job %s is dead: %s", attempt.job_id, reason)
            self._inbox.settle(attempt.lease_id, Outcome.of("fail", error=reason, retry=False))
            return None
        if no_ack:
            self.basic_ack(attempt.lease_id)
        return message

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:
        tags = self._inbox.unacknowledged() if multiple else []
        for tag in tags[: tags.index(delivery_tag) + 1] if delivery_tag in tags else [delivery_tag]:
            self._inbox.settle(tag, ACKNOWLEDGE)

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:
        self._inbox.settle(delivery_tag, RELEASE if requeue else REJECT)

    def basic_recover(self, requeue: bool = False) -> None:
        self._inbox.release_all()

    def _prepare_for_leases(self) -> None:
        """Acknowledgments are sent in the background, so a program that does not close its channel could lose them."""
        self.connection.open_bell()
        atexit.unregister(self.close)
        atexit.register(self.close)

    def close(self) -> None:
        atexit.unregister(self.close)
        for tag in list(self._receivers):
            self.basic_cancel(tag)
        if not (self.closed or self._inbox.is_forked):
            self._inbox.release_all()
            self._inbox.flush()
        super().close()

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

REJECT = Outcome.of("fail", error="the consumer has rejected the message; its log has the reason", retry=False)


class Channel(Routing):
    def __init__(self, connection: "Transport", **kwargs: Any) -> None:
        super().__init__(connection, **kwargs)
        # The tag of each of its messages is the ID of the lease.
        self.inbox = Inbox(self._client, self._settings.lease, connection.wake)
        # The callback of each consumer, and whether it omits acknowledgments.
        self._receivers: dict[str, tuple[Callable[[virtual.Message], object], bool]] = {}
        self._subscribers: dict[str, Subscriber] = {}

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False) -> None:
        self.inbox.prefetch(prefetch_count)

    def basic_consume(self, queue: str, no_ack: bool, callback: Any, consumer_tag: Any, **kwargs: Any) -> str:
        self.connection.open_bell()
        self._receivers[consumer_tag] = callback, no_ack
        if queue in self._subscriptions:
            self._subscribe(consumer_tag, queue)
        for source in self._sources(queue):
            self._prepare_for_leases()
            self.inbox.consume(consumer_tag, source)
        return str(consumer_tag)

    def queue_bind(self, queue: str, *args: Any, **kwargs: Any) -> None:
        """A subscription can get another exchange while it has a consumer."""
        super().queue_bind(queue, *args, **kwargs)
        for tag in [tag for tag, it in self._subscribers.items() if it.queue == queue]:
            self._subscribe(tag, queue)

    def basic_cancel(self, consumer_tag: str) -> None:
        if not self.inbox.is_forked:
            self.inbox.cancel(consumer_tag)
        subscriber = self._subscribers.pop(consumer_tag, None)
        self._receivers.pop(consumer_tag, None)
        if subscriber and all(it.queue != subscriber.queue for it in self._subscribers.values()):
            self._subscriptions.abandon(subscriber.queue)

    def basic_get(self, queue: str, no_ack: bool = False, **kwargs: Any) -> virtual.Message | None:
        if queue in self._subscriptions and (copy := Subscriber(self, queue).next(Mailbox.get)):
            return copy
        for source in self._sources(queue):
            self._prepare_for_leases()
            # A message that was requeued a moment ago is next.
            self.inbox.flush()
            while self._ready(source) and (attempt := self.inbox.get(source)):
                if message := self._open(attempt, no_ack):
                    return message
        return None

    def deliver_copy(self, is_command: bool) -> bool:
        """Passes one message of a subscription to its consumer, and returns whether there was one."""
        for tag, subscriber in list(self._subscribers.items()):
            receiver = self._receivers.get(tag)
            if receiver and subscriber.has_commands == is_command and (message := subscriber.next(Mailbox.take)):
                if is_command:
                    Outbox.commanded = now()
                # The others have the next turn.
                if self._subscribers.pop(tag, None):
                    self._subscribers[tag] = subscriber
                receiver[0](message)
                return True
        return False

    def deliver(self) -> bool:
        """Passes one job to its consumer, and returns whether there was one."""
        if self.inbox.is_forked or not (taken := self.inbox.take()):
            return False
        callback, no_ack = self._receivers[taken[0]]
        if message := self._open(taken[1], no_ack):
            callback(message)
        return True

    def _subscribe(self, tag: str, queue: str) -> None:
        self._subscribers[tag] = subscriber = Subscriber(self, queue)
        for mailbox in subscriber.mailboxes:
            mailbox.listen(self.connection)

    def _sources(self, queue: str) -> list[str]:
        """Returns the lasting queues for a name. A subscription has some only if it also has a direct exchange."""
        if queue in self._subscriptions:
            exchanges = [binding.exchange for binding in self.state.queue_index.get(queue, ())]
            if all(is_control(it) or self._kind(it) != "direct" for it in exchanges):
                return []
        self._subscriptions.check_lasting(queue)
        return self._settings.sources(queue)

    def _open(self, attempt: Attempt, no_ack: bool) -> virtual.Message | None:
        if isinstance(content := receive(self._client, attempt), Outcome):
            self.inbox.settle(attempt.lease_id, content)
            return None
        try:
            _delayed.on_task(content["headers"])
            message = virtual.Message(content, channel=self)
        except Exception as error:
            reason = limited(f"the payload is not a message of Celery ({error!r}); use a separate queue for such jobs")
            log.error("job %s is dead: %s", attempt.job_id, reason)
            self.inbox.settle(attempt.lease_id, Outcome.of("fail", error=reason, retry=False))
            return None
        if no_ack:
            self.basic_ack(attempt.lease_id)
        return message

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:
        tags = self.inbox.unacknowledged() if multiple else []
        for tag in tags[: tags.index(delivery_tag) + 1] if delivery_tag in tags else [delivery_tag]:
            self.inbox.settle(tag, COMPLETE)

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:
        self.inbox.settle(delivery_tag, RELEASE if requeue else REJECT)

    def basic_recover(self, requeue: bool = False) -> None:
        self.inbox.release_all()

    def _prepare_for_leases(self) -> None:
        """Acknowledgments are sent in the background, so a program that does not close its channel could lose them."""
        atexit.unregister(self.close)
        atexit.register(self.close)

    def close(self) -> None:
        atexit.unregister(self.close)
        for tag in list(self._receivers):
            self.basic_cancel(tag)
        if not (self.closed or self.inbox.is_forked):
            self.inbox.release_all()
            self.inbox.flush()
        super().close()

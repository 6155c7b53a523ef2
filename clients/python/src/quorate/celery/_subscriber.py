"""Turns the contents of a mailbox into the messages of one queue on one channel."""

from collections.abc import Callable
from typing import Any

from kombu.transport import virtual

from .._client import log
from . import _delayed
from ._mailbox import Mailbox


class Message(virtual.Message):
    """It has no lease, so an acknowledgment does nothing, and it returns to its mailbox instead of the cluster."""

    def __init__(self, content: dict[str, Any], channel: Any, mailbox: Mailbox) -> None:
        super().__init__(content, channel=channel)
        self._content, self._mailbox, self._client = content, mailbox, channel.connection.cluster

    def reject(self, requeue: bool = False) -> None:
        super().reject(requeue)
        if requeue:
            self._mailbox.put_back(self._content)

    def requeue(self) -> None:
        super().requeue()
        self._mailbox.put_back(self._content)

    def _decode(self) -> Any:
        """Only now has the consumer set the serializers that it accepts."""
        body = super()._decode()
        if _delayed.QUEUES in self._content["headers"]:
            _delayed.on_reply(self._client, self, body)
        return body


class Subscriber:
    """The cluster sends all messages of an exchange, so the bindings of a topic apply here."""

    def __init__(self, channel: Any, queue: str) -> None:
        self._channel, self.queue = channel, queue
        self.mailboxes: list[Mailbox] = channel.connection.subscriptions.open(queue)
        self.has_commands: bool = channel.connection.subscriptions.has_commands(queue)

    def next(self, read: Callable[[Mailbox], dict[str, Any] | None]) -> Message | None:
        self.mailboxes = self.mailboxes[1:] + self.mailboxes[:1]
        for mailbox in self.mailboxes:
            while content := read(mailbox):
                try:
                    if self._is_bound(**content["properties"]["delivery_info"]):
                        return Message(content, self._channel, mailbox)
                except (LookupError, TypeError, ValueError, AttributeError) as error:
                    log.error("an invalid message for the queue %s is discarded: %r", self.queue, error)
        return None

    def _is_bound(self, exchange: str, routing_key: str, **_: object) -> bool:
        return self.queue in self._channel._lookup(exchange, routing_key)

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
        self._content, self._mailbox, self._client = (content, mailbox, channel.connection.cluster)

    def reject(self, requeue: bool=False) -> None:
        ...

    def requeue(self) -> None:
        ...

    def _decode(self) -> Any:
        ...

class Subscriber:
    """The cluster sends all messages of an exchange, so the bindings of a topic apply here."""

    def __init__(self, channel: Any, queue: str) -> None:
        self._channel, self.queue = (channel, queue)
        self.mailboxes: list[Mailbox] = channel.connection.subscriptions.open(queue)
        self.has_commands: bool = channel.connection.subscriptions.has_commands(queue)

    def next(self, read: Callable[[Mailbox], dict[str, Any] | None]) -> Message | None:
        ...

    def _is_bound(self, exchange: str, routing_key: str, **_: object) -> bool:
        ...

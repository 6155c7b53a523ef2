"""Decides which queues of a connection are temporary, and holds their mailboxes.

A subscription is a queue of one consumer that gets a copy of each message of an exchange. `auto_delete` alone does not
make one, because workers share such a queue of tasks, and none of its tasks may be lost.
"""
import re
from typing import TYPE_CHECKING
from weakref import WeakSet, WeakValueDictionary
from .._client import log
from .._errors import OverQuota
from ._broadcasts import EVENTS, Unsupported, address_of, do_without, is_control, is_reply
from ._mailbox import Mailbox
from ._results import is_result_queue, mailbox_for
if TYPE_CHECKING:
    from ._transport import Transport
SECONDS = 60.0
_UUID = '[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}'
_GENERATED = re.compile(f'amq\\.gen-.*|(.*\\.)?{_UUID}')

class Subscriptions:
    """The mailboxes end with their consumer or their connection, but not with the channel that has declared them."""

    def __init__(self, transport: 'Transport') -> None:
        self._transport = transport
        self._short_lived: dict[str, bool] = {}
        self._addresses: dict[str, set[str]] = {}
        self._mailboxes: dict[str, dict[str, Mailbox]] = {}
        self._abandoned: WeakSet[Mailbox] = WeakSet()
        self._results: WeakValueDictionary[str, Mailbox] = WeakValueDictionary()
        self._has_warned = False
        self._replies: str | None = None

    def __contains__(self, queue: str) -> bool:
        ...

    def declare(self, queue: str, auto_delete: bool, exclusive: bool) -> None:
        ...

    def is_internal(self, queue: str) -> bool:
        ...

    def bind(self, queue: str, exchange: str, kind: str, routing_key: str) -> None:
        ...

    def check_lasting(self, queue: str) -> None:
        ...

    def open(self, queue: str) -> list[Mailbox]:
        ...

    def opened(self, queue: str) -> list[Mailbox]:
        ...

    def has_commands(self, queue: str) -> bool:
        ...

    def abandon(self, queue: str) -> None:
        ...

    def delete(self, queue: str) -> None:
        ...

    def close(self) -> None:
        ...

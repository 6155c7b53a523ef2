"""Decides which queues of a connection are temporary, and holds their mailboxes.

A subscription is a queue of one consumer that gets a copy of each message of an exchange. `auto_delete` alone does not
make one, because workers share such a queue of tasks, and none of its tasks may be lost.
"""

import re
from typing import TYPE_CHECKING
from weakref import WeakSet, WeakValueDictionary

from .._client import log
from .._errors import OverQuota
from ._broadcasts import EVENTS, MissingRoles, address_of, do_without, is_control, is_reply
from ._mailbox import Mailbox
from ._results import is_result_queue, mailbox_for

if TYPE_CHECKING:
    from ._transport import Transport

# The time after which the queue of a killed process is removed.
SECONDS = 60.0
_UUID = r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"
# The names that kombu and this transport generate for one consumer.
_GENERATED = re.compile(rf"amq\.gen-.*|(.*\.)?{_UUID}")


class Subscriptions:
    """The mailboxes end with their consumer or their connection, but not with the channel that has declared them."""

    def __init__(self, transport: "Transport") -> None:
        self._transport = transport
        # The queues with `auto_delete`, and whether they have only one consumer.
        self._short_lived: dict[str, bool] = {}
        # The addresses of each subscription, and the mailboxes of those that are in use.
        self._addresses: dict[str, set[str]] = {}
        self._mailboxes: dict[str, dict[str, Mailbox]] = {}
        self._abandoned: WeakSet[Mailbox] = WeakSet()
        self._results: WeakValueDictionary[str, Mailbox] = WeakValueDictionary()
        self._has_warned = False
        # The queue for the replies to the latest command.
        self._replies: str | None = None

    def __contains__(self, queue: str) -> bool:
        return queue in self._addresses or queue in self._results

    def declare(self, queue: str, auto_delete: bool, exclusive: bool) -> None:
        if auto_delete and is_result_queue(queue):
            self._results[queue] = mailbox_for(self._transport, queue)
        elif auto_delete or exclusive:
            self._short_lived[queue] = exclusive or bool(_GENERATED.fullmatch(queue))

    def is_internal(self, queue: str) -> bool:
        """Returns whether a declared queue is one of Celery itself, before its binding shows that."""
        is_generated = queue in self._short_lived and not queue.startswith("amq.") and _GENERATED.fullmatch(queue)
        return is_control(queue) or queue.startswith(f"{EVENTS}.") or queue in self._results or bool(is_generated)

    def bind(self, queue: str, exchange: str, kind: str, routing_key: str) -> None:
        if kind == "direct" and not is_control(exchange):
            return
        apps = self._transport.apps
        has_tasks = not is_control(exchange) and any(it.name == queue for it in apps.task_queues())
        is_private = queue in self._short_lived and (kind == "fanout" or self._short_lived[queue])
        if not (is_private or is_control(exchange) or (apps.has_events(exchange) and not has_tasks)):
            if queue in self._short_lived and not has_tasks:
                raise NotImplementedError(
                    f"other processes cannot send to the temporary queue {queue}, because Quorate stores no bindings; "
                    "declare it as exclusive if it has one consumer, or else add it to task_queues of each producer"
                )
            return
        if is_reply(exchange):
            # kombu does not delete the queue of a command that it could not send.
            if self._replies and self._replies != queue:
                self.abandon(self._replies)
            self._replies = queue
        self._addresses.setdefault(queue, set()).add(address_of(self._transport.settings, exchange, routing_key))
        # A producer declares the queues of tasks too, and must not receive from them.
        if not has_tasks:
            self.open(queue)

    def check_lasting(self, queue: str) -> None:
        """A producer cannot know that a queue without such an exchange is temporary, so it is an ordinary one."""
        if not self._short_lived.get(queue):
            return
        text = f"the queue {queue} outlasts its consumer in Quorate; bind it only to a fanout or topic exchange"
        # Each client would leave another queue.
        if re.fullmatch(_UUID, queue):
            raise NotImplementedError(text)
        if not self._has_warned:
            self._has_warned = True
            log.warning("%s", text)

    def open(self, queue: str) -> list[Mailbox]:
        """Returns the mailboxes of a queue. A worker also starts if it can have none for its commands."""
        transport = self._transport
        for address in self._addresses.get(queue, ()):
            mailboxes = self._mailboxes.setdefault(queue, {})
            if address in mailboxes and mailboxes[address].is_open:
                continue
            try:
                mailboxes[address] = Mailbox(transport.cluster, transport.settings, address, SECONDS, self)
            except (MissingRoles, OverQuota) as error:
                if not self.has_commands(queue):
                    raise
                do_without(error)
        return self.opened(queue)

    def opened(self, queue: str) -> list[Mailbox]:
        if results := self._results.get(queue):
            return [results]
        return [mailbox for mailbox in self._mailboxes.get(queue, {}).values() if mailbox.is_open]

    def has_commands(self, queue: str) -> bool:
        return is_control(queue) and queue != self._replies

    def abandon(self, queue: str) -> None:
        """Does not block. A later consumer gets new mailboxes."""
        for mailbox in self._mailboxes.pop(queue, {}).values():
            mailbox.abandon()
            self._abandoned.add(mailbox)

    def delete(self, queue: str) -> None:
        """Forgets any queue with its bindings, and waits until its mailboxes are removed."""
        self.abandon(queue)
        state = self._transport.state
        state.queue_bindings_delete(queue)
        for exchange in state.exchanges.values():
            exchange["table"] = [row for row in exchange["table"] if row[-1] != queue]
        self._addresses.pop(queue, None)
        self._short_lived.pop(queue, None)
        for mailbox in list(self._abandoned):
            mailbox.close()

    def close(self) -> None:
        for queue in list(self._addresses):
            self.delete(queue)

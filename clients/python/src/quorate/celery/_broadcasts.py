"""The names to which messages are broadcast, and the error of a client that lacks the roles for them.

Each receiver has the temporary queue `ADDRESS.RANDOM`, so it never gets a message for an earlier one of the same name.
After the namespace, each address begins with `celery`, so that one pattern of a role covers all of them.
"""

import hashlib
import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from .._client import Client, log
from .._errors import QuorateError, Rejected
from .._names import NAME_BYTES_MAX
from ._messages import send
from ._options import Settings

FEATURES = "remote control, events, rpc:// and Broadcast queues"
EVENTS = "celeryev"
# The pause after a denied broadcast. Each one is an entry in the audit log.
REJECTED_SECONDS = 60.0
# The length of the random part of a name, and of the digest of a long one.
_DIGITS = 16
_ADDRESS_MAX = NAME_BYTES_MAX - 1 - _DIGITS

_warned: set[str] = set()


class MissingRoles(Rejected):
    """The roles of this client do not permit temporary queues or broadcasts."""


def is_control(name: str) -> bool:
    """Returns whether an exchange or a queue belongs to the remote control, for its commands or its replies."""
    return name.endswith(".pidbox")


def is_reply(exchange: str) -> bool:
    return is_control(exchange) and exchange.startswith("reply.")


def address_of(settings: Settings, exchange: str, routing_key: str) -> str:
    """Only a result, which has no exchange, and a reply have their routing key in the address."""
    if not exchange or is_reply(exchange):
        name = f"celery.{'reply' if exchange else 'results'}.{routing_key}"
    else:
        name = exchange if exchange in ("celery.pidbox", EVENTS) else f"celery.exchange.{exchange}"
    if len(name := settings.queue(name)) <= _ADDRESS_MAX:
        return name
    return f"{name[: _ADDRESS_MAX - 2 - _DIGITS]}--{hashlib.sha256(name.encode()).hexdigest()[:_DIGITS]}"


def new_queue(address: str) -> str:
    return f"{address}.{os.urandom(_DIGITS // 2).hex()}"


def broadcast(client: Client, settings: Settings, message: Mapping[str, Any], address: str) -> int:
    """Returns the number of receivers."""
    with explained(settings):
        return int(send(client, settings, message, f"broadcasts/{address}")["count"])


@contextmanager
def explained(settings: Settings) -> Iterator[None]:
    """Raises `MissingRoles`, which names the roles, if the cluster forbids the request."""
    try:
        yield
    except Rejected as error:
        if error.code != "forbidden":
            raise
        roles = f"the roles worker and producer for {settings.namespace}celery*"
        raise MissingRoles(f"{FEATURES} need {roles}; add them to the roles file ({error})", error.code) from None


def do_without(error: QuorateError) -> None:
    """Logs one line for a process, although several of its parts fail for the same reason."""
    reason = str(error).partition(";")[0] if isinstance(error, MissingRoles) else f"{FEATURES} fail: {error.code}"
    if reason not in _warned:
        _warned.add(reason)
        text = error if isinstance(error, MissingRoles) else f"{FEATURES} fail: {error}"
        log.warning("%s; other tasks are not affected; restart this process after the change", text)

"""The names to which messages are broadcast, and the error of a cluster that has no broadcasts for this client.

Each receiver has the temporary queue `ADDRESS.RANDOM`, so it never gets a message for an earlier one of the same name.
After the namespace, each address begins with `celery`, so that one pattern of a role covers all of them.
"""
import hashlib
import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any
from .._client import Client, WrongServer, log
from .._errors import QuorateError, Rejected
from .._names import NAME_BYTES_MAX
from ._messages import send
from ._options import Settings
FEATURES = 'remote control, events, rpc:// and Broadcast queues'
EVENTS = 'celeryev'
_DIGITS = 16
_ADDRESS_MAX = NAME_BYTES_MAX - 1 - _DIGITS
_warned: set[str] = set()

class Unsupported(Rejected, NotImplementedError):
    """Applications for 0.1.1 expect `NotImplementedError`."""

def is_control(name: str) -> bool:
    ...

def is_reply(exchange: str) -> bool:
    ...

def address_of(settings: Settings, exchange: str, routing_key: str) -> str:
    ...

def new_queue(address: str) -> str:
    ...

def broadcast(client: Client, settings: Settings, message: Mapping[str, Any], address: str) -> int:
    ...

@contextmanager
def explained(settings: Settings) -> Iterator[None]:
    ...

def do_without(error: QuorateError) -> None:
    ...

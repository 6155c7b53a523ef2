"""Warns of tasks in the queues without the prefix of the application, to which a producer of 0.1.1 sends them."""
import threading
import time
import weakref
from .._client import Client, log
from .._errors import QuorateError
from .._io import run
CHECK_SECONDS = 30.0

class Unprefixed:
    """Only reads, so it creates no queue. One thread checks all queues, and ends with this object."""

    def __init__(self) -> None:
        self._seen: set[str] = set()
        self._watched: dict[str, tuple[Client, str]] = {}

    def watch(self, client: Client, queue: str, own: str) -> None:
        ...

    def check(self) -> None:
        ...

def _repeat(reference: 'weakref.ref[Unprefixed]') -> None:
    ...

def _check(client: Client, queue: str, own: str) -> bool:
    ...

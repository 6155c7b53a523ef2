"""The settings of a connection: its `broker_transport_options`, and the names of its queues."""
import math
from collections.abc import Mapping
from typing import Any
from .._client import Client
from .._names import namespace, queue_name
from .._time import seconds
from ._ignored import warn_of_ignored
from ._unprefixed import Unprefixed
from ._url import virtual_host
ATTEMPTS = 20
PREFIXES = ('global_keyprefix', 'queue_name_prefix')
OPTIONS = (*PREFIXES, 'consume_unprefixed', 'larger_priority_first', 'lease', 'max_attempts', 'timeout')

class Settings:
    """Reads a `kombu.Connection`. Raises `ValueError` or `TypeError` for a wrong value, and warns of an ignored one."""

    def __init__(self, connection: Any) -> None:
        options = connection.transport_options
        self.lease = _lease(options.get('lease'))
        self.max_attempts = _attempts(options.get('max_attempts', ATTEMPTS))
        self.larger_priority_first = bool(_switch(options, 'larger_priority_first'))
        self.namespace = namespace([_prefix(options, key) for key in PREFIXES], virtual_host(connection))
        self._consume_unprefixed = _switch(options, 'consume_unprefixed')
        self._unprefixed = Unprefixed()
        warn_of_ignored(connection, OPTIONS)

    def queue(self, name: str) -> str:
        ...

    def sources(self, client: Client, name: str) -> list[str]:
        ...

def _invalid(key: str, value: object, advice: str) -> ValueError:
    ...

def _lease(value: Any) -> float | None:
    ...

def _attempts(value: object) -> int | None:
    ...

def _switch(options: Mapping[str, object], key: str) -> bool | None:
    ...

def _prefix(options: Mapping[str, object], key: str) -> str:
    ...

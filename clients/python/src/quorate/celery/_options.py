"""The settings of a connection: its `broker_transport_options`, and the names of its queues."""

import math
from collections.abc import Mapping
from typing import Any

from .._names import namespace, queue_name
from .._time import seconds
from ._ignored import warn_of_ignored
from ._url import virtual_host

# A killed worker costs each of its prefetched tasks an attempt, so the default of a queue is too low.
ATTEMPTS = 20
PREFIXES = ("global_keyprefix", "queue_name_prefix")
OPTIONS = (*PREFIXES, "consume_unprefixed", "larger_priority_first", "lease", "max_attempts", "timeout")


class Settings:
    """Reads a `kombu.Connection`. Raises `ValueError` or `TypeError` for a wrong value, and warns of an ignored one."""

    def __init__(self, connection: Any) -> None:
        options = connection.transport_options
        self.lease = _lease(options.get("lease"))
        self.max_attempts = _attempts(options.get("max_attempts", ATTEMPTS))
        self.larger_priority_first = bool(_switch(options, "larger_priority_first"))
        # The beginning of all names of the application. It is empty without a prefix and a virtual host.
        self.namespace = namespace([_prefix(options, key) for key in PREFIXES], virtual_host(connection))
        self._consume_unprefixed = bool(_switch(options, "consume_unprefixed"))
        warn_of_ignored(connection, OPTIONS)

    def queue(self, name: str) -> str:
        """Returns the name in Quorate of a queue of the application."""
        return queue_name(self.namespace + name)

    def sources(self, name: str) -> list[str]:
        """Returns the queues from which a consumer of a lasting queue takes its messages."""
        if self.namespace and self._consume_unprefixed:
            return [self.queue(name), queue_name(name)]
        return [self.queue(name)]


def _invalid(key: str, value: object, advice: str) -> ValueError:
    return ValueError(f"{key} in broker_transport_options is {value!r}; use {advice}")


def _lease(value: Any) -> float | None:
    lease = None if value is None else seconds(value, "lease in broker_transport_options")
    if lease is not None and not 0 <= lease < math.inf:
        raise _invalid("lease", value, "a number of seconds, or None for the setting of the queue")
    return lease


def _attempts(value: object) -> int | None:
    if value is None or (type(value) is int and value > 0):
        return value
    raise _invalid("max_attempts", value, "a positive integer, or None for the setting of the queue")


def _switch(options: Mapping[str, object], key: str) -> bool | None:
    """The text "false" from the environment must not count as true."""
    if isinstance(value := options.get(key), str) and value.lower() in ("", "1", "true", "yes", "on"):
        return bool(value)
    if value not in (None, True, False):
        raise _invalid(key, value, "True or False")
    return None if value is None else bool(value)


def _prefix(options: Mapping[str, object], key: str) -> str:
    if not isinstance(value := options.get(key), str | None):
        raise _invalid(key, value, "a str such as 'staging-'")
    return value or ""

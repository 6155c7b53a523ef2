"""The `OPTIONS` of a backend, and the queues that they describe."""

import ssl
from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from functools import lru_cache
from typing import Any, TypeVar

from .. import AsyncQueue, Hook, Queue
from .._names import queue_name
from .._time import Duration

AnyQueue = TypeVar("AnyQueue", Queue, AsyncQueue)

PREFIX_MAX = 64
ATTEMPTS_MAX = 1000
INTERRUPTIONS_MIN = 5
# The clients that a process keeps, each with its connections.
QUEUES_MAX = 256


@dataclass(frozen=True)
class Options:
    servers: str | tuple[str, ...] | None = None
    token: str | None = None
    ssl_context: ssl.SSLContext | None = None
    timeout: Duration = 10.0
    hooks: tuple[Hook, ...] = field(default=(), hash=False)
    prefix: str = ""
    attempts: int = 1

    @classmethod
    def parse(cls, options: Mapping[str, Any]) -> "Options":
        """Raises `ValueError`, `TypeError`, or `OSError` for a file. This sends no request."""
        names = [it.name for it in fields(cls)]
        if unknown := [name for name in options if name not in names]:
            raise ValueError(f"there is no option {unknown[0]!r}; the options are {', '.join(names)}")
        values: dict[str, Any] = {name: tuple(it) if isinstance(it, list) else it for name, it in options.items()}
        self = cls(**values)
        self._check()
        self.queue(Queue, "default")
        return self

    def _check(self) -> None:
        servers = self.servers if isinstance(self.servers, tuple) else [self.servers or ""]
        if not all(isinstance(server, str) for server in servers):
            raise TypeError("servers has the wrong type; use a list such as ['queue-1:7072', 'queue-2:7072']")
        if not isinstance(self.token, str | None):
            raise TypeError("token has the wrong type; use a str")
        if not isinstance(self.ssl_context, ssl.SSLContext | None):
            raise TypeError("ssl_context has the wrong type; use ssl.create_default_context(cafile=...)")
        if not (
            isinstance(self.prefix, str)
            and len(self.prefix) <= PREFIX_MAX
            and queue_name(f"{self.prefix}z") == f"{self.prefix}z"
        ):
            raise ValueError(
                f"prefix is invalid; use up to {PREFIX_MAX} lowercase letters, digits and ._-, as in 'shop.'"
            )
        if type(self.attempts) is not int or not 1 <= self.attempts <= ATTEMPTS_MAX:
            raise ValueError(f"attempts is out of range; use 1 to {ATTEMPTS_MAX}")

    @property
    def interruptions(self) -> int:
        """The `max_attempts` of a job. It also limits the lost workers, so the worker applies `attempts` itself."""
        return max(self.attempts, INTERRUPTIONS_MIN)

    def queue(self, kind: type[AnyQueue], name: str) -> AnyQueue:
        """Returns the client for a queue of Django."""
        queue: AnyQueue = _queue(kind is AsyncQueue, self, name)
        return queue


# Django creates a backend for each thread, and under ASGI for each request, but they must share their connections.
@lru_cache(QUEUES_MAX)
def _queue(is_async: bool, options: Options, name: str) -> Any:
    return (AsyncQueue if is_async else Queue)(
        queue_name(options.prefix + name),
        options.servers,
        token=options.token,
        ssl_context=options.ssl_context,
        timeout=options.timeout,
        hooks=options.hooks,
    )

"""The `OPTIONS` of a backend, and the queues that they describe."""
import ssl
from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from functools import lru_cache
from typing import Any, TypeVar
from .. import AsyncQueue, Hook, Queue
from .._names import queue_name
from .._time import Duration
AnyQueue = TypeVar('AnyQueue', Queue, AsyncQueue)
PREFIX_MAX = 64
ATTEMPTS_MAX = 1000
INTERRUPTIONS_MIN = 5
QUEUES_MAX = 256

@dataclass(frozen=True)
class Options:
    servers: str | tuple[str, ...] | None = None
    token: str | None = None
    ssl_context: ssl.SSLContext | None = None
    timeout: Duration = 10.0
    hooks: tuple[Hook, ...] = field(default=(), hash=False)
    prefix: str = ''
    attempts: int = 1

    @classmethod
    def parse(cls, options: Mapping[str, Any]) -> 'Options':
        ...

    def _check(self) -> None:
        ...

    @property
    def interruptions(self) -> int:
        ...

    def queue(self, kind: type[AnyQueue], name: str) -> AnyQueue:
        ...

@lru_cache(QUEUES_MAX)
def _queue(is_async: bool, options: Options, name: str) -> Any:
    ...

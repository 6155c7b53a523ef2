"""Code of the application that runs around each enqueue and each handler."""
from contextlib import AbstractAsyncContextManager, AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from typing import Any
from ._job import BaseJob
from ._options import NewJob

@dataclass
class Enqueue:
    """One call that enqueues jobs. Before the request, a hook can change `headers`, and each job and its options."""
    queue: str
    jobs: list[NewJob]
    headers: dict[str, str] = field(default_factory=dict)
    'Further HTTP headers. The jobs store `traceparent`.'
    ids: list[str] = field(default_factory=list)
    'After the request, the IDs of the jobs.'

class Hook:
    """Override either method with a `contextlib.contextmanager`. The first hook of a queue is the outermost."""

    def enqueue(self, request: Enqueue) -> AbstractContextManager[object]:
        ...

    def handle(self, job: BaseJob[Any]) -> AbstractContextManager[object] | AbstractAsyncContextManager[object]:
        ...

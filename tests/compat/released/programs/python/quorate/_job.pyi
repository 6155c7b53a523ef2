"""A job as its handler receives it."""
import math
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Generic
from . import _blobs
from ._attempt import Attempt, limited
from ._blobs import Blob, File
from ._client import Client
from ._errors import Cancelled, CancelReason
from ._io import iterate, run
from ._lease import Lease
from ._status import BatchResult, batch_results
from ._time import Duration
from ._time import seconds as to_seconds
if TYPE_CHECKING:
    from typing_extensions import TypeVar
    Payload = TypeVar('Payload', default=Any)
else:
    from typing import TypeVar
    Payload = TypeVar('Payload')

@dataclass(eq=False)
class BaseJob(Generic[Payload]):
    """What `Job` and `AsyncJob` have in common."""
    payload: Payload
    id: str = ''
    attempt: int = 1
    'The number of this attempt, from 1.'
    fencing_token: int = 0
    'A number that is higher than in every earlier attempt of the job.'
    labels: dict[str, str] = field(default_factory=dict)
    checkpoint: Any = None
    'The last value of `save_checkpoint`, also from an earlier attempt. None if there is none.'
    queue: str = ''
    inputs: list[Blob] = field(default_factory=list)
    'The files that the producer has passed.'
    outputs: list[Blob] = field(default_factory=list)
    'The files that are recorded with the result. `attach` adds one.'
    joins: str | None = None
    'For the join job of a batch, the ID of that batch.'
    traceparent: str | None = None
    'The W3C trace context of the producer.'

    def __post_init__(self) -> None:
        ...

    def check(self) -> None:
        ...

    def progress(self, done: float, total: float=0, *, unit: str='', message: str='') -> None:
        ...

    @property
    def _client(self) -> Client:
        ...

    async def _save_checkpoint(self, data: object) -> None:
        ...

    async def _attach(self, source: File | bytes, name: str | None) -> Blob:
        ...

    def _results(self, result_type: Any) -> AsyncIterator[BatchResult]:
        ...

class Job(BaseJob[Payload]):
    """One attempt of a job. `Job[Order]` converts the payload to this type. A test can create one with `Job(payload)`."""

    def sleep(self, seconds: Duration) -> None:
        ...

    def save_checkpoint(self, data: object) -> None:
        ...

    def results(self, result_type: Any=Any) -> Iterator[BatchResult]:
        ...

    def read(self, blob: Blob | str) -> bytes:
        ...

    def download(self, blob: Blob | str, to: File) -> Path:
        ...

    def attach(self, source: File | bytes, name: str | None=None) -> Blob:
        ...

class AsyncJob(BaseJob[Payload]):
    """A `Job` for an async handler. When the handler must stop, its task is cancelled."""

    async def sleep(self, seconds: Duration) -> None:
        ...

    async def save_checkpoint(self, data: object) -> None:
        ...

    def results(self, result_type: Any=Any) -> AsyncIterator[BatchResult]:
        ...

    async def read(self, blob: Blob | str) -> bytes:
        ...

    async def download(self, blob: Blob | str, to: File) -> Path:
        ...

    async def attach(self, source: File | bytes, name: str | None=None) -> Blob:
        ...

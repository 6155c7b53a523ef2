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

    Payload = TypeVar("Payload", default=Any)
else:
    from typing import TypeVar

    Payload = TypeVar("Payload")


@dataclass(eq=False)
class BaseJob(Generic[Payload]):
    """What `Job` and `AsyncJob` have in common."""

    payload: Payload
    id: str = ""
    attempt: int = 1
    """The number of this attempt, from 1."""
    fencing_token: int = 0
    """A number that is higher than in every earlier attempt of the job."""
    labels: dict[str, str] = field(default_factory=dict)
    checkpoint: Any = None
    """The last value of `save_checkpoint`, also from an earlier attempt. None if there is none."""
    queue: str = ""
    inputs: list[Blob] = field(default_factory=list)
    """The files that the producer has passed."""
    outputs: list[Blob] = field(default_factory=list)
    """The files that are recorded with the result. `attach` adds one."""
    joins: str | None = None
    """For the join job of a batch, the ID of that batch."""
    traceparent: str | None = None
    """The W3C trace context of the producer."""

    def __post_init__(self) -> None:
        self._lease: Lease[CancelReason] = Lease(math.inf, "expired", "forked")
        # A job that a test has created has no cluster.
        self._running: tuple[Client, Attempt] | None = None
        self._is_stopping: Callable[[], bool] = lambda: False

    def check(self) -> None:
        """Raises `Cancelled` if the handler must stop. This sends no request."""
        if reason := self._lease.reason():
            raise Cancelled(reason)

    def progress(self, done: float, total: float = 0, *, unit: str = "", message: str = "") -> None:
        """Reports progress. This returns at once, and the worker sends the latest report every second."""
        if not (0 <= done < math.inf and 0 <= total < math.inf):
            raise ValueError("done and total must be finite and not negative")
        report = {"done": float(done), "total": float(total), "unit": limited(unit), "message": limited(message)}
        if self._running:
            self._running[1].progress = report

    @property
    def _client(self) -> Client:
        if not self._running:
            raise RuntimeError("this job has no cluster; run its worker in the test, with the fixture for pytest")
        return self._running[0]

    async def _save_checkpoint(self, data: object) -> None:
        if self._running:
            await self._running[1].save_checkpoint(self._client, data)
        self.checkpoint = data

    async def _attach(self, source: File | bytes, name: str | None) -> Blob:
        self.outputs.append(blob := await _blobs.upload_output(self._client, self.id, self.fencing_token, source, name))
        return blob

    def _results(self, result_type: Any) -> AsyncIterator[BatchResult]:
        client = self._client
        if not self.joins:
            raise RuntimeError(f"job {self.id} is not the join of a batch; pass its queue to enqueue_batch as join")
        return batch_results(client, self.joins, result_type)


class Job(BaseJob[Payload]):
    """One attempt of a job. `Job[Order]` converts the payload to this type. A test can create one with `Job(payload)`."""

    def sleep(self, seconds: Duration) -> None:
        """Sleeps, but raises `Cancelled` as soon as the handler must stop."""
        self._lease.wait(to_seconds(seconds, "time"))
        self.check()

    def save_checkpoint(self, data: object) -> None:
        """Stores a JSON value for the next attempt. During an outage, this retries until it raises `Cancelled`."""
        run(self._save_checkpoint(data))

    def results(self, result_type: Any = Any) -> Iterator[BatchResult]:
        """In a join job, yields the jobs of the batch in their order."""
        return iterate(self._results(result_type))

    def read(self, blob: Blob | str) -> bytes:
        """Returns the content of a file of the blob store."""
        return run(_blobs.read(self._client, blob))

    def download(self, blob: Blob | str, to: File) -> Path:
        """Copies a file of the blob store to a path or into a directory, and returns its path."""
        return run(_blobs.download(self._client, blob, to))

    def attach(self, source: File | bytes, name: str | None = None) -> Blob:
        """Uploads a file as an output of this attempt. The name consists of lowercase letters, digits and `._-/`."""
        return run(self._attach(source, name))


class AsyncJob(BaseJob[Payload]):
    """A `Job` for an async handler. When the handler must stop, its task is cancelled."""

    async def sleep(self, seconds: Duration) -> None:
        await self._lease.wait_on_loop(to_seconds(seconds, "time"))
        self.check()

    async def save_checkpoint(self, data: object) -> None:
        await self._save_checkpoint(data)

    def results(self, result_type: Any = Any) -> AsyncIterator[BatchResult]:
        return self._results(result_type)

    async def read(self, blob: Blob | str) -> bytes:
        return await _blobs.read(self._client, blob)

    async def download(self, blob: Blob | str, to: File) -> Path:
        return await _blobs.download(self._client, blob, to)

    async def attach(self, source: File | bytes, name: str | None = None) -> Blob:
        return await self._attach(source, name)

"""`Queue` for asyncio."""
from __future__ import annotations
from collections.abc import AsyncIterator, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal
from . import _batches, _blobs, _jobs, _settings
from ._base_queue import BaseQueue
from ._blobs import Blob, File
from ._io import ON_LOOP
from ._options import JobOptions, Schedule, new_job
from ._settings import QueueSettings
from ._status import BatchResult, BatchStatus, JobStatus, QueueStatus, State, batch_results
from ._time import Duration
if TYPE_CHECKING:
    from typing_extensions import Unpack

class AsyncQueue(BaseQueue):
    """Has the arguments and methods of `Queue`, which describes them. Event loops can share it, and none must close it.

    Each call can be cancelled. The request of a cancelled call may still be executed.
    """
    _io = ON_LOOP

    async def enqueue(self, payload: object, **options: Unpack[JobOptions]) -> str:
        ...

    async def enqueue_many(self, payloads: Iterable[object], **options: Unpack[JobOptions]) -> list[str]:
        ...

    async def enqueue_batch(self, payloads: Iterable[object], *, join: BaseQueue | str | None=None, join_payload: object=None, on_dead: Literal['hold', 'join', 'cancel']='hold', key: str | None=None, **options: Unpack[JobOptions]) -> str:
        ...

    async def status(self, job_id: str) -> JobStatus:
        ...

    async def wait(self, job_id: str, timeout: Duration | None=None, *, result_type: Any=Any) -> Any:
        ...

    async def cancel(self, job_id: str) -> None:
        ...

    async def batch_status(self, batch_id: str) -> BatchStatus:
        ...

    def results(self, batch_id: str, result_type: Any=Any) -> AsyncIterator[BatchResult]:
        ...

    def jobs(self, state: State | None=None, *, label: str | None=None) -> AsyncIterator[JobStatus]:
        ...

    async def retry(self, job_id: str) -> None:
        ...

    async def skip(self, job_id: str) -> None:
        ...

    async def redrive(self, *, error_contains: str | None=None, label: str | None=None, older_than: Duration=0, limit: int | None=None, rate: int | None=None, to: str | None=None) -> int:
        ...

    async def info(self) -> QueueStatus:
        ...

    async def configure(self, **settings: Unpack[QueueSettings]) -> None:
        ...

    async def pause(self) -> None:
        ...

    async def resume(self) -> None:
        ...

    async def purge(self) -> int:
        ...

    async def set_schedule(self, schedule: Schedule) -> None:
        ...

    async def delete_schedule(self, name: str | None=None) -> None:
        ...

    async def upload(self, source: File | bytes, name: str | None=None) -> Blob:
        ...

    async def outputs(self, job_id: str) -> list[Blob]:
        ...

    async def read(self, blob: Blob | str) -> bytes:
        ...

    async def download(self, blob: Blob | str, to: File) -> Path:
        ...

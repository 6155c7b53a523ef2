"""`Queue` for asyncio."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

from . import _batches, _blobs, _causes, _filter, _jobs, _settings
from ._base_queue import BaseQueue
from ._blobs import Blob, File
from ._causes import Causes
from ._filter import JobFilter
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
        return (await _jobs.enqueue(self._client, self._hooks, self.name, [new_job(payload, options)], False))[0]

    async def enqueue_many(self, payloads: Iterable[object], **options: Unpack[JobOptions]) -> list[str]:
        return await _jobs.enqueue(self._client, self._hooks, self.name, _jobs.new_jobs(payloads, options), True)

    async def enqueue_batch(
        self,
        payloads: Iterable[object],
        *,
        join: BaseQueue | str | None = None,
        join_payload: object = None,
        on_dead: Literal["hold", "join", "cancel"] = "hold",
        key: str | None = None,
        **options: Unpack[JobOptions],
    ) -> str:
        return await _batches.enqueue(
            self._client,
            self._hooks,
            self.name,
            _jobs.new_jobs(payloads, options),
            self._join(join, join_payload),
            on_dead,
            key,
        )

    async def status(self, job_id: str) -> JobStatus:
        return await _jobs.status(self._client, job_id)

    async def wait(self, job_id: str, timeout: Duration | None = None, *, result_type: Any = Any) -> Any:
        return await _jobs.wait(self._client, job_id, timeout, result_type)

    async def cancel(self, job_id: str) -> None:
        await _jobs.control(self._client, job_id, "cancel")

    async def batch_status(self, batch_id: str) -> BatchStatus:
        return await _batches.status(self._client, batch_id)

    def results(self, batch_id: str, result_type: Any = Any) -> AsyncIterator[BatchResult]:
        return batch_results(self._client, batch_id, result_type)

    def jobs(self, state: State | None = None, **filters: Unpack[JobFilter]) -> AsyncIterator[JobStatus]:
        return _filter.jobs(self._client, self.name, state, _filter.members(filters))

    async def causes(self) -> Causes:
        return await _causes.causes(self._client, self.name)

    async def retry(self, job_id: str) -> None:
        await _jobs.control(self._client, job_id, "retry")

    async def skip(self, job_id: str) -> None:
        await _jobs.control(self._client, job_id, "skip")

    async def redrive(
        self,
        state: State | None = None,
        *,
        older_than: Duration = 0,
        limit: int | None = None,
        rate: int | None = None,
        to: str | None = None,
        to_origin: bool = False,
        **filters: Unpack[JobFilter],
    ) -> int:
        return await _filter.redrive(
            self._client,
            self.name,
            state,
            filters,
            older_than=older_than,
            limit=limit,
            rate=rate,
            to=to,
            to_origin=to_origin,
        )

    async def cancel_jobs(self, state: State | None = None, **filters: Unpack[JobFilter]) -> int:
        return await _filter.cancel(self._client, self.name, state, filters)

    async def info(self) -> QueueStatus:
        return await _settings.info(self._client, self.name)

    async def configure(self, **settings: Unpack[QueueSettings]) -> None:
        await _settings.configure(self._client, self.name, settings)

    async def pause(self) -> None:
        await _settings.control(self._client, self.name, "pause")

    async def resume(self) -> None:
        await _settings.control(self._client, self.name, "resume")

    async def purge(self) -> int:
        return await _settings.purge(self._client, self.name)

    async def set_schedule(self, schedule: Schedule) -> None:
        await _settings.set_schedule(self._client, self.name, schedule)

    async def delete_schedule(self, name: str | None = None) -> None:
        await _settings.delete_schedule(self._client, name or self.name)

    async def upload(self, source: File | bytes, name: str | None = None) -> Blob:
        return await _blobs.upload(self._client, source, name)

    async def outputs(self, job_id: str) -> list[Blob]:
        return await _jobs.outputs(self._client, job_id)

    async def read(self, blob: Blob | str) -> bytes:
        return await _blobs.read(self._client, blob)

    async def download(self, blob: Blob | str, to: File) -> Path:
        return await _blobs.download(self._client, blob, to)

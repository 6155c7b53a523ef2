"""Enqueues jobs, waits for their results, and controls their queue."""
from __future__ import annotations
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal
from . import _batches, _blobs, _jobs, _settings
from ._base_queue import BaseQueue
from ._blobs import Blob, File
from ._io import iterate, run
from ._options import JobOptions, Schedule, new_job
from ._settings import QueueSettings
from ._status import BatchResult, BatchStatus, JobStatus, QueueStatus, State, batch_results
from ._time import Duration
if TYPE_CHECKING:
    from typing_extensions import Unpack

class Queue(BaseQueue):
    """A named queue, which is created at its first use. Threads can share this object.

    `servers` is a list of addresses, or one text with commas. The default is QUORATE_SERVERS, or localhost:7072.
    `timeout` limits each request with its retries. Each duration is a number of seconds or a `timedelta`.
    """

    def enqueue(self, payload: object, **options: Unpack[JobOptions]) -> str:
        ...

    def enqueue_many(self, payloads: Iterable[object], **options: Unpack[JobOptions]) -> list[str]:
        ...

    def enqueue_batch(self, payloads: Iterable[object], *, join: BaseQueue | str | None=None, join_payload: object=None, on_dead: Literal['hold', 'join', 'cancel']='hold', key: str | None=None, **options: Unpack[JobOptions]) -> str:
        ...

    def status(self, job_id: str) -> JobStatus:
        ...

    def wait(self, job_id: str, timeout: Duration | None=None, *, result_type: Any=Any) -> Any:
        ...

    def cancel(self, job_id: str) -> None:
        ...

    def batch_status(self, batch_id: str) -> BatchStatus:
        ...

    def results(self, batch_id: str, result_type: Any=Any) -> Iterator[BatchResult]:
        ...

    def jobs(self, state: State | None=None, *, label: str | None=None) -> Iterator[JobStatus]:
        ...

    def retry(self, job_id: str) -> None:
        ...

    def skip(self, job_id: str) -> None:
        ...

    def redrive(self, *, error_contains: str | None=None, label: str | None=None, older_than: Duration=0, limit: int | None=None, rate: int | None=None, to: str | None=None) -> int:
        ...

    def info(self) -> QueueStatus:
        ...

    def configure(self, **settings: Unpack[QueueSettings]) -> None:
        ...

    def pause(self) -> None:
        ...

    def resume(self) -> None:
        ...

    def purge(self) -> int:
        ...

    def set_schedule(self, schedule: Schedule) -> None:
        ...

    def delete_schedule(self, name: str | None=None) -> None:
        ...

    def upload(self, source: File | bytes, name: str | None=None) -> Blob:
        ...

    def outputs(self, job_id: str) -> list[Blob]:
        ...

    def read(self, blob: Blob | str) -> bytes:
        ...

    def download(self, blob: Blob | str, to: File) -> Path:
        ...

"""Enqueues jobs, waits for their results, and controls their queue."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

from . import _batches, _blobs, _causes, _filter, _jobs, _settings
from ._base_queue import BaseQueue
from ._blobs import Blob, File
from ._causes import Causes
from ._filter import JobFilter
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
        """Stores a job and returns its ID. `JobOptions` lists the options.

        The payload is bytes or a JSON value, which can contain dataclasses, Pydantic models, times and UUIDs.
        """
        return run(_jobs.enqueue(self._client, self._hooks, self.name, [new_job(payload, options)], False))[0]

    def enqueue_many(self, payloads: Iterable[object], **options: Unpack[JobOptions]) -> list[str]:
        """Stores up to 1,000 jobs, all or none, and returns their IDs. A `NewJob` has options of its own."""
        return run(_jobs.enqueue(self._client, self._hooks, self.name, _jobs.new_jobs(payloads, options), True))

    def enqueue_batch(
        self,
        payloads: Iterable[object],
        *,
        join: BaseQueue | str | None = None,
        join_payload: object = None,
        on_dead: Literal["hold", "join", "cancel"] = "hold",
        key: str | None = None,
        **options: Unpack[JobOptions],
    ) -> str:
        """Stores up to 1,000,000 jobs as a batch, and returns its ID.

        When all of them are final, one job with `join_payload` runs in the queue `join`, and can read their results.
        A dead job holds the batch, counts as final, or cancels the batch, by `on_dead`. A second call with the same
        `key` returns the first batch, and adds the jobs that it lacks.
        """
        return run(
            _batches.enqueue(
                self._client,
                self._hooks,
                self.name,
                _jobs.new_jobs(payloads, options),
                self._join(join, join_payload),
                on_dead,
                key,
            )
        )

    def status(self, job_id: str) -> JobStatus:
        """Returns the present state of a job."""
        return run(_jobs.status(self._client, job_id))

    def wait(self, job_id: str, timeout: Duration | None = None, *, result_type: Any = Any) -> Any:
        """Waits until a job is completed, and returns its result as `result_type`. For a batch, this is its join job.

        Raises `JobFailed` if the job is dead or cancelled, and `TimeoutError` after `timeout`.
        """
        return run(_jobs.wait(self._client, job_id, timeout, result_type))

    def cancel(self, job_id: str) -> None:
        """Cancels a job, or a batch with its jobs. A handler that runs one of them is cancelled."""
        run(_jobs.control(self._client, job_id, "cancel"))

    def batch_status(self, batch_id: str) -> BatchStatus:
        """Returns the present state of a batch."""
        return run(_batches.status(self._client, batch_id))

    def results(self, batch_id: str, result_type: Any = Any) -> Iterator[BatchResult]:
        """Yields the jobs of a batch in their order, with the results of those that are completed."""
        return iterate(batch_results(self._client, batch_id, result_type))

    def jobs(self, state: State | None = None, **filters: Unpack[JobFilter]) -> Iterator[JobStatus]:
        """Yields all stored jobs that match, oldest first. `JobFilter` lists the filters."""
        return iterate(_filter.jobs(self._client, self.name, state, _filter.members(filters)))

    def causes(self) -> Causes:
        """Groups the dead jobs, the retrying jobs and the dead letters of this queue by their errors."""
        return run(_causes.causes(self._client, self.name))

    def retry(self, job_id: str) -> None:
        """Makes a dead or delayed job ready now, and counts its failures from 0."""
        run(_jobs.control(self._client, job_id, "retry"))

    def skip(self, job_id: str) -> None:
        """Lets a batch continue without this dead job."""
        run(_jobs.control(self._client, job_id, "skip"))

    def redrive(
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
        """Retries the jobs that match, `rate` in each second, or moves them `to` a queue. Returns their number.

        Without a `state`, it selects dead jobs. With `cause`, `payload_contains`, `origin` or `to_origin`, it also
        selects retrying jobs and dead letters. `to_origin` returns each dead letter to the queue from which it came,
        and so does `origin` without `to`.
        """
        return run(
            _filter.redrive(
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
        )

    def cancel_jobs(self, state: State | None = None, **filters: Unpack[JobFilter]) -> int:
        """Cancels the jobs that `jobs` yields for these arguments, unless they are completed. Returns their number."""
        return run(_filter.cancel(self._client, self.name, state, filters))

    def info(self) -> QueueStatus:
        """Returns the counts and the settings of the queue. Raises `NotFound` before its first use."""
        return run(_settings.info(self._client, self.name))

    def configure(self, **settings: Unpack[QueueSettings]) -> None:
        """Changes these settings of the queue, and keeps the others. `QueueSettings` lists them."""
        run(_settings.configure(self._client, self.name, settings))

    def pause(self) -> None:
        """Starts no job until `resume`. Running jobs continue."""
        run(_settings.control(self._client, self.name, "pause"))

    def resume(self) -> None:
        """Ends a pause."""
        run(_settings.control(self._client, self.name, "resume"))

    def purge(self) -> int:
        """Cancels all jobs that wait, and returns their number."""
        return run(_settings.purge(self._client, self.name))

    def set_schedule(self, schedule: Schedule) -> None:
        """Creates or replaces a schedule that fills this queue. A pause of the schedule stays."""
        run(_settings.set_schedule(self._client, self.name, schedule))

    def delete_schedule(self, name: str | None = None) -> None:
        """Deletes a schedule, by default the one with the name of this queue. Its jobs stay."""
        run(_settings.delete_schedule(self._client, name or self.name))

    def upload(self, source: File | bytes, name: str | None = None) -> Blob:
        """Stores a file for the `inputs` of jobs. Without a `name`, it is deleted some time after its last job."""
        return run(_blobs.upload(self._client, source, name))

    def outputs(self, job_id: str) -> list[Blob]:
        """Returns the files of a completed job."""
        return run(_jobs.outputs(self._client, job_id))

    def read(self, blob: Blob | str) -> bytes:
        """Returns the content of a file of the blob store."""
        return run(_blobs.read(self._client, blob))

    def download(self, blob: Blob | str, to: File) -> Path:
        """Copies a file of the blob store to a path or into a directory, and returns its path."""
        return run(_blobs.download(self._client, blob, to))

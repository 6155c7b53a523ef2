"""What a producer learns about jobs, batches and queues."""

import logging
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal

from . import _blobs
from ._blobs import Blob, blobs_of
from ._client import Client, segment
from ._errors import QuorateError, Rejected
from ._json import to_json, unpack
from ._time import parse_instant
from ._typed import Mismatch, Reader, reader

State = Literal["blocked", "delayed", "ready", "leased", "completed", "dead", "cancelled"]


@dataclass(frozen=True)
class Progress:
    """The last report of `Job.progress`. `total` is 0 if it is not known."""

    done: float
    total: float
    unit: str
    message: str


@dataclass(frozen=True)
class JobStatus:
    """A job as its producer sees it."""

    id: str
    state: State
    result: Any
    """The result of a completed job, and otherwise None."""
    error: str
    """The error of the last attempt that reported one, or why the job is dead or a dead letter. It can be empty."""
    attempts: int
    """The number of attempts that have begun."""
    progress: Progress | None
    waiting: list[str]
    """The reasons why the job does not run yet."""

    # These are no fields, so that they affect neither comparisons nor `asdict`.
    @property
    def details(self) -> Mapping[str, Any]:
        """The job as the API returns it, with all times. Its `attempts` can lack some, or all."""
        details: Mapping[str, Any] = self.__dict__.get("details", {})
        return details

    @property
    def payload(self) -> Any:
        """Raises `Rejected` with the code `data_lost` if the payload is lost, or the error of the blob store."""
        if "payload" in self.lost_values:
            raise Rejected(_lost("payload", self.id), "data_lost")
        if "stored_payload" not in self.__dict__:
            return unpack("payload", self.details)
        if isinstance(stored := self.__dict__["stored_payload"], Exception):
            raise stored
        return stored

    @property
    def lost_values(self) -> list[str]:
        """Those of `payload`, `result` and `log_tail` that are damaged, and of which the cluster has no copy."""
        return list(self.details.get("lost_values", []))

    @property
    def labels(self) -> dict[str, str]:
        return dict(self.details.get("labels", {}))

    @property
    def origin(self) -> str | None:
        """The queue from which the job has moved here, for example as a dead letter."""
        origin = self.details.get("origin")
        return str(origin["queue"]) if origin else None

    @property
    def removed_at(self) -> datetime | None:
        """The time at which the cluster deletes a final job."""
        text = self.details.get("removed_at")
        return parse_instant(text) if text else None


def _error(job: Mapping[str, Any]) -> str:
    """`last_error` outlasts the attempts."""
    recorded = (attempt["error"] for attempt in reversed(job["attempts"]))
    errors = *recorded, job.get("last_error"), job["dead_reason"], (job.get("origin") or {}).get("error")
    return next(filter(None, errors), "")


def _lost(value: str, job_id: str) -> str:
    return f"the {value} of job {job_id} is lost, because the cluster has no intact copy; enqueue the job again"


async def job_status(client: Client, job: Mapping[str, Any]) -> JobStatus:
    attempts, progress = job["attempts"], job["progress"]
    status = JobStatus(
        id=job["id"],
        state=job["state"],
        result=await _blobs.value(client, "result", job, blobs_of(job["outputs"])),
        error=_error(job),
        attempts=job.get("attempt_count") or (attempts[-1]["number"] if attempts else 0),
        progress=progress and Progress(progress["done"], progress["total"], progress["unit"], progress["message"]),
        waiting=[rule["detail"] for rule in job["waiting"]],
    )
    status.__dict__["details"] = job
    if "result" in status.lost_values:
        # Only lists contain such a job, and an exception would hide the jobs after it.
        logging.getLogger("quorate").warning("%s", _lost("result", status.id))
    return status


async def with_payload(client: Client, job: Mapping[str, Any]) -> JobStatus:
    """Also loads a payload from the blob store. A failure affects only the reader of `JobStatus.payload`."""
    status = await job_status(client, job)
    if inputs := blobs_of(job.get("inputs", ())):
        try:
            status.__dict__["stored_payload"] = await _blobs.value(client, "payload", job, inputs, is_urgent=True)
        except (QuorateError, ValueError, RecursionError) as error:
            status.__dict__["stored_payload"] = error
    return status


@dataclass(frozen=True)
class BatchStatus:
    """A batch as its producer sees it."""

    id: str
    state: Literal["open", "running", "held", "joining", "completed", "dead", "cancelled"]
    counts: dict[State, int]
    """The number of its jobs in each state."""
    join_job_id: str | None
    """None until the join job is enqueued."""


@dataclass(frozen=True)
class BatchResult:
    """One job of a batch."""

    index: int
    job_id: str
    state: State
    result: Any
    """The result of a completed job, and otherwise None."""
    outputs: list[Blob] = field(default_factory=list)


@dataclass(frozen=True)
class QueueStatus:
    """A queue as its operator sees it."""

    paused: bool
    counts: dict[State, int]
    """The number of its jobs in each state."""
    waiting: list[str]
    """The reasons why no job starts."""
    settings: dict[str, Any]
    """The settings as the API names them, with durations in milliseconds."""
    dead_removed_at: datetime | None = None
    """The time at which the cluster deletes the next dead job."""
    is_dead_letter_queue: bool = False
    moved_to: str | None = None
    """The cluster to which `quorate queue move` has moved the queue. Jobs that are enqueued here do not run."""


async def batch_results(client: Client, batch_id: str, result_type: Any) -> AsyncIterator[BatchResult]:
    read = reader(result_type)
    async for job in client.items(f"batches/{segment(batch_id)}/results"):
        outputs = await _blobs.expand(client, blobs_of(job["outputs"]))
        result = await _blobs.value(client, "result", job, outputs)
        if job["state"] == "completed":
            result = typed_result(read, job["job_id"], result)
        yield BatchResult(job["index"], job["job_id"], job["state"], result, outputs)


def typed_result(read: Reader, job_id: str, result: object) -> Any:
    try:
        return read(result, lambda: to_json(result).decode())
    except Mismatch as mismatch:
        raise ValueError(f"the result of job {job_id} has the wrong type: {mismatch}") from None

"""What a producer learns about jobs, batches and queues."""
import logging
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Literal
from . import _blobs
from ._blobs import Blob, blobs_of
from ._client import Client, segment
from ._errors import QuorateError, Rejected
from ._json import to_json, unpack
from ._typed import Mismatch, Reader, reader
State = Literal['blocked', 'delayed', 'ready', 'leased', 'completed', 'dead', 'cancelled']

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
    'The result of a completed job, and otherwise None.'
    error: str
    'The error of the last attempt that reported one, or the reason why the job is dead. Empty if there is none.'
    attempts: int
    'The number of attempts that have begun.'
    progress: Progress | None
    waiting: list[str]
    'The reasons why the job does not run yet.'

    @property
    def details(self) -> Mapping[str, Any]:
        ...

    @property
    def payload(self) -> Any:
        ...

    @property
    def lost_values(self) -> list[str]:
        ...

    @property
    def labels(self) -> dict[str, str]:
        ...

def _lost(value: str, job_id: str) -> str:
    ...

async def job_status(client: Client, job: Mapping[str, Any]) -> JobStatus:
    ...

async def with_payload(client: Client, job: Mapping[str, Any]) -> JobStatus:
    ...

@dataclass(frozen=True)
class BatchStatus:
    """A batch as its producer sees it."""
    id: str
    state: Literal['open', 'running', 'held', 'joining', 'completed', 'dead', 'cancelled']
    counts: dict[State, int]
    'The number of its jobs in each state.'
    join_job_id: str | None
    'None until the join job is enqueued.'

@dataclass(frozen=True)
class BatchResult:
    """One job of a batch."""
    index: int
    job_id: str
    state: State
    result: Any
    'The result of a completed job, and otherwise None.'
    outputs: list[Blob] = field(default_factory=list)

@dataclass(frozen=True)
class QueueStatus:
    """A queue as its operator sees it."""
    paused: bool
    counts: dict[State, int]
    'The number of its jobs in each state.'
    waiting: list[str]
    'The reasons why no job starts.'
    settings: dict[str, Any]
    'The settings as the API names them, with durations in milliseconds.'

async def batch_results(client: Client, batch_id: str, result_type: Any) -> AsyncIterator[BatchResult]:
    ...

def typed_result(read: Reader, job_id: str, result: object) -> Any:
    ...

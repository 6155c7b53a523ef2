"""The requests of a producer about jobs."""
import math
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from typing import Any
from . import _blobs
from ._blobs import Blob, blobs_of
from ._client import Client, cutoff_for, new_key, segment
from ._errors import JobFailed, Unavailable
from ._hooks import Enqueue, Hook
from ._large import encode_job
from ._options import JobOptions, NewJob, document, new_job
from ._status import JobStatus, job_status, typed_result, with_payload
from ._time import Duration, end_of, now, seconds
from ._typed import reader
WAIT_MAX = 5.0

def new_jobs(payloads: Iterable[object], options: JobOptions) -> list[NewJob]:
    ...

def hooked(hooks: Sequence[Hook], request: Enqueue) -> AbstractContextManager[None]:
    ...

@contextmanager
def _entered(hooks: Sequence[Hook], request: Enqueue) -> Iterator[None]:
    ...

async def enqueue(client: Client, hooks: Sequence[Hook], queue: str, jobs: list[NewJob], is_list: bool) -> list[str]:
    ...

async def send(client: Client, request: Enqueue, body: object) -> list[str]:
    ...

async def status(client: Client, job_id: str) -> JobStatus:
    ...

async def outputs(client: Client, job_id: str) -> list[Blob]:
    ...

async def jobs(client: Client, queue: str, state: str | None, label: str | None) -> AsyncIterator[JobStatus]:
    ...

async def control(client: Client, job_id: str, action: str) -> None:
    ...

async def _poll(client: Client, path: str, subject: str, end: float, cutoff: float) -> Any:
    ...

async def wait(client: Client, job_id: str, timeout: Duration | None, result_type: Any) -> Any:
    ...

async def _wait_for_batch(client: Client, batch_id: str, after: str, end: float, cutoff: float) -> str | None:
    ...

"""The requests of a producer about jobs."""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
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

# The length of one long poll, after which a server that hangs is noticed.
WAIT_MAX = 5.0


def new_jobs(payloads: Iterable[object], options: JobOptions) -> list[NewJob]:
    if isinstance(payloads, (str, bytes, bytearray, Mapping)):
        raise TypeError(f"payloads is a {type(payloads).__name__}; pass a list, or call enqueue for one payload")
    if options.get("dedupe_key") is not None:
        raise TypeError("one dedupe_key would keep only the first job; pass NewJob(payload, dedupe_key=...) for each")
    return [new_job(payload, options) for payload in payloads]


def hooked(hooks: Sequence[Hook], request: Enqueue) -> AbstractContextManager[None]:
    """Enters the hooks. They see an error, but cannot hide it, because the caller would have no IDs."""
    return _entered(hooks, request) if hooks else nullcontext()


@contextmanager
def _entered(hooks: Sequence[Hook], request: Enqueue) -> Iterator[None]:
    failure = None
    with ExitStack() as stack:
        for hook in hooks:
            if not isinstance(context := hook.enqueue(request), AbstractContextManager):
                raise TypeError(f"{type(hook).__name__}.enqueue is no blocking context manager; add @contextmanager")
            stack.enter_context(context)
        try:
            yield
            return
        except BaseException as error:
            failure = error
            raise
    raise failure or RuntimeError("a hook has hidden the error of another hook")


async def enqueue(client: Client, hooks: Sequence[Hook], queue: str, jobs: list[NewJob], is_list: bool) -> list[str]:
    if not jobs:
        return []
    request = Enqueue(queue, jobs)
    with hooked(hooks, request):
        encoded = [await encode_job(client, document(job)) for job in jobs]
        body = b'{"jobs":[%s]}' % b",".join(encoded) if is_list else encoded[0]
        request.ids = await send(client, request, body)
    return request.ids


async def send(client: Client, request: Enqueue, body: object) -> list[str]:
    path = f"queues/{segment(request.queue)}/jobs"
    response = await client.call("POST", path, body, key=new_key(), headers=request.headers)
    return [job["id"] for job in response.body["jobs"]]


async def status(client: Client, job_id: str) -> JobStatus:
    return await with_payload(client, await client.get(f"jobs/{segment(job_id)}"))


async def outputs(client: Client, job_id: str) -> list[Blob]:
    return await _blobs.expand(client, blobs_of((await client.get(f"jobs/{segment(job_id)}"))["outputs"]))


async def control(client: Client, job_id: str, action: str) -> None:
    """Cancels, retries or skips a job, or cancels a batch."""
    kind = "batches" if action == "cancel" and job_id.startswith("b") else "jobs"
    await client.change("POST", f"{kind}/{segment(job_id)}/{action}")


async def _poll(client: Client, path: str, subject: str, end: float, cutoff: float) -> Any:
    """Returns a job or batch when it is final, or after one long poll that ends at `end` at the latest."""
    wait = max(0, min(end - now(), WAIT_MAX))
    try:
        return (await client.call("GET", f"{path}?wait_ms={math.ceil(wait * 1000)}", wait=wait, cutoff=cutoff)).body
    except Unavailable as error:
        if now() < end:
            raise
        raise TimeoutError(f"the state of {subject}: {error}") from error


async def wait(client: Client, job_id: str, timeout: Duration | None, result_type: Any) -> Any:
    if not isinstance(job_id, str):
        raise TypeError(f"the ID is a {type(job_id).__name__}; wait for one job at a time, or for a batch")
    read, end = reader(result_type), end_of(timeout)
    after, cutoff = f"after {seconds(timeout or 0, 'timeout'):g} s", cutoff_for(end)
    if job_id.startswith("b"):
        if not (join := await _wait_for_batch(client, job_id, after, end, cutoff)):
            return None
        job_id, cutoff = join, cutoff_for(end)
    while True:
        found = await _poll(client, f"jobs/{segment(job_id)}", f"job {job_id} is unknown {after}", end, cutoff)
        job = await job_status(client, found)
        if job.state == "completed":
            return typed_result(read, job.id, job.result)
        summary = f"job {job.id} is {job.state}"
        if job.state in ("dead", "cancelled"):
            raise JobFailed(f"{summary}: {job.error}" if job.error else summary, job.state)
        if now() >= end:
            raise TimeoutError("; ".join([f"{summary} {after}", *job.waiting]))


async def _wait_for_batch(client: Client, batch_id: str, after: str, end: float, cutoff: float) -> str | None:
    """Returns the ID of the join job once that has ended, or None for a completed batch without one."""
    while True:
        batch = await _poll(client, f"batches/{segment(batch_id)}", f"batch {batch_id} is unknown {after}", end, cutoff)
        state, counts = batch["state"], batch["counts"]
        summary, running = f"batch {batch_id} is {state}", ("blocked", "delayed", "ready", "leased")
        if state in ("completed", "dead"):
            return str(batch["join_job_id"]) if batch["join_job_id"] else None
        if state == "cancelled":
            raise JobFailed(summary, state)
        if state == "held" and not any(counts[name] for name in running):
            raise JobFailed(f"{summary} by dead jobs; find them with results(), and retry or skip them", state)
        if now() >= end:
            raise TimeoutError(f"{summary} {after}; {counts['completed']} of {sum(counts.values())} jobs are completed")

"""The requests of a producer about batches."""

from collections.abc import Iterator, Sequence
from contextlib import suppress

from ._client import Client, new_key, segment
from ._errors import QuorateError
from ._hooks import Enqueue, Hook
from ._io import BLOCKING, run
from ._jobs import hooked, send
from ._json import to_json
from ._large import encode_job
from ._options import NewJob, document
from ._status import BatchStatus

JOBS_MAX = 1_000_000
# The limits of one request. The server counts each job with more than its JSON.
REQUEST_JOBS_MAX = 1000
REQUEST_BYTES_MAX = 512 * 1024
# The time for which a failed call waits for the cancellation of its batch.
CANCEL_SECONDS = 1.0


async def enqueue(
    client: Client,
    hooks: Sequence[Hook],
    queue: str,
    jobs: list[NewJob],
    join: tuple[str, NewJob] | None,
    on_dead: str,
    key: str | None,
) -> str:
    """Creates, fills and seals a batch. With the same key, a second call adds only the jobs that are missing."""
    if len(jobs) > JOBS_MAX:
        raise ValueError(f"{len(jobs)} jobs are too many for a batch; use at most {JOBS_MAX}")
    request = Enqueue(queue, jobs)
    with hooked(hooks, request):
        # A job that is not JSON is found before any job runs.
        encoded = [await encode_job(client, document(job) | {"index": index}) for index, job in enumerate(jobs)]
        batch_id = await _create(client, hooks, request, join, {"queue": queue, "on_dead": on_dead, "key": key})
        try:
            for body in _bodies(encoded, batch_id):
                request.ids += await send(client, request, body)
            await client.change("POST", f"batches/{batch_id}/seal", {"expected": len(jobs)})
        except BaseException:
            if key is None:
                await client.io.join(lambda: _abandon(client, batch_id), CANCEL_SECONDS)
            raise
    return batch_id


async def _create(
    client: Client, hooks: Sequence[Hook], request: Enqueue, join: tuple[str, NewJob] | None, body: dict[str, object]
) -> str:
    if join:
        request = Enqueue(join[0], [join[1]])
    with hooked(hooks if join else (), request):
        job = await encode_job(client, document(join[1]) | {"queue": join[0]}) if join else b"null"
        data = b'{"join":%s,%s' % (job, to_json(body)[1:])
        return str((await client.call("POST", "batches", data, key=new_key(), headers=request.headers)).body["id"])


def _bodies(jobs: list[bytes], batch_id: str) -> Iterator[bytes]:
    opening, part, size = b'{"batch":"%s",' % batch_id.encode(), list[bytes](), 0
    for job in jobs:
        if part and (len(part) == REQUEST_JOBS_MAX or size + len(job) > REQUEST_BYTES_MAX):
            yield b'{"jobs":[%s]}' % b",".join(part)
            part, size = [], 0
        part.append(opening + job[1:])
        size += len(job)
    if part:
        yield b'{"jobs":[%s]}' % b",".join(part)


def _abandon(client: Client, batch_id: str) -> None:
    """Cancels a batch that no caller can complete, because only this call has its ID."""
    with suppress(QuorateError):
        run(client.using(BLOCKING).change("POST", f"batches/{batch_id}/cancel"))


async def status(client: Client, batch_id: str) -> BatchStatus:
    batch = await client.get(f"batches/{segment(batch_id)}")
    return BatchStatus(batch["id"], batch["state"], batch["counts"], batch["join_job_id"])

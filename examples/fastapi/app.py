"""A web application whose processes also run its jobs, and elect one of them for a singleton task."""

import asyncio
import logging
import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

from fastapi import FastAPI, Request
from fastapi.responses import JSONResponse
from pydantic import BaseModel, Field

import quorate

# The seconds for which the workers wait for their running jobs during a shutdown.
GRACE = 2

logging.basicConfig(level=logging.INFO, format="%(levelname)s: %(message)s")
log = logging.getLogger("app")

reports = quorate.AsyncQueue("reports")
cleanups = quorate.AsyncQueue("cleanups")
ranges = quorate.AsyncQueue("ranges")
totals = quorate.AsyncQueue("totals")
monitor = quorate.AsyncElection("monitor")


class Report(BaseModel):
    title: str
    pages: int = Field(ge=1, le=1000)


@reports.worker(slots=8, grace=GRACE)
async def render(job: quorate.AsyncJob[Report]) -> str:
    """A background job on the event loop of the application."""
    for page in range(job.payload.pages):
        job.progress(page, job.payload.pages, unit="pages")
        await asyncio.sleep(0.1)
    return f"{job.payload.title}: {job.payload.pages} pages"


@cleanups.worker(schedule="*/5 * * * * *", grace=GRACE)
async def clean_up(job: quorate.AsyncJob) -> None:
    """The cluster enqueues one job every five seconds, however many processes declare this schedule."""
    log.info("cleaning up in job %s", job.id)


@ranges.worker(slots=4, grace=GRACE)
def count_primes(job: quorate.Job[tuple[int, int]]) -> int:
    """One job of the fan-out. A plain function runs in a thread."""
    return sum(n > 1 and all(n % d for d in range(2, math.isqrt(n) + 1)) for n in range(*job.payload))


@totals.worker(grace=GRACE)
async def add_counts(job: quorate.AsyncJob) -> int:
    """The join, which the cluster enqueues when all jobs of the fan-out are completed."""
    return sum([part.result async for part in job.results(int)])


async def watch_backlog(guard: quorate.AsyncGuard) -> None:
    """The singleton task."""
    while guard.valid:
        try:
            log.info("reports that wait: %d", (await reports.info()).counts["ready"])
        except quorate.QuorateError as error:
            log.warning("the backlog is unknown: %s", error)
        await guard.sleep(10)


async def lead() -> None:
    """Runs the singleton task whenever this process leads."""
    while True:
        try:
            async with await monitor.campaign(ttl=5) as guard:
                log.info("leading with token %d", guard.fencing_token)
                await watch_backlog(guard)
        except Exception:
            log.exception("the singleton task has failed")
            await asyncio.sleep(5)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with render, clean_up, count_primes, add_counts:
        leading = asyncio.create_task(lead())
        try:
            yield
        finally:
            # This lets their times of grace run together.
            for worker in (render, clean_up, count_primes, add_counts):
                worker.stop()
            leading.cancel()
            with suppress(asyncio.CancelledError):
                await leading


app = FastAPI(lifespan=lifespan)


@app.exception_handler(quorate.QuorateError)
async def explain(request: Request, error: quorate.QuorateError) -> JSONResponse:
    status = 404 if isinstance(error, quorate.NotFound) else 400 if isinstance(error, quorate.Rejected) else 503
    return JSONResponse({"detail": str(error)}, status)


@app.post("/reports", status_code=202)
async def start_report(report: Report) -> dict[str, str]:
    return {"id": await reports.enqueue(report)}


@app.get("/reports/{job_id}")
async def get_report(job_id: str) -> dict[str, Any]:
    job = await reports.status(job_id)
    return {"state": job.state, "progress": job.progress, "result": job.result}


@app.post("/primes", status_code=202)
async def start_count() -> dict[str, str]:
    """Counts the primes below 100,000 in 1,000 jobs."""
    parts = [(start, start + 100) for start in range(0, 100_000, 100)]
    return {"id": await ranges.enqueue_batch(parts, join=totals)}


@app.get("/primes/{batch_id}")
async def get_count(batch_id: str) -> dict[str, Any]:
    batch = await ranges.batch_status(batch_id)
    result = (await totals.status(batch.join_job_id)).result if batch.join_job_id else None
    return {"state": batch.state, "completed": batch.counts["completed"], "result": result}

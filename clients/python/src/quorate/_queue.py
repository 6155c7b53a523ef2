"""Enqueues jobs and waits for their results."""

import math
import ssl
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import Any, Literal, TypeVar

from ._client import Client, cutoff_for, new_key, segment
from ._errors import JobFailed, Unavailable
from ._json import pack, unpack
from ._lease import now
from ._worker import Job, Options, Resources, Worker

Result = TypeVar("Result")

# The length of one long poll, after which a server that hangs is noticed.
WAIT_MAX = 5.0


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
    state: Literal["blocked", "delayed", "ready", "leased", "completed", "dead", "cancelled"]
    result: Any
    """The result of a completed job, and otherwise None."""
    error: str
    """The error of the last attempt that reported one, or the reason why the job is dead. Empty if there is none."""
    attempts: int
    """The number of attempts that have begun."""
    progress: Progress | None
    waiting: list[str]
    """The reasons why the job does not run yet."""


def _status(job: Mapping[str, Any]) -> JobStatus:
    attempts, progress = job["attempts"], job["progress"]
    errors = (attempt["error"] for attempt in reversed(attempts) if attempt["error"])
    return JobStatus(
        id=job["id"],
        state=job["state"],
        result=unpack("result", job),
        error=next(errors, job["dead_reason"]),
        attempts=attempts[-1]["number"] if attempts else 0,
        progress=progress and Progress(progress["done"], progress["total"], progress["unit"], progress["message"]),
        waiting=[rule["detail"] for rule in job["waiting"]],
    )


class Queue:
    """A named queue, which is created at its first use. Threads can share this object.

    `servers` is a list of addresses, or one text with commas. The default is QUORATE_SERVERS, or localhost:7072.
    `timeout` limits each request with its retries, in seconds.
    """

    def __init__(
        self,
        name: str,
        servers: str | Sequence[str] | None = None,
        *,
        token: str | None = None,
        ssl_context: ssl.SSLContext | None = None,
        timeout: float = 10.0,
    ) -> None:
        self.name = name
        self._client = Client(servers, 7072, token, ssl_context, timeout)

    def enqueue(
        self,
        payload: object,
        *,
        dedupe_key: str | None = None,
        priority: int | None = None,
        delay: float | None = None,
        max_attempts: int | None = None,
        timeout: float | None = None,
        depends_on: Sequence[str] | None = None,
        labels: Mapping[str, str] | None = None,
        concurrency_key: str | None = None,
        fairness_key: str | None = None,
        requires: Resources | None = None,
    ) -> str:
        """Stores a job and returns its ID. The payload is a JSON value or bytes, and `delay` is in seconds.

        If a stored job has the same `dedupe_key`, this returns its ID instead. An attempt that takes `timeout` seconds
        fails with the error "timeout". The default is the setting of the queue, and 0 means no limit.
        """
        options = {
            "dedupe_key": dedupe_key,
            "priority": priority,
            "not_before": (datetime.now(timezone.utc) + timedelta(seconds=delay)).isoformat() if delay else None,
            "max_attempts": max_attempts,
            "timeout_ms": None if timeout is None else math.ceil(timeout * 1000),
            "depends_on": depends_on,
            "labels": labels and dict(labels),
            "concurrency_key": concurrency_key,
            "fairness_key": fairness_key,
            "requires": requires and dict(requires),
        }
        job = pack("payload", payload) | {name: value for name, value in options.items() if value is not None}
        return self._add(job)[0]

    def enqueue_many(self, payloads: Iterable[object]) -> list[str]:
        """Stores up to 1,000 jobs, all or none, and returns their IDs."""
        if isinstance(payloads, (str, bytes, bytearray, Mapping)):
            raise TypeError(f"payloads is a {type(payloads).__name__}; pass a list, or call enqueue for one payload")
        jobs = [pack("payload", payload) for payload in payloads]
        return self._add({"jobs": jobs}) if jobs else []

    def _add(self, body: object) -> list[str]:
        response = self._client.call("POST", f"queues/{segment(self.name)}/jobs", body, key=new_key())
        return [job["id"] for job in response.body["jobs"]]

    def status(self, job_id: str) -> JobStatus:
        """Returns the present state of a job."""
        return _status(self._client.call("GET", f"jobs/{segment(job_id)}").body)

    def wait(self, job_id: str, timeout: float | None = None) -> Any:
        """Waits until a job is completed, and returns its result.

        Raises `JobFailed` if the job is dead or cancelled, and `TimeoutError` after `timeout` seconds.
        """
        end = now() + (math.inf if timeout is None else timeout)
        cutoff = cutoff_for(end)
        while True:
            wait = max(0, min(end - now(), WAIT_MAX))
            path = f"jobs/{segment(job_id)}?wait_ms={math.ceil(wait * 1000)}"
            try:
                job = _status(self._client.call("GET", path, wait=wait, cutoff=cutoff).body)
            except Unavailable as error:
                if now() < end:
                    raise
                raise TimeoutError(f"the state of job {job_id} is unknown after {timeout} s: {error}") from error
            if job.state == "completed":
                return job.result
            summary = f"job {job.id} is {job.state}"
            if job.state in ("dead", "cancelled"):
                raise JobFailed(f"{summary}: {job.error}" if job.error else summary, job.state)
            if now() >= end:
                raise TimeoutError("; ".join([f"{summary} after {timeout} s", *job.waiting]))

    def cancel(self, job_id: str) -> None:
        """Cancels a job. If it is running, `Job.check` raises `Cancelled` in its handler."""
        self._client.call("POST", f"jobs/{segment(job_id)}/cancel", {}, key=new_key())

    def worker(
        self,
        *,
        slots: int = 1,
        lease: float | None = None,
        grace: float = 5.0,
        name: str | None = None,
        provides: Resources | None = None,
    ) -> Callable[[Callable[[Job], Result]], Worker[Result]]:
        """Returns a decorator that turns a function into a `Worker` of this queue.

        `slots` is the number of jobs that run at the same time, each in a thread. `lease` is the time in seconds after
        which another worker gets the job of one that has died, by default the setting of the queue. `grace` is the
        time in seconds for which running jobs can continue during a shutdown.
        """
        if not 1 <= slots <= 1000:
            raise ValueError("slots is out of range; use 1 to 1000")
        options = Options(self._client, self.name, slots, lease, grace, name, provides)
        return lambda handler: Worker(handler, options)

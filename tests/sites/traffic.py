"""Clients that record what a cluster has acknowledged, and compare it with what a cluster has later."""

import hashlib
import http.client
import json
import threading
import time
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from typing import Any

from support import Server, send, until

# Each client begins a round at most this often, in seconds.
INTERVAL = 0.02
PRODUCERS, JOBS_PER_REQUEST = 2, 10
LEASE_MS = 1000


class Stopped(Exception):
    """The clients were stopped before a request had succeeded."""


def payload(key: str) -> str:
    """Returns 1 KiB that begin with a key of 32 characters, and follow from it."""
    return key + hashlib.shake_128(key.encode()).hexdigest(496)


class Traffic:
    """Clients of `host`. They fill one queue, and obtain fencing tokens from another one or from elections."""

    def __init__(self, stack: ExitStack, pattern: str, host: Server) -> None:
        self.host, self.queue, self.stopped = host, f"/v1/queues/q{uuid.uuid4().hex}", threading.Event()
        self.tokens: list[int] = []
        # The payload of each acknowledged job, and the time of the acknowledgement.
        self.jobs: dict[str, tuple[str, float]] = {}
        self.has_jobs = pattern == "work-queue"
        clients = [self.work, *[self.produce] * PRODUCERS] if self.has_jobs else [self.campaign]
        pool = stack.enter_context(ThreadPoolExecutor(len(clients)))
        stack.callback(self.stopped.set)
        self.clients = [pool.submit(self.repeat, client) for client in clients]

    def repeat(self, client: Callable[[], None]) -> None:
        due = 0.0
        with suppress(Stopped):
            while not self.stopped.wait(due - time.monotonic()):
                due = time.monotonic() + INTERVAL
                client()

    def call(self, request: str, body: object = None, accepted: int = 200) -> Any:
        """Repeats a request while the host is unavailable."""
        key = {"Idempotency-Key": uuid.uuid4().hex}
        while True:
            with suppress(OSError, http.client.HTTPException):
                status, text = send(self.host.address, request, body, key)
                if status < 300 or status == accepted:
                    return json.loads(text or "null")
                assert status in (503, 504), f"{request}: {status} {text.decode()}"
            if self.stopped.wait(INTERVAL):
                raise Stopped

    def produce(self) -> None:
        payloads = [payload(uuid.uuid4().hex) for _ in range(JOBS_PER_REQUEST)]
        jobs = self.call(f"POST {self.queue}/jobs", {"jobs": [{"payload": it} for it in payloads]})["jobs"]
        self.jobs |= {job["id"]: (it, time.monotonic()) for job, it in zip(jobs, payloads, strict=True)}

    def work(self) -> None:
        self.call("POST /v1/queues/work/jobs", {"payload": 1})
        for lease in self.call("POST /v1/queues/work/leases", {"worker": "w", "lease_ms": LEASE_MS})["leases"]:
            self.tokens.append(lease["fencing_token"])
            # The lease can expire on a busy host.
            self.call(f"POST /v1/leases/{lease['lease_id']}/complete", {}, accepted=409)

    def campaign(self) -> None:
        candidate = self.call(f"PUT /v1/elections/e{uuid.uuid4().hex}/candidates/a", {"ttl_ms": LEASE_MS})
        if token := candidate.get("fencing_token"):
            self.tokens.append(token)

    def advance(self, seconds: float = 0) -> None:
        """Waits for this time, and then for another token and further jobs."""
        time.sleep(seconds)
        tokens, jobs = len(self.tokens), len(self.jobs)

        def has_advanced() -> bool:
            for client in self.clients:
                assert not client.done(), client.result()
            return len(self.tokens) > tokens and (len(self.jobs) > jobs or not self.has_jobs)

        until("the clients advance", has_advanced)

    def stop(self) -> None:
        self.stopped.set()
        for client in self.clients:
            client.result()
        assert self.tokens == sorted(set(self.tokens)), "the tokens do not increase"

    def lost_at(self, host: Server) -> list[str]:
        """Leases all jobs, which must be an intact prefix of the enqueued ones. Returns the missing ones."""
        found: dict[str, str] = {}
        request = {"worker": "reader", "lease_ms": 600_000, "max": 500}
        while self.has_jobs and (response := host.api(f"POST {self.queue}/leases", request))["leases"]:
            leases = response["leases"]
            found |= {it["job_id"]: it["payload"] for it in leases}
            host.api("POST /v1/leases/settle", {"complete": [{"lease_id": it["lease_id"]} for it in leases]})
        for job, text in found.items():
            assert text == (self.jobs[job][0] if job in self.jobs else payload(text[:32])), f"{job} is damaged"
        # The IDs of one queue have the order of the log.
        lost = sorted(self.jobs.keys() - found.keys())
        assert not lost or lost[0] > max(found), f"{lost[0]} is missing, but a later job exists"
        return lost

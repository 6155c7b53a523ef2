"""Runs the clients of the release during an upgrade, and checks that no job is lost or completed twice."""

import sys
from collections import Counter, defaultdict
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from baseline import Build
from cluster import Cluster
from support import HERE, TIMEOUT, spawn, until

# The events that each client must add after each step.
EVENTS_PER_STEP = 3


class Load:
    """A producer, a worker and a candidate in each language, and the checks of what they report."""

    def __init__(self, stack: ExitStack, directory: Path, old: Build, queue: Cluster, election: Cluster | None) -> None:
        self.queue = queue
        self.file = directory / "events"
        self.log = directory / "load.log"
        self.results: dict[str, str] = {}
        # A job whose lease has not reached its worker waits for the end of that lease.
        queue.running[0].api("PUT /v1/queues/load", {"lease_ms": 5000, "max_attempts": 20})
        package = {"PYTHONPATH": str(old.python / "src")}
        self.has_rust = old.rust is not None
        programs = [[sys.executable, str(HERE / "load.py")], *([[str(old.rust / "load")]] if old.rust else [])]
        self.processes = [
            (role, spawn(stack, [*program, role, cluster.servers], self.log, package, self.file))
            for program in programs
            for role, cluster in (("produce", queue), ("work", queue), ("lead", election))
            if cluster
        ]

    def events(self, kind: str | None = None) -> list[list[str]]:
        """Returns the language, the kind and the values of each event, in their order."""
        events = [line.split() for line in self.file.read_text().split("\n")[:-1]]
        return [event for event in events if kind in (None, event[1])]

    def counts(self) -> Counter[tuple[str, str]]:
        for role, process in self.processes:
            assert process.poll() is None, f"a client that should {role} has exited:\n{self.log.read_text()}"
        return Counter((language, kind) for language, kind, *_ in self.events())

    def wait_for_progress(self) -> None:
        before = self.counts()

        def all_continue() -> bool:
            added = self.counts() - before
            return len(added) == len(self.processes) and min(added.values()) >= EVENTS_PER_STEP

        until("each client makes progress", all_continue)
        self.audit()

    def audit(self) -> dict[str, Any]:
        """Returns all jobs, and checks that no result has changed since the last call."""
        jobs = {job["id"]: job for job in self.queue.running[0].list_all("/v1/queues/load/jobs")}
        results = {job_id: job["result"] for job_id, job in jobs.items() if job["state"] == "completed"}
        assert self.results.items() <= results.items(), f"changed results: {self.results.items() - results.items()}"
        self.results = results
        return jobs

    def stop(self, *roles: str) -> None:
        for role, process in self.processes:
            if role in roles:
                process.communicate(timeout=TIMEOUT)
                assert process.returncode == 0, self.log.read_text()

    def finish(self) -> str:
        self.stop("produce", "lead")
        until("all jobs are completed", lambda: len(self.audit()) == len(self.results))
        self.stop("work")
        jobs = self.audit()
        self.check_jobs(jobs)
        tokens = [int(token) for _, _, token in self.events("led")]
        assert tokens == sorted(set(tokens)), f"the tokens of the leaders do not increase: {tokens}"
        return f"{len(jobs)} jobs" + (f", {len(tokens)} leaderships" if tokens else "")

    def check_jobs(self, jobs: dict[str, Any]) -> None:
        acknowledged = {(job_id, payload) for _, _, job_id, payload in self.events("enqueued")}
        stored = {(job_id, job["payload"]) for job_id, job in jobs.items()}
        assert acknowledged == stored, f"lost: {acknowledged - stored}, added: {stored - acknowledged}"
        runs = defaultdict(list)
        for _, _, job_id, result in self.events("ran"):
            runs[job_id].append(result)
        for job_id, job in jobs.items():
            # If the cluster forgets a completion, the job runs more often than it has attempts.
            assert job["result"] in runs[job_id] and len(runs[job_id]) <= len(job["attempts"]), (job, runs[job_id])
            assert [attempt["outcome"] for attempt in job["attempts"]].count("completed") == 1, job
        if self.has_rust:
            by_rust = {result for language, _, _, result in self.events("ran") if language == "rust"}
            [[_, _, count]] = self.events("completed")
            assert int(count) <= len(by_rust & set(self.results.values())), "an acknowledged completion is missing"
        attempts = sorted((it["started_at"], it["fencing_token"]) for job in jobs.values() for it in job["attempts"])
        tokens = [token for _, token in attempts]
        assert tokens == sorted(set(tokens)), f"the tokens of the attempts do not increase: {attempts}"

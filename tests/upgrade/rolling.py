"""Upgrades a cluster of each pattern under the load of the released clients, rolls it back, and activates a level."""

import json
import sys
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from releases import Build
from support import HERE, TIMEOUT, Server, free_address, run, send, spawn, until

# With this variable, a build with the feature `next-level` knows one more level. Other builds ignore it.
NEXT_LEVEL = {"TEST_NEXT_LEVEL": "1"}
# The events that each client must add after each step.
EVENTS_PER_STEP = 3
# A request that needs this level. A release without it could not read the request from the log.
EDITION_2_LEVEL = 3
PUT_EDITION_2 = "PUT /v1/pipelines/new", {"edition": 2, "stages": [{"name": "a"}]}


class Cluster:
    """Three nodes of one pattern, with Raft or with their log in the database at the URL `store`."""

    def __init__(
        self, stack: ExitStack, pattern: str, directory: Path, quorate: Path, *options: object, store: str | None = None
    ) -> None:
        peers = ",".join(f"{node}={free_address(stack)}" for node in (1, 2, 3))
        self.nodes = []
        for number in 1, 2, 3:
            engine = ("--store", store) if store else ("--node-id", number, "--peers", peers)
            self.nodes.append(Server(stack, pattern, directory / f"{pattern}-{number}", *engine, *options))
        self.servers = ",".join(node.url for node in self.nodes)
        for node in self.nodes:
            node.launch(quorate)
        self.wait_until_ready()
        until("all members report their levels", lambda: all(it["levels"] for it in self.describe()["members"]))
        # A new cluster activates its highest level just after it becomes ready.
        self.first_level = self.highest_level()
        until("the first level is active", lambda: self.level() == self.first_level)

    def describe(self) -> Any:
        return self.nodes[0].api("GET /v1/cluster")

    def wait_until_ready(self) -> None:
        until("all nodes are ready", lambda: all(node.is_ready() for node in self.nodes))
        until("all members are ready", lambda: all(it["state"] == "ready" for it in self.describe()["members"]))

    def replace(self, index: int, quorate: Path, env: Mapping[str, str] = NEXT_LEVEL) -> None:
        node = self.nodes[index]
        # A backup makes the node take a snapshot, so that the other version reads one as well as the log.
        assert send(node.address, "POST /v1/cluster/snapshot")[0] == 200
        node.stop()
        node.launch(quorate, env)
        self.wait_until_ready()

    def check_refuses(self, old: Path, present: Path, env: Mapping[str, str] = NEXT_LEVEL) -> None:
        """Checks that the released binary cannot take part after an activation."""
        node = self.nodes[2]
        # The node takes a snapshot, and has then applied the activation.
        assert send(node.address, "POST /v1/cluster/snapshot")[0] == 200
        node.stop()
        logged = len(node.log.read_text())
        node.launch(old)
        assert node.process.wait(TIMEOUT) != 0
        log = node.log.read_text()[logged:]
        assert any("ERROR" in line and "newer" in line for line in log.splitlines()), log
        node.launch(present, env)
        self.wait_until_ready()

    def value_files(self) -> list[Path]:
        return [file for node in self.nodes for file in node.data.rglob("values-*")]

    def level(self) -> int:
        return int(self.describe()["level"])

    def highest_level(self) -> int:
        return max(int(member["levels"]["max"]) for member in self.describe()["members"])


class Load:
    """A producer, a worker and a candidate in each language, and the checks of what they report."""

    def __init__(self, stack: ExitStack, directory: Path, old: Build, queue: Cluster, election: Cluster | None) -> None:
        self.queue, self.file, self.log = queue.nodes[0], directory / "events", directory / "load.log"
        self.results: dict[str, str] = {}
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
        jobs = {job["id"]: job for job in self.queue.list_all("/v1/queues/load/jobs")}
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


def check_early_activation_is_refused(cluster: Cluster, present: Path) -> None:
    if (level := cluster.highest_level()) > cluster.level():
        status, text = send(cluster.nodes[0].address, "POST /v1/cluster/upgrade", {"level": level})
        assert status == 409, (status, text)
    run(present, "cluster", "upgrade", "--servers", cluster.servers)
    assert cluster.level() == cluster.first_level


def check_edition_2(queue: Cluster, is_present: bool) -> None:
    """Checks that the level of the release decides whether edition 2 is accepted, whatever version the nodes run."""
    status, text = send(queue.nodes[0].address, *PUT_EDITION_2)
    if queue.first_level >= EDITION_2_LEVEL:
        assert status < 300, (status, text)
    else:
        assert status >= 400 and (not is_present or b"quorate cluster upgrade" in text), (status, text)


def activate(cluster: Cluster, old: Path, present: Path) -> int:
    """Activates the highest level, and checks that the released binary can then no longer take part."""
    level = cluster.highest_level()
    activated = json.loads(run(present, "cluster", "upgrade", "--servers", cluster.servers, "-o", "json"))
    assert activated["level"] == level, activated
    until("the level is active", lambda: all(node.api("GET /v1/cluster")["level"] == level for node in cluster.nodes))
    if level > cluster.first_level:
        cluster.check_refuses(old, present)
    return level


def roll(
    clusters: list[Cluster], load: Load, old: Build, present: Path, after_step: Callable[[], None] = lambda: None
) -> None:
    """Upgrades, rolls back, upgrades and activates the clusters, of which the first is the work queue."""
    queue, node = clusters[0], clusters[0].nodes[0]
    assert queue.first_level == old.release.queue_level
    node.enqueue("held", payload=1)
    lease = node.lease("held")
    load.wait_for_progress()

    for step, quorate in ("upgrade", present), ("rollback", old.quorate), ("second upgrade", present):
        # The program of `--old` can have the feature `next-level` too.
        env = NEXT_LEVEL if quorate == present else {}
        for index in range(3):
            for cluster in clusters:
                cluster.replace(index, quorate, env)
                if index == 1:
                    check_early_activation_is_refused(cluster, present)
            after_step()
            load.wait_for_progress()
        assert all(cluster.level() == cluster.first_level for cluster in clusters)
        assert bool(queue.value_files()) == (queue.first_level > 1)
        check_edition_2(queue, quorate == present)
        print(f"ok: {step}", flush=True)

    levels = [activate(cluster, old.quorate, present) for cluster in clusters]
    node.api(*PUT_EDITION_2)
    for index in range(3):
        load.wait_for_progress()
        for cluster in clusters:
            cluster.replace(index, present)
        after_step()
    load.wait_for_progress()
    print(f"ok: activation of the levels {levels}; {load.finish()}", flush=True)

    node.api(f"POST /v1/leases/{lease['lease_id']}/complete", {"result": 1})
    assert node.api("GET /v1/pipelines/new")["edition"] == 2
    if old.rust:
        run(old.rust / "quickstart", queue.servers)
    run(old.quorate, "cluster", "status", "--servers", queue.servers)
    print(f"ok: a lease of {old.release.version} has lasted, and its clients still work", flush=True)


def test(stack: ExitStack, directory: Path, old: Build, present: Path) -> None:
    queue, election = (Cluster(stack, it, directory, old.quorate) for it in ("work-queue", "leader-election"))
    assert election.first_level == 1
    leader = election.nodes[0].api("PUT /v1/elections/held/candidates/a", {"ttl_ms": 3_600_000, "wait_ms": 10_000})
    roll([queue, election], Load(stack, directory, old, queue, election), old, present)
    token = {"fencing_token": leader["fencing_token"]}
    assert election.nodes[0].api("POST /v1/elections/held/check", token)["current"]
    print(f"ok: a leadership of {old.release.version} has lasted", flush=True)

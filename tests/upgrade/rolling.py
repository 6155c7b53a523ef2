"""Upgrades clusters of the release under the load of its clients, rolls them back, and activates a further level."""

import json
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from baseline import BACKUPS, LEVEL, Build
from cluster import Cluster, restore
from postgres import Application
from stores import Postgres
from support import Server, run, send
from workload import Load

# With this variable, a build with the feature `next-level` knows one more level. Other builds ignore it.
NEXT_LEVEL = {"TEST_NEXT_LEVEL": "1"}


class Upgrade:
    """A work queue of the release at one level, with its load and a lease that must last."""

    def __init__(
        self, stack: ExitStack, directory: Path, old: Build, present: Path, level: int, has_postgres: bool
    ) -> None:
        self.old = old
        self.present = present
        database = Postgres(stack) if has_postgres else None
        self.queue = Cluster(stack, "work-queue", directory, store=database.url if database else None)
        if level < LEVEL:
            restore(BACKUPS[level], old.quorate, present, *self.queue.restore_target)
        self.queue.start(old.quorate, level)
        # Elections have only one level, so they take part only at the newest one of the queue.
        has_elections = level == LEVEL
        self.election = None
        if has_elections and not has_postgres:
            self.election = Cluster(stack, "leader-election", directory).start(old.quorate)
        self.clusters = [self.queue, *filter(None, [self.election])]
        candidates = (old.quorate, present) if has_elections else ()
        self.application = Application(database, directory, *candidates) if database else None

        self.queue.running[0].enqueue("lasting", payload="waiting")
        self.queue.running[0].enqueue("leased", payload=1)
        self.lease = self.queue.running[0].lease("leased")
        self.lasting_jobs = self.read_lasting_jobs()
        self.load = Load(stack, directory, old, self.queue, self.election)
        self.check_serves()
        assert self.queue.levels() == {level}

    def read_lasting_jobs(self) -> list[tuple[str, Any, Any]]:
        """Returns jobs that no worker takes. A restored cluster has those of the corpus, whose payloads level 1 keeps in memory."""
        jobs = self.queue.running[0].list_all("/v1/queues/lasting/jobs")
        return [(job["id"], job.get("payload"), job.get("payload_base64")) for job in jobs]

    def check_serves(self) -> None:
        """Checks that the clients continue, and that each node serves, whichever version leads."""
        self.load.wait_for_progress()
        for node in self.queue.running:
            check_job_passes(node)
        if self.application:
            self.application.step()

    def replace_all(
        self, quorate: Path, env: Mapping[str, str] = {}, when_mixed: Callable[[Cluster], None] | None = None
    ) -> None:
        """Replaces the running nodes of each cluster. The first node of the present version activates its lowest level."""
        steps = list(zip(*(cluster.leader_last() for cluster in self.clusters), strict=True))
        for nodes in steps:
            for cluster, node in zip(self.clusters, nodes, strict=True):
                cluster.replace(node, quorate, env)
                if when_mixed and nodes is steps[0]:
                    when_mixed(cluster)
            self.check_serves()
            assert min(self.queue.levels()) >= LEVEL

    def check_activation_is_refused(self, cluster: Cluster) -> None:
        active = max(cluster.levels())
        if (highest := cluster.highest_level()) > active:
            status, text = send(cluster.running[0].address, "POST /v1/cluster/upgrade", {"level": highest})
            assert status == 409, (status, text)
        run(self.present, "cluster", "upgrade", "--servers", cluster.servers)
        assert max(cluster.levels()) == active

    def roll_forward(self) -> None:
        self.replace_all(self.present, NEXT_LEVEL, self.check_activation_is_refused)
        assert self.queue.levels() == {LEVEL}

    def activate(self, cluster: Cluster) -> None:
        """Activates the highest level, and checks that the release can then no longer take part."""
        [before] = cluster.levels()
        level = cluster.highest_level()
        activated = json.loads(run(self.present, "cluster", "upgrade", "--servers", cluster.servers, "-o", "json"))
        assert activated["level"] == level, activated
        cluster.wait_for_level(level)
        if level > before:
            cluster.check_refuses(self.old.quorate, self.present, NEXT_LEVEL)
        else:
            print("skipped: the refusal of the release, because this build has no further level", flush=True)

    def finish(self) -> None:
        summary = self.load.finish()
        assert self.read_lasting_jobs() == self.lasting_jobs
        self.queue.running[0].api(f"POST /v1/leases/{self.lease['lease_id']}/complete", {"result": 1})
        if self.application:
            self.application.check(self.queue)
        print(f"ok: {summary}", flush=True)


def check_job_passes(node: Server) -> None:
    job = node.enqueue("direct", payload=node.address)
    assert node.settle("direct", "complete", result=1)["payload"] == node.address
    assert node.api(f"GET /v1/jobs/{job}")["state"] == "completed"


def roll_back(upgrade: Upgrade) -> None:
    """The release takes over again after the present version has run on each node."""
    upgrade.roll_forward()
    upgrade.replace_all(upgrade.old.quorate)
    assert upgrade.queue.levels() == {LEVEL}
    upgrade.finish()


def with_node_down(upgrade: Upgrade) -> None:
    """Two nodes upgrade without the third. It returns with the release and its old data, and then upgrades too."""
    absent = [cluster.leader_last()[0] for cluster in upgrade.clusters]
    for cluster, node in zip(upgrade.clusters, absent, strict=True):
        cluster.kill(node)
    upgrade.replace_all(upgrade.present)
    for cluster, node in zip(upgrade.clusters, absent, strict=True):
        cluster.launch(node, upgrade.old.quorate)
        cluster.wait_until_ready()
    upgrade.check_serves()
    for cluster, node in zip(upgrade.clusters, absent, strict=True):
        cluster.replace(node, upgrade.present)
    upgrade.check_serves()
    assert upgrade.queue.levels() == {LEVEL}
    upgrade.finish()


def to_next_level(upgrade: Upgrade) -> None:
    """After an upgrade, a rollback and another upgrade, the activation ends the release, but not its clients and leaders."""
    candidacy = {"ttl_ms": 3_600_000, "wait_ms": 10_000}
    election = upgrade.election
    leader = election.running[0].api("PUT /v1/elections/held/candidates/a", candidacy) if election else None

    upgrade.roll_forward()
    upgrade.replace_all(upgrade.old.quorate)
    upgrade.roll_forward()
    for cluster in upgrade.clusters:
        upgrade.activate(cluster)
    upgrade.check_serves()
    upgrade.finish()

    if upgrade.old.rust:
        run(upgrade.old.rust / "quickstart", upgrade.queue.servers)
    run(upgrade.old.quorate, "cluster", "status", "--servers", upgrade.queue.servers)
    if election and leader:
        token = {"fencing_token": leader["fencing_token"]}
        assert election.running[0].api("POST /v1/elections/held/check", token)["current"]


def scenario(
    steps: Callable[[Upgrade], None], level: int, has_postgres: bool
) -> Callable[[ExitStack, Path, Build, Path], None]:
    return lambda stack, directory, old, present: steps(Upgrade(stack, directory, old, present, level, has_postgres))


SCENARIOS = {
    f"{engine}-{level}{suffix}": scenario(steps, level, engine == "postgres")
    for engine in ("raft", "postgres")
    for level in (*BACKUPS, LEVEL)
    for suffix, steps in (("", to_next_level if level == LEVEL else roll_back), ("-down", with_node_down))
}

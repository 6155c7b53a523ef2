"""Upgrades a backlog at machine level 1, and kills all nodes while its payloads move to their disks."""

from contextlib import ExitStack
from pathlib import Path
from typing import Any

from baseline import BACKUPS, LEVEL, Build
from cluster import Cluster, metric, restore
from support import Server, until

PAYLOAD_BYTES = 16 << 10
JOBS = 4096
JOBS_PER_REQUEST = 32
# A node with this memory accepts the backlog at level 1, and writes several snapshots while it migrates.
MEMORY_BYTES = 384 << 20


def payload(number: int) -> str:
    return f"{number:16}" * (PAYLOAD_BYTES // 16)


def fill(node: Server, count: int = JOBS, key_prefix: str = "") -> None:
    for verb, body in (
        ("complete", {"result": "r" * 1000}),
        ("fail", {"error": "no", "log_tail": "l" * 1000, "retry": False}),
    ):
        node.enqueue("final", payload=verb)
        node.settle("final", verb, **body)
    for first in range(0, count, JOBS_PER_REQUEST):
        jobs = [{"payload": payload(number)} for number in range(first, first + JOBS_PER_REQUEST)]
        node.api("POST /v1/queues/backlog/jobs", {"jobs": jobs}, {"Idempotency-Key": f"{key_prefix}fill-{first}"})


def final_jobs(node: Server) -> list[Any]:
    """Returns the parts of the final jobs that move to the files of values."""
    jobs = [node.api(f"GET /v1/jobs/{job['id']}") for job in node.list_all("/v1/queues/final/jobs")]
    return [(job["payload"], job.get("result"), [it.get("log_tail") for it in job["attempts"]]) for job in jobs]


def migrated_share(node: Server) -> float:
    return metric(node, "quorate_values_bytes") / (JOBS * PAYLOAD_BYTES)


def kill_while_migrating(cluster: Cluster, present: Path, share: float) -> float:
    """Kills all nodes when one has migrated this share of the backlog, and starts them. Returns the last share seen."""

    def progress() -> float | None:
        highest = max(migrated_share(node) for node in cluster.nodes)
        return highest if highest >= share else None

    seen = until("the migration proceeds", progress)
    for node in cluster.nodes:
        node.process.kill()
    for node in cluster.nodes:
        node.process.wait()
        node.launch(present)
    return seen


def drain(node: Server, count: int = JOBS, key_prefix: str = "") -> None:
    """Completes all jobs, and checks their payloads and their order."""
    request: dict[str, object] = {"worker": "test", "max": JOBS_PER_REQUEST, "lease_ms": 3_600_000}
    number = 0
    while True:
        headers = {"Idempotency-Key": f"{key_prefix}drain-{number}"}
        response = node.api("POST /v1/queues/backlog/leases", request, headers)
        if not response["leases"]:
            break
        for lease in response["leases"]:
            assert lease["payload"] == payload(number), f"job {number} has the payload {lease['payload'][:32]}"
            number += 1
        request |= {
            "session": response["session"],
            "complete": [{"lease_id": it["lease_id"]} for it in response["leases"]],
        }
    assert number == count, f"only {number} jobs came back"


def test(stack: ExitStack, directory: Path, old: Build, present: Path) -> None:
    cluster = Cluster(stack, "work-queue", directory, "--memory-bytes", MEMORY_BYTES)
    restore(BACKUPS[1], old.quorate, present, *cluster.restore_target)
    first = cluster.start(old.quorate, level=1).nodes[0]
    fill(first)
    finals = final_jobs(first)
    assert not cluster.value_files()

    # As for a cluster that is older than the release, all nodes stop before the first one runs the present version.
    for node in cluster.nodes:
        node.stop()
    for node in cluster.nodes:
        node.launch(present)
    # The first kill comes before the first snapshot of the new level, and the second one after it.
    shares = [kill_while_migrating(cluster, present, share) for share in (0.01, 0.5)]
    assert shares[0] < 1, f"the migration has ended before the first kill: {shares}"
    cluster.wait_until_ready()
    assert cluster.levels() == {LEVEL}
    until("the migration ends", lambda: all(migrated_share(node) >= 1 for node in cluster.nodes))

    # After the rollback, the payloads can come only from the files.
    cluster.replace_all(old.quorate)
    assert sum(file.stat().st_size for file in cluster.value_files()) >= 3 * JOBS * PAYLOAD_BYTES
    assert final_jobs(first) == finals
    drain(first)
    print(f"ok: the backlog survives kills at {shares[0]:.0%} and {shares[1]:.0%}, and comes back whole", flush=True)

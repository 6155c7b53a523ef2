#!/usr/bin/env python3
"""growth.py QUORATE [NAME…]: measures the processor time and the memory of each kind of work, at a usual size and at ten times that.

It fails if either grows by more than twice the factor of the work.
"""

import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, TypeVar

from node import MIB, Leaf, Node, Usage
from support import send, until

T = TypeVar("T")

FACTOR = 10
GROWTH_MAX = 2 * FACTOR
# Smaller amounts are mostly the noise of the clock and of the allocator, so a growth is counted from these.
FLOOR = Usage(0.1, 4 * MIB)
PAGE = 1_000
HOUR_MS = 3_600_000


def pages(items: Sequence[T], size: int = PAGE) -> Iterator[Sequence[T]]:
    return (items[first : first + size] for first in range(0, len(items), size))


def enqueue(node: Node, queue: str, jobs: Sequence[object]) -> list[str]:
    added = (node.api(f"POST /v1/queues/{queue}/jobs", {"jobs": page}) for page in pages(jobs))
    return [job["id"] for response in added for job in response["jobs"]]


def work(node: Node, queue: str, count: int) -> None:
    """Completes this many jobs."""
    request: dict[str, Any] = {"worker": "w", "max": PAGE, "wait_ms": 60_000}
    while count:
        leased = node.api(f"POST /v1/queues/{queue}/leases", request)
        assert leased["leases"], f"{count} jobs of {queue} are missing"
        request["session"] = leased["session"]
        done = [{"lease_id": lease["lease_id"], "result": 1} for lease in leased["leases"]]
        node.api("POST /v1/leases/settle", {"complete": done})
        count -= len(done)


def observe(node: Node, path: str, count: int) -> None:
    """Reads a whole list, and what an operator looks at."""
    assert len(node.list_all(path)) == count
    assert send(node.ops, "GET /metrics")[0] == 200
    assert node.send("GET /ui")[0] == 200


def queues(node: Node, count: int) -> None:
    for number in range(count):
        node.enqueue(f"q{number}", payload=1)
    observe(node, "/v1/queues", count)
    for number in range(count):
        work(node, f"q{number}", 1)
        node.api(f"DELETE /v1/queues/q{number}")


def workers(node: Node, count: int) -> None:
    enqueue(node, "q", [{"payload": 1, "requires": {"gpu": 1}}] * count)
    request = {"provides": {"gpu": 1}, "lease_ms": HOUR_MS}
    held = {}
    for name in map("w{}".format, range(count)):
        leased = node.api("POST /v1/queues/q/leases", {"worker": name, **request})
        held[name] = leased["leases"][0]["lease_id"]
        node.api(f"POST /v1/workers/{name}/heartbeat", {"session": leased["session"], "leases": [held[name]]})
    observe(node, "/v1/workers", count)
    for lease in held.values():
        node.api(f"POST /v1/leases/{lease}/complete", {})


def schedules(node: Node, count: int) -> None:
    """All of them are due in the same second."""
    due = datetime.now(UTC) + timedelta(seconds=2 + count / 200)
    schedule = {"cron": due.strftime("%S %M %H * * *"), "queue": "q", "job": {"payload": 1}}
    for number in range(count):
        node.api(f"PUT /v1/schedules/s{number}", schedule)
    assert datetime.now(UTC) < due - timedelta(seconds=1), "the host is too busy to set the schedules in time"
    observe(node, "/v1/schedules", count)
    work(node, "q", count)


def dependencies(node: Node, count: int) -> None:
    """All jobs wait for one job, and each waits for 63 of the page before it."""
    root, before = node.enqueue("root", payload=1), list[str]()
    for _ in range(count // 250):
        before = enqueue(node, "q", [{"payload": 1, "depends_on": [root, *before[:63]]}] * 250)
    work(node, "root", 1)
    work(node, "q", count)


def batch(node: Node, count: int) -> None:
    created = node.api("POST /v1/batches", {"queue": "q", "join": {"queue": "join"}})["id"]
    enqueue(node, "q", [{"payload": 1, "batch": created, "index": index} for index in range(count)])
    node.api(f"POST /v1/batches/{created}/seal", {"expected": count})
    work(node, "q", count)
    assert len(node.list_all(f"/v1/batches/{created}/results")) == count
    work(node, "join", 1)


def join(node: Node, count: int) -> None:
    stages = [{"name": "map"}, {"name": "all", "kind": "join", "from": ["map"]}]
    node.api("PUT /v1/pipelines/p", {"stages": stages})
    run = node.api("POST /v1/pipelines/p/runs", {"items": [], "open": True})["id"]
    for page in pages(range(count)):
        items = {"first": page[0], "items": [{"payload": it} for it in page], "close": page[-1] == count - 1}
        node.api(f"POST /v1/pipelines/p/runs/{run}/items", items)
    work(node, "p--map", count)
    job = node.settle("p--all", "release")["job_id"]
    assert len(node.list_all(f"/v1/jobs/{job}/items")) == count
    work(node, "p--all", 1)


def outputs(node: Node, count: int) -> Usage:
    """Measures the worker."""
    script = 'cd "$WORK_OUTPUT_DIR" && seq "$(cat "$WORK_ITEM_FILE")" | split -l 1 -a 4'
    worker = node.work("--", "sh", "-c", script)

    def complete(files: int) -> Usage:
        job = node.finish(node.enqueue("q", payload=files))
        assert job["state"] == "completed", job
        return Usage.of(worker)

    before = complete(1)
    return complete(count) - before


def elections(node: Node, count: int) -> None:
    """Each election has two candidates. The sessions of the leaders are then closed."""
    sessions = []
    for page in pages(range(count), 5_000):
        for candidate in ("a", "b"):
            sessions.append(node.api("POST /v1/sessions", {"ttl_ms": HOUR_MS})["session"])
            for number in page:
                node.api(f"PUT /v1/elections/e{number}/candidates/{candidate}", {"session": sessions[-1]})
    observe(node, "/v1/elections", count)
    for session in sessions[::2]:
        node.api(f"DELETE /v1/sessions/{session}")
    last = f"GET /v1/elections/e{count - 1}"
    until("the others lead", lambda: (node.api(last)["leader"] or {}).get("id") == "b")


def leaves(node: Node, count: int) -> None:
    shards = {"count": count, "replicas": [node.leaves(Leaf) + "/${shard}"]}
    node.api("PUT /v1/fanouts/f", {"shards": shards, "merge": {"sum": {"pointer": "/value"}}, "timeout_ms": 60_000})
    for _ in range(30):
        assert node.api("POST /v1/fanouts/f/query", b"") == {"value": count}
    node.api("GET /v1/fanouts/f/targets")


# Each kind of work with its pattern and its usual size.
KINDS: list[tuple[Callable[[Node, int], Usage | None], str, int]] = [
    (queues, "work-queue", 1_000),
    (workers, "work-queue", 1_000),
    (schedules, "work-queue", 1_000),
    (dependencies, "work-queue", 5_000),
    (batch, "work-queue", 20_000),
    (join, "work-queue", 20_000),
    (outputs, "work-queue", 10_000),
    (elections, "leader-election", 3_000),
    (leaves, "scatter-gather", 400),
]


def measure(quorate: Path, kind: Callable[[Node, int], Usage | None], pattern: str, count: int) -> Usage:
    with ExitStack() as stack:
        node = Node(stack, quorate, pattern, 2048 * MIB)
        before = node.usage()
        return kind(node, count) or node.usage() - before


def main(quorate: str, *names: str) -> None:
    known = [it[0].__name__ for it in KINDS]
    if not set(names) <= set(known):
        sys.exit(f"unknown kind; choose among {', '.join(known)}")
    print(f"{'':14}{'size':>8}{'seconds':>16}{'growth':>8}{'MiB':>14}{'growth':>8}")
    excessive = []
    for kind, pattern, count in (it for it in KINDS if not names or it[0].__name__ in names):
        usual, large = (measure(Path(quorate).resolve(), kind, pattern, it) for it in (count, count * FACTOR))
        seconds = large.seconds / max(usual.seconds, FLOOR.seconds)
        memory = large.peak_bytes / max(usual.peak_bytes, FLOOR.peak_bytes)
        print(
            f"{kind.__name__:14}{count:8,}{usual.seconds:8.2f}{large.seconds:8.2f}{seconds:8.1f}"
            f"{usual.peak_bytes / MIB:7.0f}{large.peak_bytes / MIB:7.0f}{memory:8.1f}",
            flush=True,
        )
        excessive += [kind.__name__] * (max(seconds, memory) > GROWTH_MAX)
    if excessive:
        sys.exit(f"these grow faster than their work: {', '.join(excessive)}")


if __name__ == "__main__":
    main(*sys.argv[1:])

#!/usr/bin/env python3
"""refusals.py QUORATE [GROUP…]: checks the limits of docs/limits.md that a request, a command or a leaf can exceed, on nodes with capped memory.

A request at a limit is accepted. One just beyond it gets the documented error, and larger ones get an error until they exceed
the limit on a body. A collection is filled until it is full. No refusal may take long.
"""

import itertools
import sys
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from pathlib import Path

from checks import INVALID, LARGE, QUOTA, Checks, Request
from node import MIB, Leaf, Node

KIB = 1 << 10
HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS


def names(count: int) -> list[str]:
    return [f"n{number}" for number in range(count)]


def job(**fields: object) -> Request:
    return "POST /v1/queues/q/jobs", {"payload": 1, **fields}


def with_headers(headers: Mapping[str, str]) -> Request:
    return "POST /v1/queues/q/jobs", {"payload": 1}, headers


def pipeline(*stages: object, name: str = "p") -> Request:
    return f"PUT /v1/pipelines/{name}", {"stages": stages}


def requests(checks: Checks) -> None:
    node, size, number = checks.node, checks.size, checks.number
    first = [node.enqueue("first", payload=1) for _ in range(65)]

    def lease(**fields: object) -> Request:
        return "POST /v1/queues/first/leases", {"worker": "w", **fields}

    def on_lease(verb: str, **fields: object) -> Request:
        node.enqueue("held", payload=1)
        return f"POST /v1/leases/{node.lease('held')['lease_id']}/{verb}", fields

    def padded(count: int) -> Request:
        return "POST /v1/queues/q/jobs", b'{"payload":1}'.ljust(count)

    size("body", 4 * MIB, LARGE, padded)
    checks.message("quorate.queue.v1.Queues/Enqueue", 4 * MIB)
    # The client adds four headers.
    size("headers", 100 - 4, "431", lambda it: with_headers(dict.fromkeys(names(it), "v")))
    checks.expect("size of the headers", with_headers({"X": "v" * 16 * KIB}), "431")
    checks.expect("blob", ("PUT /v1/blobs/large", None, {"Content-Length": str((64 << 30) + 1)}), LARGE)
    size("name", 128, INVALID, lambda it: (f"PUT /v1/queues/{'q' * it}", {}))
    size("idempotency key", 256, INVALID, lambda it: with_headers({"Idempotency-Key": "k" * it}))
    number("TTL of a key", 3_600, lambda it: with_headers({"Idempotency-Key": str(it), "Idempotency-Key-Ttl": str(it)}))
    number("page", 1_000, lambda it: (f"GET /v1/queues?page_size={it}", None))
    number("long poll", 60_000, lambda it: lease(wait_ms=it))
    checks.expect("request", ("POST /v1/queues/q/jobs", {"jobs": [{"payload": "x" * 510 * KIB}] * 2}), LARGE)
    size("payload", 512 * KIB, LARGE, lambda it: job(payload="x" * (it - 2)))
    size("result", 512 * KIB, LARGE, lambda it: on_lease("complete", result="x" * (it - 2)))
    size("checkpoint", 512 * KIB, LARGE, lambda it: on_lease("checkpoint", data="x" * (it - 2)))
    size("jobs", 1_000, INVALID, lambda it: ("POST /v1/queues/q/jobs", {"jobs": [{"payload": 1}] * it}))
    number("leases", 1_000, lambda it: lease(max=it))
    held = node.api(*lease())
    unknown = "l" + held["session"][1:]
    size(
        "settlements", 1_000, INVALID, lambda it: ("POST /v1/leases/settle", {"release": [{"lease_id": unknown}] * it})
    )
    beat = {"session": held["session"]}
    size("heartbeat", 10_000, INVALID, lambda it: ("POST /v1/workers/w/heartbeat", {"leases": [unknown] * it, **beat}))
    size("dependencies", 64, INVALID, lambda it: job(depends_on=(first * (it // 65 + 1))[:it]))
    size("resources of a job", 16, INVALID, lambda it: job(requires=dict.fromkeys(names(it), 1)))
    size("resources of a worker", 16, INVALID, lambda it: lease(provides=dict.fromkeys(names(it), 1)))
    size("labels of a resource", 32, INVALID, lambda it: job(requires={"r": names(it)}))
    size("labels", 16, INVALID, lambda it: job(labels=dict.fromkeys(names(it), "v")))
    size("inputs", 16, INVALID, lambda it: job(inputs=[{"uri": name} for name in names(it)]))
    size("outputs", 100_000, LARGE, lambda it: on_lease("complete", outputs=[{"uri": name} for name in names(it)]))
    size("key of a label", 1_024, INVALID, lambda it: job(labels={"k" * it: "v"}))
    size("value of a label", 1_024, INVALID, lambda it: job(labels={"k": "v" * it}))
    size("name of a worker", 1_024, INVALID, lambda it: lease(worker="w" * it))
    size("name of a file", 1_024, INVALID, lambda it: job(inputs=[{"uri": "f" * it}]))
    size("dedupe key", 1_024, INVALID, lambda it: job(dedupe_key="k" * it))
    size("key of a batch", 1_024, INVALID, lambda it: ("POST /v1/batches", {"queue": "q", "key": "k" * it}))
    size("segments of a blob", 8, INVALID, lambda it: ("PUT /v1/blobs" + "/b" * it, b"x"))
    number("max_attempts", 1_000, lambda it: job(max_attempts=it))
    number("lease", DAY_MS, lambda it: lease(lease_ms=it))
    number("delay of a retry", 366 * DAY_MS, lambda it: on_lease("fail", error="e", delay_ms=it))
    number("time limit", 366 * DAY_MS, lambda it: job(timeout_ms=it))
    number("retention", 366 * DAY_MS, lambda it: ("PUT /v1/queues/q", {"retention_ms": it}))
    batch = node.api("POST /v1/batches", {"queue": "q"})["id"]
    number("jobs of a batch", 1_000_000, lambda it: job(batch=batch, index=it - 1))


def pipelines(checks: Checks) -> None:
    node, size, number = checks.node, checks.size, checks.number

    def chain(count: int) -> Request:
        return pipeline({"name": "n0"}, *({"name": b, "from": [a]} for a, b in itertools.pairwise(names(count))))

    def linked(count: int) -> Request:
        """Each join has 32 links."""
        joins = [{"name": f"j{it}", "kind": "join", "from": names(min(32, count - it))} for it in range(32, count, 32)]
        maps = [{"name": name, "from": ["first"]} for name in names(32)]
        return pipeline({"name": "first", "kind": "copier"}, *maps, *joins)

    def resume(count: int) -> Request:
        """Each job counts twice: it is cancelled, and its item gets a new one."""
        run = "/v1/pipelines/p/runs/" + node.api("POST /v1/pipelines/p/runs", {"items": [], "open": True})["id"]
        for first in range(0, count, 1_000):
            node.api(f"POST {run}/items", {"first": first, "items": [{"payload": 1}] * min(1_000, count - first)})
        return f"POST {run}/resume", {"from": "n0"}

    after = {"name": "b", "from": ["a"]}
    number("shards", 256, lambda it: pipeline({"name": "a", "kind": "sharder", "shards": it}, after))
    number("group", 1_000, lambda it: pipeline({"name": "a"}, {**after, "kind": "reduce", "group": it}))
    checks.count += 3
    for kib, code in (63, "accepted"), (64, LARGE), (3_000, LARGE):
        checks.expect(f"definition at {kib} KiB", pipeline({"name": "a", "command": ["x" * KIB] * kib}), code)
    checks.expect("links at 128", linked(128), "accepted")
    checks.expect("links at 129", linked(129), INVALID)
    size("stages", 64, INVALID, chain)
    size("items", 1_000, INVALID, lambda it: ("POST /v1/pipelines/p/runs", {"items": [{"payload": 1}] * it}))
    size("item", 512 * KIB, LARGE, lambda it: ("POST /v1/pipelines/p/runs", {"items": [{"payload": "x" * (it - 2)}]}))
    checks.expect("resume at 10000", resume(10_000), "accepted")
    checks.expect("resume at 10001", resume(10_001), LARGE)


def queue_collections(checks: Checks) -> None:
    node, fill = checks.node, checks.fill
    node.api("PUT /v1/queues/small", {"max_jobs": 100})
    fill("jobs of a queue", 100, lambda _: ("POST /v1/queues/small/jobs", {"payload": 1}))
    fill("requirements", 4_000, lambda it: job(requires={f"r{it}": 1}))
    schedule = {"cron": "0 0 29 2 *", "queue": "q", "job": {"payload": 1}}
    fill("schedules", 10_000, lambda it: (f"PUT /v1/schedules/s{it}", schedule))
    fill("batches", 100_000, lambda _: ("POST /v1/batches", {"queue": "q"}))
    fill("pipelines", 10_000, lambda it: pipeline({"name": "a", "queue": "q"}, name=f"p{it}"))
    fill("runs", 100_000, lambda _: ("POST /v1/pipelines/p0/runs", {"items": [], "open": True}))
    fill("queues", 10_000 - 2, lambda it: (f"PUT /v1/queues/q{it}", {}))


def commands(checks: Checks) -> None:
    """The worker has the same cap as the node. Each payload is a script."""
    node = checks.node
    node.work("--stdout", "result", "--", "sh", "-c", 'cd "$WORK_OUTPUT_DIR" && eval "$(xargs < "$WORK_ITEM_FILE")"')
    directories = "/".join(["d" * 127] * 7)
    for script, state, reason in [
        ("seq 100001 | xargs touch", "dead", "more than 100000 files"),
        ("seq 100001 | xargs mkdir", "dead", "more than 100000 directories"),
        (f"mkdir -p {directories}; touch {directories}/f", "dead", "too long"),
        ("yes | head -c 1000000000", "dead", "more than 16777216 bytes"),
        ("cd $WORK_CHECKPOINT_DIR; seq 100000 | xargs touch; exit 1", "delayed", "more than 32 files"),
    ]:
        checks.count += 1
        job = node.finish(node.enqueue("q", payload=script))
        report = str(job) + (node.dir / "worker.log").read_text()
        if job["state"] != state or reason not in report:
            checks.failures.append(f"{script}: {report[-1000:]}")


LARGE_LABELS = {name.ljust(1_024, "x"): "v" * 1_024 for name in names(16)}


def large_jobs(checks: Checks) -> None:
    checks.fill_memory("jobs", job(labels=LARGE_LABELS))


def large_joins(checks: Checks) -> None:
    join = {"payload": "x" * 60_000, "labels": LARGE_LABELS}
    checks.fill_memory("joins", ("POST /v1/batches", {"queue": "q", "join": join}))


def elections(checks: Checks) -> None:
    def session(ttl_ms: int = HOUR_MS) -> Request:
        return "POST /v1/sessions", {"ttl_ms": ttl_ms}

    def campaign(election: str, candidate: str, of: str, **fields: object) -> Request:
        return f"PUT /v1/elections/{election}/candidates/{candidate}", {"session": of, **fields}

    one, *others = (checks.node.api(*session())["session"] for _ in range(22))
    checks.message("quorate.election.v1.Elections/OpenSession", 256 * KIB)
    checks.number("session", HOUR_MS, session)
    checks.number("lock delay", HOUR_MS, lambda it: ("PUT /v1/elections/e", {"lock_delay_ms": it}))
    checks.number("drain", HOUR_MS, lambda it: ("PUT /v1/elections/e", {"drain_ms": it}))
    checks.size("name of a candidate", 128, INVALID, lambda it: campaign("e", "c" * it, one))
    checks.size("metadata", 1_024, LARGE, lambda it: campaign("e", "m", one, metadata="m" * it))
    checks.fill("candidates", 1_000 - 2, lambda it: campaign("e", f"c{it}", one))
    checks.fill("candidacies of a session", 10_000, lambda it: campaign(f"first{it}", "c", others[0]))
    checks.fill("elections", 190_000 - 1, lambda it: campaign(f"e{it}", "c", others[1 + it % 20]))
    checks.fill("sessions", 50_000 - 23, lambda _: session())


class EndlessLeaf(Leaf):
    def do_POST(self) -> None:
        with suppress(ConnectionError):
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            while True:
                self.wfile.write(bytes(MIB))


def fanouts(checks: Checks) -> None:
    # Nothing listens on this port.
    url = "http://127.0.0.1:1"

    def fanout(name: str = "f", **fields: object) -> Request:
        return f"PUT /v1/fanouts/{name}", {"shards": [{"id": "a", "replicas": [url]}], "merge": "concat", **fields}

    def query(body: bytes = b"", **headers: str) -> Request:
        return "POST /v1/fanouts/f/query", body, {f"Quorate-{name}": value for name, value in headers.items()}

    size, number = checks.size, checks.number
    checks.message("quorate.scatter.v1.Scatter/Query", 64 * MIB)
    size("shards", 4_096, INVALID, lambda it: fanout(shards=[{"id": name, "replicas": [url]} for name in names(it)]))
    number("numbered shards", 4_096, lambda it: fanout(shards={"count": it, "replicas": [url + "/${shard}"]}))
    size(
        "replicas", 64, INVALID, lambda it: fanout(shards=[{"id": "a", "replicas": [f"{url}/{n}" for n in names(it)]}])
    )
    size("routes", 100, INVALID, lambda it: fanout(routes=[{"path": f"/{name}"} for name in names(it)]))
    size("headers", 50, INVALID, lambda it: fanout(request={"headers": dict.fromkeys(names(it), "v")}))
    number("attempts", 5, lambda it: fanout(retry={"attempts_max": it}))
    top_k = {"top_k": {"pointer": "/hits", "score": "/score"}}
    number("end of a page", 10_000, lambda it: fanout(merge=top_k, page={"limit": {"query": "limit"}, "max": it}))
    size("mergers", 64, INVALID, lambda it: fanout(merge={"each": [{"sum": {"pointer": f"/{n}"}} for n in names(it)]}))
    number("timeout", HOUR_MS, lambda it: fanout(timeout_ms=it))
    failed = checks.refusal("", query())
    size("body of a query", 4 * MIB, LARGE, lambda it: query(bytes(it)), failed)
    size("fan-outs on the way", 16 - 1, INVALID, lambda it: query(Via=",".join(names(it))), failed)
    checks.count += 1
    node = checks.node
    node.api(*fanout(shards=[{"id": "a", "replicas": [node.leaves(EndlessLeaf)]}], timeout_ms=60_000))
    checks.expect("response of a leaf", query(), failed)
    if "too_large" not in checks.detail:
        checks.failures.append(f"response of a leaf: {checks.detail}")
    checks.fill("fan-outs", 1_000 - 1, lambda it: fanout(f"f{it}"))


def responses(checks: Checks) -> None:
    """The root has the memory that the chart gives it, and only that limits the query."""
    node = checks.node
    shards = {"count": 64, "replicas": [node.leaves(EndlessLeaf) + "/${shard}"]}
    limits = {"request_bytes": 1024 * MIB}
    node.api("PUT /v1/fanouts/f", {"shards": shards, "merge": "concat", "limits": limits, "timeout_ms": 60_000})
    checks.count += 1
    checks.expect("responses of a process", ("POST /v1/fanouts/f/query", b""), QUOTA)


def gate(checks: Checks) -> None:
    node = checks.node
    node.restart("sidecar", "--upstream", node.leaves(EndlessLeaf))
    checks.count += 1
    checks.expect("response through a gate", ("POST /", b""), LARGE)


# Each group with its pattern and the memory of its node.
GROUPS = [
    (requests, "work-queue", 256 * MIB),
    (pipelines, "work-queue", 256 * MIB),
    (commands, "work-queue", 256 * MIB),
    (large_jobs, "work-queue", 256 * MIB),
    (large_joins, "work-queue", 256 * MIB),
    (queue_collections, "work-queue", 1024 * MIB),
    (elections, "leader-election", 1024 * MIB),
    (fanouts, "scatter-gather", 256 * MIB),
    (responses, "scatter-gather", 512 * MIB),
    (gate, "scatter-gather", 256 * MIB),
]


def main(quorate: str, *chosen: str) -> None:
    known = [it[0].__name__ for it in GROUPS]
    if not set(chosen) <= set(known):
        sys.exit(f"unknown group; choose among {', '.join(known)}")
    failures = []
    for group, pattern, memory in (it for it in GROUPS if not chosen or it[0].__name__ in chosen):
        with ExitStack() as stack:
            checks = Checks(Node(stack, Path(quorate).resolve(), pattern, memory))
            try:
                group(checks)
            finally:
                print(*checks.failures, sep="\n", end="\n" * bool(checks.failures))
            seconds, subject = checks.slowest
            peak = checks.node.usage().peak_bytes
            slowest = f"; the slowest refusal took {seconds * 1000:.0f} ms ({subject})" if subject else ""
            print(
                f"{group.__name__}: {checks.count} limits in {peak // MIB} of {memory // MIB} MiB{slowest}", flush=True
            )
            failures += checks.failures
    sys.exit(f"{len(failures)} checks have failed" if failures else 0)


if __name__ == "__main__":
    main(*sys.argv[1:])

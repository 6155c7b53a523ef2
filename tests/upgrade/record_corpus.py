#!/usr/bin/env python3
"""`record_corpus.py QUORATE OUT` records the data that a released binary stores, and what it reports about that data.

README.md describes the files, and names the tests that open them with the present build.
"""

import json
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import record_dev
import record_edition_2
import record_elections
import record_level_3
import record_level_4
import record_local
import record_small_cache
import record_small_disk
from stores import Postgres
from support import Server, run, send, spawn, until

Requests = Callable[[Server], Iterator[dict[str, Any]]]

DAY_MS = 86_400_000
HOUR_MS = 3_600_000
NEVER = "2200-01-01T00:00:00Z"
KEYED = {"request": "POST /v1/queues/keyed/jobs", "body": {"payload": 1}, "headers": {"Idempotency-Key": "once"}}
WINDOW = {"payload": 1, "dedupe_key": "window", "dedupe": {"window_ms": 300 * DAY_MS}}
SHORT_KEY = {"Idempotency-Key": "short", "Idempotency-Key-Ttl": "1800"}
# Level 1 rejects a payload of this size. The recorded responses leave it out.
LARGE = "x" * 66_000
# Sentences for people, which may be reworded, and estimates.
UNSTABLE = {"detail", "eta_ms", "oldest_age_ms", "lease", "valid_for_ms"}
# A build with the feature `next-level` shows this field. It stores the same bytes as one without it.
TEST_HOOK = "added"
# Its first attempt saves a checkpoint that is too large for the log, and fails.
WORKER = """
cat "$WORK_INPUT_DIR"/* | tee "$WORK_OUTPUT_DIR/copy.txt"
grep -q good "$WORK_INPUT_DIR"/* && exit
seq 14000 > "$WORK_CHECKPOINT_DIR/numbers"
exit 1
"""


def add_jobs(server: Server) -> None:
    """Adds jobs in each state and with each option."""
    retention = {"completed": 366 * DAY_MS, "dead": 300 * DAY_MS, "cancelled": 200 * DAY_MS}
    backoff = {"initial_ms": DAY_MS, "max_ms": 2 * DAY_MS}
    server.api("PUT /v1/queues/states", {"retention_ms": retention, "backoff": backoff, "max_attempts": 3})
    failure = {"error": "broken", "exit_code": 3, "signal": 9, "log_tail": "the end\n"}
    for verb, body in (
        ("complete", {"result": {"é": [1.5, None]}}),
        ("complete", {"result_base64": "AP8="}),
        ("fail", failure),
        ("fail", failure | {"retry": False}),
    ):
        server.enqueue("states", payload=verb)
        server.settle("states", verb, **body)
    running = server.enqueue("states", payload="running")
    server.api(f"POST /v1/leases/{server.lease('states')['lease_id']}/extend", {"lease_ms": DAY_MS - 1})
    stopping = server.enqueue("states", payload="stopping")
    server.lease("states")
    for job in stopping, server.enqueue("states", payload="cancelled"):
        server.api(f"POST /v1/jobs/{job}/cancel")
    server.enqueue("states", payload="blocked", depends_on=[{"id": running, "on_dead": "run"}])
    server.enqueue("states", payload="interrupted")
    lease = server.lease("states")["lease_id"]
    server.api(f"POST /v1/leases/{lease}/checkpoint", {"data": {"page": 7}})
    server.api(f"POST /v1/leases/{lease}/release")

    server.api("PUT /v1/queues/lasting", {"order": "deadline", "max_jobs": 99, "max_bytes": 99_999, "lease_ms": 999})
    trace = {"traceparent": "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"}
    server.api("POST /v1/queues/lasting/jobs", {"payload": "traced"}, trace)
    server.enqueue("lasting", payload_base64="AP8=", priority=0, labels={"a": "b"}, max_attempts=7, idempotent=True)
    server.enqueue("lasting", payload=None, not_before=NEVER, dedupe_key="begun", dedupe={"until": "begun"})
    server.enqueue("lasting", payload=[], deadline=NEVER, requires={"gpu": 1, "codec": ["av1"]})
    server.api("POST /v1/queues/lasting/pause")

    server.api("PUT /v1/queues/moving", {"dead_letter": "dead-letters", "ageing_ms": DAY_MS, "stall_ms": DAY_MS})
    for payload in "moved", "redriven":
        server.enqueue("moving", payload=payload)
        server.settle("moving", "fail", error="broken", retry=False)
    server.api("POST /v1/queues/dead-letters/redrive", {"state": "ready", "to": "moving", "max": 1})
    server.api("POST /v1/queues/moving/drain")
    server.enqueue("keyed", **WINDOW)
    server.api("POST /v1/queues/keyed/purge")
    server.api("POST /v1/queues/keyed/jobs", {"payload": 1}, {"Idempotency-Key": "once"})
    server.api("PUT /v1/queues/deleted", {})
    server.api("DELETE /v1/queues/deleted")


def add_sharing(server: Server) -> None:
    """Adds token buckets, turns, workers and quarantines."""
    rate = {"per_second": 0.0001, "burst": 3, "per_key": {"per_second": 0.0001, "burst": 2}}
    limits = {"concurrency": {"max": 9, "per_key": 5}, "max_jobs_per_key": 50, "max_bytes_per_key": 50_000}
    rules = {"quarantine": {"failures": 2}, "speculation": {"quantile": 0.9}}
    server.api("PUT /v1/queues/shared", {"fairness": "weighted", "rate": rate, **limits, **rules})
    for owner in "aaabbb":
        server.enqueue("shared", payload=owner, fairness_key=owner, concurrency_key=owner, weight=2)
    server.lease("shared", worker="gpu-1", provides={"gpu": 2, "codec": ["av1", "h264"]})
    server.api("POST /v1/queues/shared/workers/gpu-1/quarantine", {"reason": "too hot"})


def add_batches(server: Server) -> None:
    settlements: dict[str, list[str | None]] = {
        "open": ["complete", None],
        "running": ["complete", None],
        "held": ["complete", "fail"],
        "skipped": ["fail"],
        "completed": ["complete"],
        "cancelled": [None],
    }
    for queue, verbs in settlements.items():
        join = None if queue == "completed" else {"queue": "joins", "payload": queue}
        batch = server.api("POST /v1/batches", {"queue": queue, "key": queue, "join": join})["id"]
        for index, verb in enumerate(verbs):
            job = server.enqueue(queue, payload=index, batch=batch, index=index)
            if verb:
                server.settle(queue, verb, **({"retry": False} if verb == "fail" else {"result": index}))
        if queue != "open":
            server.api(f"POST /v1/batches/{batch}/seal", {"expected": len(verbs)})
        if queue == "skipped":
            server.api(f"POST /v1/jobs/{job}/skip")
        if queue == "cancelled":
            server.api(f"POST /v1/batches/{batch}/cancel")
        if queue == "running":
            server.enqueue("after", payload=1, depends_on=[batch])


def add_schedules_and_pipelines(server: Server) -> None:
    schedule = {"queue": "ticks", "job": {"payload": "tick"}, "overlap": "skip", "missed": "all"}
    server.api("PUT /v1/schedules/ticked", schedule | {"cron": "* * * * * *"})
    until("a tick", lambda: server.api("GET /v1/schedules/ticked")["last"])
    server.api("PUT /v1/schedules/ticked", schedule | {"cron": "0 0 29 2 *"})
    server.api("PUT /v1/schedules/paused", schedule | {"cron": "@daily", "timezone": "Europe/Berlin", "paused": True})

    stages = [
        {"name": "split", "job": {"priority": 3}},
        {"name": "keep", "kind": "filter", "label": "kind", "values": ["good"], "from": ["split"]},
        {"name": "copy", "kind": "copier", "from": ["keep"]},
        {"name": "sum", "kind": "reduce", "from": ["copy"], "group": 3},
        {"name": "all", "kind": "join", "from": ["copy"], "command": ["cat"]},
    ]
    server.api("PUT /v1/pipelines/graph", {"stages": stages})
    server.api("POST /v1/pipelines/graph/runs", {"key": "first", "items": [{"payload": "input"}]})
    lease = server.lease("graph--split")["lease_id"]
    items = [{"payload": n, "labels": {"kind": "good" if n else "bad"}} for n in range(5)]
    server.api(f"POST /v1/leases/{lease}/emit", {"first": 0, "items": items})
    server.api(f"POST /v1/leases/{lease}/complete", {})
    server.settle("graph--sum", "complete", result=6)
    server.api("PUT /v1/pipelines/graph", {"stages": stages[:1], "retention_ms": 300 * DAY_MS})
    for key in "completed", "cancelled", "open":
        body = {"key": key, "items": [{"payload": key}], "open": key == "open"}
        path = f"/v1/pipelines/graph/runs/{server.api('POST /v1/pipelines/graph/runs', body)['id']}"
        if key == "completed":
            server.settle("graph--split", "complete", result="done")
        if key == "cancelled":
            server.api(f"POST {path}/cancel")
    server.api(f"POST {path}/items", {"first": 1, "items": [{"payload_base64": "AP8="}]})


def add_level_2(server: Server) -> None:
    """Adds time limits, a key with its own lifetime, and a resumed run with a stage that emits nothing."""
    server.api("PUT /v1/queues/limited", {"timeout_ms": DAY_MS, "max_attempts": 1})
    job = server.enqueue("limited", payload="too slow", timeout_ms=1000)
    server.lease("limited", lease_ms=2000)
    until("the time limit ends", lambda: server.api(f"GET /v1/jobs/{job}")["state"] == "dead")
    server.enqueue("limited", payload="running")
    server.lease("limited")
    server.enqueue("lasting", payload="limited", timeout_ms=HOUR_MS)
    tick = {"payload": "tick", "timeout_ms": HOUR_MS}
    server.api("PUT /v1/schedules/limited", {"queue": "ticks", "job": tick, "cron": "0/5 * * * *", "paused": True})
    server.api("POST /v1/queues/keyed/jobs", {"payload": 1}, SHORT_KEY)

    def define(command: str) -> None:
        stage = {"name": "scan", "emits": True, "command": [command], "job": {"timeout_ms": HOUR_MS}}
        server.api("PUT /v1/pipelines/resumed", {"stages": [stage], "free_intermediate_files": True})

    define("false")
    started = server.api("POST /v1/pipelines/resumed/runs", {"items": [{"payload": "empty"}, {"payload": "dead"}]})
    server.settle("resumed--scan", "complete")
    server.settle("resumed--scan", "fail", error="broken", retry=False)
    define("true")
    server.api(f"POST /v1/pipelines/resumed/runs/{started['id']}/resume", {})


def add_rows(server: Server, quorate: Path) -> None:
    """Adds everything that needs no blob store."""
    for add in add_jobs, add_sharing, add_batches, add_schedules_and_pipelines, add_level_2:
        add(server)
    record_level_3.add(server, quorate)
    record_level_4.add(server)


def add_files(server: Server, quorate: Path, blobs: Path) -> None:
    """Adds inputs, outputs, logs, a checkpoint, and a file to which nothing refers."""
    server.api("PUT /v1/blob-store", {"keep_ms": 30 * DAY_MS, "interval_ms": 0, "quota_bytes": 1 << 30})
    server.api("PUT /v1/queues/files", {"backoff": {"initial_ms": DAY_MS, "max_ms": DAY_MS}})
    client = ("--servers", server.url, "--blobs", blobs.as_uri())
    for name in "good", "interrupted":
        file = server.data.parent / f"{name}.txt"
        file.write_text(f"{name}\n")
        run(quorate, "submit", "files", "--glob", file, "--template", "{name}", *client)
    command = [quorate, "work", "files", "--name", "copier", *client, "--", "sh", "-c", WORKER]
    worker = spawn(server.stack, command, server.log)
    [job] = until("a failure", lambda: server.api("GET /v1/queues/files/jobs?state=delayed")["items"])
    worker.terminate()
    worker.wait()
    server.api(f"POST /v1/jobs/{job['id']}/retry")
    server.enqueue("uploaded", payload=1, inputs=[server.api("PUT /v1/blobs/own/name.txt", b"uploaded\n")])
    folder = server.api("GET /v1/blob-store")["folder"]
    server.api(f"PUT /v1/blobs/{folder}submitted/{'0' * 64}/{'1' * 32}/unused.txt", b"unused\n")
    assert server.api("POST /v1/blob-store/gc", {})["unused_files"] == 1


def fill_queue(server: Server, quorate: Path, blobs: Path) -> None:
    add_rows(server, quorate)
    add_files(server, quorate, blobs)


def fill_elections(server: Server, _quorate: Path, _blobs: Path) -> None:
    """Adds elections in each phase."""
    settings = {"lock_delay_ms": HOUR_MS, "preferred": "z", "preempt": True, "stable_ms": HOUR_MS, "drain_ms": 9}
    for name in "lasting", "locked":
        server.api(f"PUT /v1/elections/{name}", settings)
    a, b = (server.api("POST /v1/sessions", {"ttl_ms": HOUR_MS})["session"] for _ in range(2))
    for name in "held", "resigned", "left", "draining", "revoking", "forced":
        path = f"/v1/elections/{name}"
        token = server.api(f"PUT {path}/candidates/a", {"session": a, "metadata": "10.0.0.1", "wait_ms": 9_000})
        server.api(f"PUT {path}/candidates/b", {"session": b, "priority": 5})
        if name == "resigned":
            server.api(f"POST {path}/candidates/a/resign", {"session": a, "fencing_token": token["fencing_token"]})
        elif name == "left":
            server.api(f"DELETE {path}/candidates/a?session={a}")
        elif name == "draining":
            server.api(f"POST {path}/transfer", {"to": "b", "drain_ms": HOUR_MS})
        elif name == "revoking":
            server.api(f"POST {path}/revoke", {"reason": "maintenance"})
        elif name == "forced":
            server.api(f"POST {path}/force-release", {"reason": "lost", "i_accept_two_leaders": True})
    server.api("PUT /v1/elections/locked/candidates/a", {"ttl_ms": 500, "wait_ms": 9_000})
    until("the lease expires", lambda: server.api("GET /v1/elections/locked").get("locked_until"))


def queue_requests(server: Server) -> Iterator[dict[str, Any]]:
    """Yields requests that read everything, and then those that show what only has an effect."""
    paths = [f"/v1/{name}" for name in ("queues", "batches", "workers", "schedules", "pipelines", "blob-store")]
    paths += ["/v1/queues/lasting", "/v1/pipelines/graph?version=1", "/v1/pipelines/graph/runs"]
    paths += [f"/v1/pipelines/{name}/runs" for name in ("resumed", "films", "cleaned", "squares")]
    paths += [f"/v1/queues/{it['name']}/jobs" for it in server.list_all("/v1/queues")]
    paths += [f"/v1/batches/{it['id']}/results" for it in server.list_all("/v1/batches")]
    for runs in (f"/v1/pipelines/{name}/runs" for name in ("graph", "films", "squares")):
        paths += [f"{runs}/{it['id']}/results" for it in server.list_all(runs)]
    paths += [f"/v1/jobs/{it['id']}/items" for it in server.list_all("/v1/queues/graph--all/jobs")]
    paths += ["/v1/queues/orders/jobs?payload_contains=A-3", "/v1/queues/undelivered/jobs?origin=mail"]
    yield from ({"request": f"GET {path}"} for path in paths)
    yield KEYED
    yield KEYED | {"headers": SHORT_KEY}
    yield {"request": "POST /v1/queues/keyed/jobs", "body": WINDOW}
    yield {"request": "POST /v1/batches", "body": {"queue": "open", "key": "open"}}
    yield {"request": "POST /v1/broadcasts/news", "body": {"payload": "again"}}
    for queue in "states", "shared", "joins":
        yield {"request": f"POST /v1/queues/{queue}/leases", "body": {"worker": "next", "max": 9}}


def election_requests(server: Server) -> Iterator[dict[str, Any]]:
    yield {"request": "GET /v1/elections"}
    for election in server.list_all("/v1/elections"):
        path = f"/v1/elections/{election['election']}"
        yield from ({"request": f"GET {path}{end}"} for end in ("", "/leaderships"))


def common(first: Any, second: Any) -> Any:
    """Returns the fields that are equal in two responses. The others depend on the time of the start."""
    if isinstance(first, list):
        return [common(*pair) for pair in zip(first, second, strict=True)]
    if not isinstance(first, dict):
        assert first == second, (first, second)
        return first
    kept = [name for name, value in first.items() if isinstance(value, dict | list) or value == second[name]]
    kept = [name for name in kept if name not in UNSTABLE and name != TEST_HOOK and first[name] != LARGE]
    return {name: common(first[name], second[name]) for name in kept}


def observe(quorate: Path, pattern: str, source: Path, requests: Requests) -> list[dict[str, Any]]:
    """Starts a server from a data directory, a dump or a backup. Returns requests with their responses."""
    with ExitStack() as stack:
        server = Server(stack, pattern, Path(stack.enter_context(tempfile.TemporaryDirectory())) / "data")
        if source.is_dir():
            shutil.copytree(source, server.data)
        elif source.suffix == ".sql":
            database = Postgres(stack)
            database.psql("--file", source)
            server.arguments += ["--store", database.url]
        else:
            run(quorate, "cluster", "restore", pattern, "--from", source, "--data-dir", server.data, "--node-id", 1)
        server.start(quorate)
        if source.suffix == ".sql":
            until("the row of the inbox is a job", lambda: send(server.address, "GET /v1/queues/inbox")[0] == 200)
        return [
            exchange | {"response": server.api(exchange["request"], exchange.get("body"), exchange.get("headers", {}))}
            for exchange in requests(server)
        ]


def record_responses(quorate: Path, pattern: str, source: Path, requests: Requests) -> None:
    time_ms = time.time_ns() // 1_000_000
    exchanges = common(observe(quorate, pattern, source, requests), observe(quorate, pattern, source, requests))
    # The numbers of new leases depend on other clients, such as that of an embedded node.
    for response in (it["response"] for it in exchanges if it["request"].endswith("/leases")):
        response.pop("session", None)
        for lease in response["leases"]:
            lease.pop("lease_id", None)
            lease.pop("fencing_token", None)
    lines = [{"time_ms": time_ms}, *exchanges]
    source.with_suffix(".jsonl").write_text("".join(json.dumps(it, separators=(",", ":")) + "\n" for it in lines))


def record(quorate: Path, pattern: str, fill: Callable[[Server, Path, Path], None], out: Path) -> None:
    with ExitStack() as stack:
        work = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        blobs = work / "blobs"
        options = ("--blobs", blobs.as_uri()) if pattern == "work-queue" else ()
        server = Server(stack, pattern, work / "data", *options).start(quorate)
        fill(server, quorate, blobs)
        server.process.kill()
        server.process.wait()
        shutil.copytree(server.data, out / "log", ignore=shutil.ignore_patterns("lock"))

        server.start(quorate)
        if pattern == "work-queue":
            server.enqueue("large", payload=LARGE)
        run(quorate, "cluster", "snapshot", "--to", out / "backup", "--servers", server.url)
        path = "/v1/queues" if pattern == "work-queue" else "/v1/elections"
        assert send(server.address, f"PUT {path}/after-snapshot", {})[0] == 200
        server.stop()
        shutil.copytree(server.data, out / "snapshot", ignore=shutil.ignore_patterns("lock"))
        assert list(out.glob("snapshot/snapshot-*")) and not list(out.glob("log/snapshot-*"))
        if options:
            assert list(out.glob("snapshot/values-*"))
            shutil.copytree(blobs, out / "blobs")
    for name in "log", "snapshot", "backup":
        record_responses(quorate, pattern, out / name, queue_requests if pattern == "work-queue" else election_requests)


def record_postgres(quorate: Path, out: Path) -> None:
    """Dumps a schema with a snapshot, later entries, a killed owner, and a rejected and a waiting row in its inbox."""
    with ExitStack() as stack:
        database, work = Postgres(stack), Path(stack.enter_context(tempfile.TemporaryDirectory()))
        server = Server(stack, "work-queue", work / "data", "--store", database.url)
        record_level_4.add_aged_job(server, database, quorate)
        server.start(quorate)
        add_rows(server, quorate)
        assert send(server.address, "POST /v1/cluster/snapshot")[0] == 200
        until("the database has a snapshot", lambda: database.sql("SELECT idx FROM quorate.snapshots"))
        server.enqueue("after-snapshot", payload="from REST")
        database.sql("SELECT quorate.enqueue('after-snapshot', '\"from SQL\"'), quorate.enqueue('wrong name', '1')")
        until("only a rejected row is left", lambda: database.sql("SELECT reason > '' FROM quorate.inbox") == "t")
        server.process.kill()
        server.process.wait()
        database.sql("""SELECT quorate.enqueue('inbox', '"waiting"', '{"priority":1}')""")
        out.write_text(database.dump("--schema=quorate"))
    record_responses(quorate, "work-queue", out, queue_requests)


def without_mask(data: bytes) -> bytes:
    """Cancels the pattern of eight bytes with which a frame is XORed, so that a longer text can be found in it."""
    return bytes(first ^ second for first, second in zip(data, data[8:]))


def check_is_portable(out: Path) -> None:
    """Removes empty directories, as git does, and checks that no file names a directory of the recording."""
    temporary = f"{tempfile.gettempdir()}/".encode()
    for path in sorted(out.rglob("*"), reverse=True):
        # A record of `--to` has absolute paths, from which it finds out where its project has moved.
        if path.match(".quorate-results-*.json"):
            continue
        if path.is_file():
            assert without_mask(temporary) not in without_mask(path.read_bytes()), path
        elif not any(path.iterdir()):
            path.rmdir()


def main() -> None:
    if len(sys.argv) != 3 or Path(sys.argv[2]).exists():
        sys.exit("usage: record_corpus.py QUORATE OUT; OUT must be a new directory, because a corpus never changes")
    quorate, out = (Path(argument).resolve() for argument in sys.argv[1:])
    with tempfile.TemporaryDirectory(prefix="quorate-corpus-") as directory:
        tempfile.tempdir = directory
        record(quorate, "work-queue", fill_queue, out / "work-queue")
        record(quorate, "leader-election", fill_elections, out / "leader-election")
        record_postgres(quorate, out / "work-queue/postgres.sql")
        for name, fill in ("adopted", record_small_disk.fill_adopted), ("shortened", record_small_disk.fill_shortened):
            record_small_disk.record(quorate, fill, out / "work-queue" / name)
            record_responses(quorate, "work-queue", out / "work-queue" / name, record_small_disk.requests)
        record_elections.record(quorate, out / "leader-election")
        (out / "work-queue/squares.toml").write_text(record_level_3.SQUARES)
        record_local.record(quorate, out / "local")
        record_edition_2.record(quorate, out / "edition-2")
        record_small_cache.record(quorate, out / "small-cache")
        record_dev.record(quorate, out / "dev")
        check_is_portable(out)


if __name__ == "__main__":
    main()

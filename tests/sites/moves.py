#!/usr/bin/env python3
"""Runs the migrations of docs/clusters.md, and kills the processes of a move between Raft and PostgreSQL (P29, P30)."""

import argparse
import json
import random
import shutil
import signal
import tempfile
import time
from contextlib import ExitStack
from hashlib import sha256
from pathlib import Path
from typing import Any

from fleet import Fleet, counts, enqueue
from stores import Postgres
from support import ROOT, TIMEOUT, Server, send, until

LATER = "2099-01-01T00:00:00Z"


def commands(heading: str) -> list[str]:
    section = (ROOT / "docs/clusters.md").read_text().split(f"\n### {heading}\n")[1].split("\n#")[0]
    return [line.removeprefix("$ quorate ") for line in section.splitlines() if line.startswith("$ ")]


def drain(fleet: Fleet, east: Server) -> None:
    job = east.enqueue("mail", payload=1)
    [line] = commands("Drain")
    watcher = fleet.spawn(line, "drain.log")
    until("the queue drains", lambda: east.api("GET /v1/queues/mail")["draining"])
    assert east.settle("mail", "complete")["job_id"] == job
    assert watcher.wait(TIMEOUT) == 0


def move(fleet: Fleet, east: Server, west: Server) -> None:
    """A real worker of the target gets the files and a large payload, which have passed through both servers."""
    dry_run, once, follow = commands("Move")
    film, large = fleet.directory / "my film.mp4", json.dumps("x" * 600_000)
    film.write_bytes(random.randbytes(3 << 20))
    fleet.run("queue set films --max-attempts 2 --dead-letter failed --context east")
    fleet.run("schedule set nightly --cron @yearly --queue films --context east")
    fleet.run("submit films --glob '*.mp4' --context east-direct")
    folder = f"quorate/{east.api('GET /v1/info')['cluster_id']}/values/{sha256(large.encode()).hexdigest()}/{1:032x}"
    east.enqueue("films", inputs=[east.api(f"PUT /v1/blobs/{folder}/payload.json", large.encode())])

    planned = json.loads(fleet.run(f"{dry_run} -o json").stdout)
    assert (planned["count"], planned["with_files"]) == (2, 2), planned
    assert "schedule nightly" in planned["warnings"][0], planned
    assert not east.api("GET /v1/queues/films")["paused"]
    assert send(west.address, "GET /v1/queues/films")[0] == 404

    with fleet.file.open("a") as file:
        file.write(f'[contexts.typo]\nservers = "{west.url}"\nblobs = "wset-blobs"\n')
    assert "another blob store" in fleet.run("queue move films --context east --to-context typo", 1).stderr
    assert not east.api("GET /v1/queues/films")["paused"]

    assert fleet.run(once).stdout.startswith("2 jobs (2 with files) moved")
    assert fleet.run(once).stdout.startswith("0 jobs moved")
    settings = west.api("GET /v1/queues/films")
    assert (settings["max_attempts"], settings["dead_letter"]) == (2, "failed"), settings
    shutil.rmtree(fleet.directory / "east-blobs/quorate")
    seen = fleet.directory / "seen"
    seen.mkdir()
    script = 'cp -R "$WORK_INPUT_DIR/." "$0" && cat "$WORK_ITEM_FILE" >> "$0/items"'
    worker = fleet.spawn(f"work films --context west-direct -- sh -c '{script}' {seen}", "worker.log")
    until("the worker has completed the jobs", lambda: counts(west, "films")["completed"] == 2)
    worker.terminate()
    worker.wait(TIMEOUT)
    assert (seen / film.name).read_bytes() == film.read_bytes()
    assert large in (seen / "items").read_text()

    follower = fleet.spawn(follow, "follow.log")
    east.enqueue("films", payload=3)
    until("a job is forwarded", lambda: counts(east, "films")["cancelled"] == 3)
    east.enqueue("films", payload=4)
    until("a later job is forwarded", lambda: counts(west, "films")["ready"] == 2)
    follower.send_signal(signal.SIGINT)
    assert follower.wait(TIMEOUT) == 0


def split(fleet: Fleet, east: Server) -> None:
    """A batch cannot move, but it continues in a restored cluster, with its IDs and files."""
    fleet.run("submit reports --batch --glob '*.mp4' --context east-direct")
    fleet.run("schedule set digest --cron @yearly --queue mail --context east")
    [job] = east.list_all("/v1/queues/reports/jobs")
    assert "east batch cancel" in fleet.run("queue move reports --context east --to-context west", 1).stderr
    for line in commands("Split"):
        fleet.run(line)
        if line.startswith("cluster restore"):
            north = fleet.start("north", blobs="east")
    lease = north.settle("reports", "complete")
    assert lease["job_id"] == job["id"]
    assert send(north.address, f"GET /v1/blobs/{lease['inputs'][0]['uri'].replace(' ', '%20')}")[0] == 200
    assert [batch["state"] for batch in north.list_all("/v1/batches")] == ["completed"]


def job_of(server: Server, number: int) -> dict[str, Any]:
    job: dict[str, Any] = {"payload": number, "priority": number % 3}
    if number % 5 == 0:
        job["not_before"] = LATER
    if number % 97 == 0:
        job["dedupe_key"] = f"key-{number}"
    if number % 101 == 0:
        job["inputs"] = [server.api(f"PUT /v1/blobs/in/{number}", str(number).encode())]
    return job


def kill_during_move(fleet: Fleet, source: str, target: str, victims: list[str], jobs: int) -> None:
    """Kills the command or a cluster whenever further jobs have arrived. Each job must arrive once, and in order."""
    old, new = fleet.clusters[source][0], fleet.clusters[target][0]
    queue = f"from-{source}"
    enqueue(old, queue, [job_of(old, number) for number in range(jobs)])
    new.api(f"PUT /v1/queues/{queue}", {})
    line = f"queue move {queue} --context {source} --to-context {target}-direct"
    mover, log = fleet.spawn(line, "move.log"), fleet.directory / "move.log"

    def wait_for_jobs() -> None:
        before = counts(new, queue)
        until("jobs arrive", lambda: mover.poll() is not None or counts(new, queue) != before)

    kills = 0
    for victim in victims:
        wait_for_jobs()
        time.sleep(random.uniform(0, 0.2))
        if mover.poll() is not None:
            break
        kills += 1
        if victim == "command":
            mover.kill()
            mover = fleet.spawn(line, "move.log")
        else:
            fleet.crash(victim, only_leader=victims[:kills].count(victim) % 2 == 1)
    assert mover.wait(5 * TIMEOUT) == 0, log.read_text()
    moved = new.list_all(f"/v1/queues/{queue}/jobs")
    assert [job["payload"] for job in moved] == list(range(jobs)), log.read_text()
    for number, job in enumerate(moved):
        assert (job["priority"], job["state"] == "delayed") == (number % 3, number % 5 == 0), job
        assert (job["dedupe_key"] == f"key-{number}") == (number % 97 == 0), job
        files = [send(new.address, f"GET /v1/blobs/{file['uri']}")[1] for file in job["inputs"]]
        assert files == ([str(number).encode()] if number % 101 == 0 else []), job
    assert counts(old, queue)["cancelled"] == jobs
    print(f"ok: {jobs} jobs from {source} to {target}, with {kills} kills", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quorate", type=Path)
    parser.add_argument("--old", type=Path, help="the program of the cluster with Raft")
    parser.add_argument("--long", action="store_true", help="several nodes, which are killed too")
    options = parser.parse_args()
    with ExitStack() as stack:
        fleet = Fleet(stack, options.quorate.resolve(), Path(stack.enter_context(tempfile.TemporaryDirectory())))
        east = fleet.start("east", 3 if options.long else 1, program=options.old)
        west = fleet.start("west", 2 if options.long else 1, store=Postgres(stack).url)
        drain(fleet, east)
        move(fleet, east, west)
        split(fleet, east)
        print("ok: the commands of the manual", flush=True)
        victims = ["command", "east", "command", "west"] * 3 if options.long else ["command"] * 2
        for source, target in ("east", "west"), ("west", "east"):
            kill_during_move(fleet, source, target, victims, 30_000 if options.long else 600)


if __name__ == "__main__":
    main()

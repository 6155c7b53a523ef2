"""Adds the commands and rows of machine level 3 to a work queue. None of them needs a blob store."""

import json
from contextlib import ExitStack
from pathlib import Path

from recorded_project import Project
from support import Server, run, send, until

DAY_MS = 86_400_000
# The tests run it again with their own worker, and find each result in the cache.
SQUARES = """\
edition = 2

[[stages]]
name = "count"
emits = true
shell = 'echo count >> "$HOME/calls"; seq "$(cat "$WORK_ITEM_FILE")" >> "$WORK_EMIT_FILE"'

[[stages]]
name = "square"
from = ["count"]
shell = 'echo square >> "$HOME/calls"; n=$(cat "$WORK_ITEM_FILE"); echo $((n * n)) > "$WORK_OUTPUT_DIR/result.json"'

[[stages]]
name = "list"
kind = "join"
from = ["square"]
shell = 'echo list >> "$HOME/calls"; echo "[$(paste -s -d, "$WORK_ITEM_FILE")]" > "$WORK_OUTPUT_DIR/result.json"'
"""


def add_temporary_queues(server: Server) -> None:
    """Adds two that have received a broadcast, and one that has expired."""
    for name, idle_ms in ("news.a", DAY_MS), ("news.b", DAY_MS), ("news.expired", 1):
        server.api(f"POST /v1/queues/{name}/leases", {"worker": "listener", "max": 0, "temporary_ms": idle_ms})
    until("the queue expires", lambda: send(server.address, "GET /v1/queues/news.expired")[0] == 404)
    assert server.api("POST /v1/broadcasts/news", {"payload": "to all"})["count"] == 2


def add_edition_2(server: Server) -> None:
    """Adds a definition with each new field, a run that repeats a completed one, and a cleaned pipeline."""
    resources = {"cpu": "500m", "memory": "1Gi"}
    in_image = {"name": "encode", "shell": "true", "image": "example/encoder:1", "resources": resources}
    limits = {"cache_retention_ms": 300 * DAY_MS, "cache_max_bytes": 1 << 20}
    server.api("PUT /v1/pipelines/in-image", {"edition": 2, "stages": [in_image], **limits})

    start = {"key": "film", "items": [{"payload": "film"}], "params": {"crf": "28"}}
    for name in "films", "cleaned":
        stages = [
            {"name": "encode", "queue": f"{name}--encode", "params": {"crf": "23"}, "publish": True},
            {"name": "each", "queue": f"{name}--each", "kind": "join", "by": "input", "from": ["encode"]},
        ]
        server.api(f"PUT /v1/pipelines/{name}", {"edition": 2, "stages": stages})
        server.api(f"POST /v1/pipelines/{name}/runs", start)
        server.settle(f"{name}--encode", "complete", result="encoded")
        server.settle(f"{name}--each", "complete", result="joined")
    server.api("POST /v1/pipelines/cleaned/clean")
    server.api("POST /v1/pipelines/films/runs", start | {"again": True, "from": "each"})


def add_cache(server: Server, quorate: Path) -> None:
    """Adds entries that a real worker has stored, and a run that has reused some of them."""
    with ExitStack() as stack:
        project = Project(stack, quorate)
        Path("squares.toml").write_text(SQUARES)
        servers = "--servers", server.url
        worker = project.spawn("pipeline", "work", "squares.toml", "--name", "squarer", "--slots", 1, *servers)
        assert project.run("pipeline", "run", "squares.toml", 2, "--watch", *servers).count("square") == 2
        assert project.run("pipeline", "run", "squares.toml", 3, "--watch", *servers).count("square") == 1
        worker.terminate()
        worker.wait()


def add_moved_jobs(server: Server, quorate: Path) -> None:
    """Moves a queue to another cluster, which cancels its jobs with one command."""
    for payload in range(2):
        server.enqueue("moved", payload=payload)
    with ExitStack() as stack:
        project = Project(stack, quorate)
        target = Server(stack, "work-queue", project.home / "target").start(quorate)
        contexts = project.home / "contexts.toml"
        contexts.write_text(f'[contexts.old]\nservers = "{server.url}"\n[contexts.new]\nservers = "{target.url}"\n')
        move = "queue", "move", "moved", "--context", "old", "--to-context", "new", "-o", "json"
        assert json.loads(run("env", f"QUORATE_CONTEXTS_FILE={contexts}", quorate, *move))["count"] == 2


def add(server: Server, quorate: Path) -> None:
    add_temporary_queues(server)
    add_edition_2(server)
    add_cache(server, quorate)
    add_moved_jobs(server, quorate)

"""Starts runs with the present client at each step of an upgrade. Their environment waits for machine level 5."""

import json
from contextlib import ExitStack
from pathlib import Path

from baseline import LEVEL, Build
from cluster import Cluster
from support import Server, run

PIPELINE = """\
[[stages]]
name = "a"
command = ["true"]
"""


def test(stack: ExitStack, directory: Path, old: Build, present: Path) -> None:
    cluster = Cluster(stack, "work-queue", directory).start(old.quorate)
    file = directory / "p.toml"
    file.write_text(PIPELINE)

    def start(node: Server, payload: str) -> bool:
        """Starts a run through a node, and returns whether it has an environment."""
        command = "pipeline", "run", file, json.dumps(payload), "--servers", node.url, "-o", "json"
        started = json.loads(run(present, *command))
        return "environment" in node.api(f"GET /v1/pipelines/p/runs/{started['id']}")

    # The leader keeps its version longest, so it receives a command that it cannot decode.
    for step, replaced in enumerate(cluster.leader_last()):
        cluster.replace(replaced, present)
        assert not any(start(node, f"{step} {node.url}") for node in cluster.nodes)
    assert cluster.levels() == {LEVEL}
    cluster.replace_all(old.quorate)
    assert not start(cluster.nodes[0], "rolled back")

    cluster.replace_all(present)
    run(present, "cluster", "upgrade", "--servers", cluster.servers)
    cluster.wait_for_level(LEVEL + 1)
    assert start(cluster.nodes[0], "activated")
    print("ok: runs start at each step, and have an environment after the activation", flush=True)

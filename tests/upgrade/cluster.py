"""Three real nodes, each of which can be replaced by another version."""

import json
import re
import secrets
import time
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from support import TIMEOUT, Server, free_address, run, send, until

IS_LEADER = 'quorate_raft_role{role="leader"}'


def metric(node: Server, series: str) -> float:
    """Returns 0 if the node does not report the series yet."""
    with suppress(ConnectionError):
        text = send(node.ops, "GET /metrics")[1].decode()
        if found := re.search(rf"^{re.escape(series)} (\S+)", text, re.MULTILINE):
            return float(found[1])
    return 0


def restore(backup: Path, old: Path, present: Path, *target: object) -> None:
    """Restores a backup of the corpus with the release, if the clock of this host allows that."""
    command = "cluster", "restore", "work-queue", "--from", backup, *target
    recording = json.loads(backup.with_suffix(".jsonl").read_text().partition("\n")[0])
    behind_ms = recording["time_ms"] - time.time_ns() // 1_000_000
    if behind_ms <= 0:
        run(old, *command)
    else:
        # A restore refuses a backup from the future, and only the present build can move its clock.
        run("env", f"TEST_CLOCK_OFFSET_MS={behind_ms}", present, *command)


class Node(Server):
    """A member of a cluster, whose leader can change at any time on a busy host."""

    def api(self, request: str, body: object = None, headers: Mapping[str, str] = {}) -> Any:
        """Repeats the request with the same idempotency key while the cluster is unavailable."""
        keyed = {"Idempotency-Key": secrets.token_hex(8), **headers}

        def attempt() -> tuple[int, bytes] | None:
            response = send(self.address, request, body, keyed)
            return None if response[0] == 503 else response

        status, text = until(f"{self.address} serves {request}", attempt)
        assert status < 300, f"{request}: {status} {text.decode()}"
        return json.loads(text or "null")


class Cluster:
    """Nodes of one pattern, with Raft or with their log in the database at the URL `store`."""

    def __init__(
        self, stack: ExitStack, pattern: str, directory: Path, *options: object, store: str | None = None
    ) -> None:
        peers = ",".join(f"{node}={free_address(stack)}" for node in (1, 2, 3))
        self.nodes: list[Server] = []
        for number in 1, 2, 3:
            engine = ("--store", store) if store else ("--node-id", number, "--peers", peers)
            self.nodes.append(Node(stack, pattern, directory / f"{pattern}-{number}", *engine, *options))
        self.servers = ",".join(node.url for node in self.nodes)
        # The options with which a restore creates this cluster.
        self.restore_target = ("--store", store) if store else ("--data-dir", self.nodes[0].data, "--node-id", 1)
        self.running: list[Server] = []

    def start(self, quorate: Path, level: int | None = None) -> "Cluster":
        """Starts all nodes, and waits for the level of their restored data, or for the highest one."""
        for node in self.nodes:
            self.launch(node, quorate)
        self.wait_until_ready()
        until("all members report their levels", lambda: all(member["levels"] for member in self.members()))
        # A new cluster activates its highest level just after it becomes ready.
        self.wait_for_level(level or self.highest_level())
        return self

    def launch(self, node: Server, quorate: Path, env: Mapping[str, str] = {}) -> None:
        node.launch(quorate, env)
        self.running.append(node)

    def kill(self, node: Server) -> None:
        node.process.kill()
        node.process.wait()
        self.running.remove(node)

    def stop(self, node: Server) -> None:
        # A backup makes the node take a snapshot, so that the other version reads one as well as the log.
        until("the node takes a snapshot", lambda: send(node.address, "POST /v1/cluster/snapshot")[0] == 200)
        node.stop()
        self.running.remove(node)

    def replace(self, node: Server, quorate: Path, env: Mapping[str, str] = {}) -> None:
        self.stop(node)
        self.launch(node, quorate, env)
        self.wait_until_ready()

    def replace_all(self, quorate: Path) -> None:
        for node in self.leader_last():
            self.replace(node, quorate)

    def leader_last(self) -> list[Server]:
        """Returns the running nodes in the order in which the leader keeps its version longest."""
        leader = until("a node leads", lambda: next((node for node in self.running if metric(node, IS_LEADER)), None))
        return [*(node for node in self.running if node is not leader), leader]

    def members(self) -> list[Any]:
        return list(self.running[0].api("GET /v1/cluster")["members"])

    def wait_until_ready(self) -> None:
        def are_voters() -> bool:
            ready = [member for member in self.members() if (member["state"], member["role"]) == ("ready", "voter")]
            return len(ready) >= len(self.running)

        until("the nodes are ready", lambda: all(node.is_ready() for node in self.running))
        until("the members are ready", are_voters)

    def levels(self) -> set[int]:
        """Returns the active level according to each running node."""
        return {node.api("GET /v1/cluster")["level"] for node in self.running}

    def wait_for_level(self, level: int) -> None:
        until(f"level {level} is active", lambda: self.levels() == {level})

    def highest_level(self) -> int:
        return max(int(member["levels"]["max"]) for member in self.members())

    def check_refuses(self, old: Path, present: Path, env: Mapping[str, str]) -> None:
        """Checks that the released binary cannot take part after an activation."""
        node = self.nodes[2]
        # The node takes a snapshot, and has then applied the activation.
        self.stop(node)
        logged = len(node.log.read_text())
        node.launch(old)
        assert node.process.wait(TIMEOUT) != 0
        log = node.log.read_text()[logged:]
        assert any("ERROR" in line and "newer" in line for line in log.splitlines()), log
        self.launch(node, present, env)
        self.wait_until_ready()

    def value_files(self) -> list[Path]:
        return [file for node in self.nodes for file in node.data.rglob("values-*")]

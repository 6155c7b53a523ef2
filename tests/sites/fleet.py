"""Clusters of real processes, and a command line that knows them as contexts."""

import shlex
import subprocess
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from support import ENVIRONMENT, TIMEOUT, Server, free_address, spawn, until


class Fleet:
    def __init__(self, stack: ExitStack, quorate: Path, directory: Path) -> None:
        self.stack, self.quorate, self.directory = stack, quorate, directory
        self.file = directory / "contexts.toml"
        self.env = {"QUORATE_CONTEXTS_FILE": str(self.file)}
        self.clusters: dict[str, list[Server]] = {}
        self.programs: dict[str, Path] = {}

    def start(
        self, name: str, size: int = 1, *, store: str = "", program: Path | None = None, blobs: str = ""
    ) -> Server:
        """Starts a cluster, and returns its first node. The context `NAME-direct` also names its blob store."""
        url = f"file://{self.directory}/{blobs or name}-blobs"
        peers = ",".join(f"{node + 1}={free_address(self.stack)}" for node in range(size))
        nodes = self.clusters[name] = []
        self.programs[name] = program or self.quorate
        for node in range(size):
            engine = ("--store", store) if store else ("--node-id", node + 1, "--peers", peers)
            data = self.directory / f"{name}{node or ''}"
            nodes.append(Server(self.stack, "work-queue", data, "--blobs", url, *engine))
            nodes[-1].launch(self.programs[name])
        self.wait_until_ready(name)
        servers = f'servers = "{",".join(node.url for node in nodes)}"'
        with self.file.open("a") as file:
            file.write(f'[contexts.{name}]\n{servers}\n[contexts.{name}-direct]\n{servers}\nblobs = "{url}"\n')
        return nodes[0]

    def wait_until_ready(self, name: str) -> None:
        until(f"{name} is ready", lambda: all(node.is_ready() for node in self.clusters[name]))

    def crash(self, name: str, only_leader: bool) -> None:
        """Kills nodes, and starts them again."""
        infos = [(node, node.api("GET /v1/info")) for node in self.clusters[name]]
        leaders = [node for node, info in infos if only_leader and info["leader"] == info["node_id"]]
        for node in leaders or self.clusters[name]:
            node.process.kill()
            node.process.wait()
            node.launch(self.programs[name])
        self.wait_until_ready(name)

    def run(self, line: str, code: int = 0) -> "subprocess.CompletedProcess[str]":
        command, env = [str(self.quorate), *shlex.split(line)], {**ENVIRONMENT, **self.env}
        done = subprocess.run(
            command, env=env, cwd=self.directory, capture_output=True, text=True, timeout=TIMEOUT, check=False
        )
        assert done.returncode == code, f"{line} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
        return done

    def spawn(self, line: str, log: str) -> "subprocess.Popen[bytes]":
        return spawn(self.stack, [self.quorate, *shlex.split(line)], self.directory / log, self.env)


def enqueue(server: Server, queue: str, jobs: Sequence[Any]) -> None:
    for first in range(0, len(jobs), 1000):
        server.api(f"POST /v1/queues/{queue}/jobs", {"jobs": jobs[first : first + 1000]})


def counts(server: Server, queue: str) -> dict[str, int]:
    return dict(server.api(f"GET /v1/queues/{queue}")["counts"])

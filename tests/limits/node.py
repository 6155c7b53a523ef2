"""A server with a cap on its memory, and what its process has used."""

import http.client
import json
import tempfile
import threading
import time
from collections.abc import Mapping
from contextlib import ExitStack, closing
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from support import TIMEOUT, Server, spawn, until

MIB = 1 << 20


@dataclass(frozen=True)
class Usage:
    """The processor time of a process without its children, and the peak of its resident memory."""

    seconds: float
    peak_bytes: int

    @staticmethod
    def of(pid: int) -> "Usage":
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
        return Usage((int(fields[11]) + int(fields[12])) / 100, int(status["VmHWM"].split()[0]) << 10)

    def __sub__(self, before: "Usage") -> "Usage":
        return Usage(self.seconds - before.seconds, self.peak_bytes - before.peak_bytes)


class Leaf(BaseHTTPRequestHandler):
    """A leaf of scatter/gather."""

    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        self.wfile.write(b'HTTP/1.1 200 OK\r\ncontent-length: 11\r\n\r\n{"value":1}')


class Leaves(ThreadingHTTPServer):
    request_queue_size = 4_096


class Node(Server):
    """One node, whose data is in memory so that no disk sets the pace. An allocation beyond `memory` ends it."""

    def __init__(self, stack: ExitStack, quorate: Path, pattern: str, memory: int) -> None:
        self.capped = ["prlimit", f"--data={memory}", quorate]
        self.dir = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm")))
        super().__init__(stack, pattern, self.dir / "data")
        (self.dir / "blobs").mkdir()
        self.env = {
            "QUORATE_BLOBS": f"file://{self.dir}/blobs",
            "QUORATE_MEMORY_BYTES": str(memory),
            "QUORATE_SERVERS": self.url,
            "TMPDIR": str(self.dir),
            # The allocator would otherwise reserve address space that counts toward the cap.
            "MIMALLOC_ARENA_RESERVE": "32MiB",
        }
        self.process = spawn(stack, [*self.capped, *self.arguments], self.log, self.env)
        until(f"the {pattern} is ready", self.is_ready)
        self.connection = stack.enter_context(closing(http.client.HTTPConnection(self.address, timeout=TIMEOUT)))

    def restart(self, role: str, *options: str) -> None:
        """Starts the node again with another subcommand than `serve`."""
        self.connection.close()
        self.stop()
        self.process = spawn(self.stack, [*self.capped, role, *self.arguments[1:], *options], self.log, self.env)
        until(f"the {role} is ready", self.is_ready)

    def usage(self) -> Usage:
        return Usage.of(self.process.pid)

    def work(self, *arguments: str) -> int:
        """Starts a worker of the queue `q` with the same cap, and returns the ID of its process."""
        return spawn(self.stack, [*self.capped, "work", "q", *arguments], self.dir / "worker.log", self.env).pid

    def finish(self, job: str) -> Any:
        """Waits until an attempt of a job has ended, and returns the job."""
        for _ in range(10 * TIMEOUT):
            view = self.api(f"GET /v1/jobs/{job}?wait_ms=100")
            if view["state"] not in ("ready", "leased"):
                break
        return view

    def leaves(self, leaf: type[Leaf]) -> str:
        """Starts a server for any number of leaves, and returns its URL."""
        server = self.stack.enter_context(Leaves(("127.0.0.1", 0), leaf))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.stack.callback(server.shutdown)
        return f"http://127.0.0.1:{server.server_port}"

    def api(self, request: str, body: object = None, headers: Mapping[str, str] = {}) -> Any:
        status, text = self.send(request, body, headers)
        assert status < 300, f"{request}: {status} {text.decode()}"
        return json.loads(text or "null")

    def send(self, request: str, body: object = None, headers: Mapping[str, str] = {}) -> tuple[int, bytes]:
        """Sends a request on a connection that stays open. `waited` is then the time from its end to the response."""
        method, path = request.split()
        data = body if body is None or isinstance(body, bytes) else json.dumps(body, separators=(",", ":")).encode()
        try:
            self.connection.request(method, path, data, {"Content-Type": "application/json", **headers})
        except ConnectionError:
            # The server may refuse a request before it has received all of it.
            pass
        sent = time.monotonic()
        response = self.connection.getresponse()
        self.waited = time.monotonic() - sent
        text = response.read()
        if response.status >= 400:
            self.connection.close()
        return response.status, text

"""Real processes of Quorate and of Python, and a proxy that loses or delays responses."""

import http.client
import json
import logging
import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import unittest
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")

QUORATE = os.environ.get("QUORATE", "quorate")
# Ends a test that hangs. It is long, because the host may be busy.
TIMEOUT = 120.0
_reserved: list[socket.socket] = []

for _name in [name for name in os.environ if name.startswith("QUORATE_")]:
    del os.environ[_name]
logging.getLogger("quorate").addHandler(logging.NullHandler())


def until(condition: Callable[[], T | None]) -> T:
    """Waits until the function returns a true value, and returns it."""
    end = time.monotonic() + TIMEOUT
    while not (value := condition()):
        assert time.monotonic() < end, "the condition did not become true"
        time.sleep(0.02)
    return value


def free_addresses(count: int) -> list[str]:
    """Reserves ports. A server can listen on them, but Linux does not choose them for other sockets."""
    sockets = [socket.socket() for _ in range(count)]
    for reserved in sockets:
        _reserved.append(reserved)
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
    return [f"127.0.0.1:{reserved.getsockname()[1]}" for reserved in sockets]


def api(server: str, method: str, path: str, body: object = None) -> Any:
    """Sends a request without the package."""
    with closing(http.client.HTTPConnection(server, timeout=TIMEOUT)) as connection:
        data = body if body is None or isinstance(body, bytes) else json.dumps(body)
        connection.request(method, path, data, {"Content-Type": "application/json"})
        response = connection.getresponse()
        text = response.read()
    assert response.status < 300, text
    return json.loads(text)


def is_ready(ops: str) -> bool:
    with suppress(OSError), closing(http.client.HTTPConnection(ops, timeout=TIMEOUT)) as connection:
        connection.request("GET", "/readyz")
        return connection.getresponse().status == 200
    return False


def _state_and_parent(process: int | str) -> tuple[str, int]:
    try:
        state, parent, *_ = Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return "Z", 0
    return state, int(parent)


def has_ended(process: int | str) -> bool:
    return _state_and_parent(process)[0] == "Z"


class Process:
    """A process whose stdout and stderr are in one file."""

    def __init__(self, command: Sequence[str], directory: Path, env: Mapping[str, str]) -> None:
        with tempfile.NamedTemporaryFile(dir=directory, suffix=".log", delete=False) as log:
            self._log = Path(log.name)
            self._child = subprocess.Popen(
                command, cwd=directory, env={**os.environ, **env}, stdout=log, stderr=log, start_new_session=True
            )
        self.pid = self._child.pid

    def family(self) -> list[int]:
        """Returns the IDs of this process and of its descendants."""
        parents = {int(name): _state_and_parent(name)[1] for name in os.listdir("/proc") if name.isdigit()}
        found = [self.pid]
        for member in found:
            found.extend(process for process, parent in parents.items() if parent == member)
        return found

    @property
    def output(self) -> str:
        return self._log.read_text()

    def expect(self, text: str) -> None:
        until(lambda: self._child.poll() is not None or text in self.output)
        assert text in self.output, self.output

    def signal(self, number: int) -> None:
        self._child.send_signal(number)

    def finish(self) -> str:
        """Waits for a successful exit, and returns the output."""
        assert self._child.wait(TIMEOUT) == 0, self.output
        return self.output

    def kill(self) -> None:
        if self._child.poll() is None:
            os.killpg(self._child.pid, signal.SIGKILL)
        self._child.wait()


class Test(unittest.TestCase):
    """A test with a directory, whose processes end with it."""

    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory(prefix="quorate-python-")
        self.addCleanup(directory.cleanup)
        self.dir = Path(directory.name)

    def start(self, *command: str, **env: str) -> Process:
        process = Process(command, self.dir, env)
        self.addCleanup(process.kill)
        return process

    def python(self, *arguments: str, **env: str) -> Process:
        return self.start(sys.executable, "-u", *arguments, **env)

    def dev(self, *arguments: str) -> tuple[str, str]:
        """Starts `quorate dev`, and returns the addresses of the work queue and of leader election."""
        queue, election, ops = free_addresses(3)
        listen = ["--listen", queue, "--election-listen", election, "--ops-listen", ops]
        process = self.start(QUORATE, "dev", *listen, *arguments)
        process.expect("the work queue is ready")
        process.expect("leader election is ready")
        return queue, election

    def cluster(self, pattern: str) -> dict[str, Process]:
        """Starts three replicas, and returns them by their addresses, with the leader first."""
        addresses = free_addresses(9)
        servers, ops, peers = addresses[:3], addresses[3:6], addresses[6:]
        members = ",".join(f"{index + 1}={peer}" for index, peer in enumerate(peers))
        nodes = [
            self.start(
                *(QUORATE, "serve", pattern, "--data-dir", f"node-{index}", "--node-id", str(index + 1)),
                *("--listen", servers[index], "--ops-listen", ops[index]),
                *("--peer-listen", peers[index], "--peers", members),
            )
            for index in range(3)
        ]
        until(lambda: all(map(is_ready, ops)))
        leader = until(lambda: api(servers[0], "GET", "/v1/info")["leader"])["node_id"] - 1
        return {servers[index % 3]: nodes[index % 3] for index in range(leader, leader + 3)}

    def proxy(
        self, server: str, deliver: Callable[[str, bytes], bool], accept: Callable[[str, bytes], bool] | None = None
    ) -> str:
        """Starts a proxy, and returns its address. It drops a response unless `deliver(path, body)` is true.

        `accept` does the same for a request.
        """

        class Handler(BaseHTTPRequestHandler):
            def forward(self) -> None:
                request = self.rfile.read(int(self.headers["Content-Length"] or 0))
                if accept and not accept(self.path, request):
                    return
                with suppress(OSError), closing(http.client.HTTPConnection(server, timeout=TIMEOUT)) as connection:
                    connection.request(self.command, self.path, request, dict(self.headers))
                    response = connection.getresponse()
                    body = response.read()
                    if deliver(self.path, body):
                        self.send_response_only(response.status)
                        self.end_headers()
                        self.wfile.write(body)

            do_GET = do_POST = do_PUT = do_DELETE = forward

        proxy = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=proxy.serve_forever, args=[0.02], daemon=True).start()
        self.addCleanup(proxy.server_close)
        self.addCleanup(proxy.shutdown)
        return f"127.0.0.1:{proxy.server_port}"

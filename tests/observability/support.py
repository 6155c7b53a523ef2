"""Processes, requests and waits for the tests."""

import contextlib
import http.server
import json
import os
import socket
import subprocess
import tempfile
import threading
import time
import urllib.request
from pathlib import Path

QUORATE = os.environ["QUORATE"]
ROOT = Path(__file__).parents[2]
FILES = ROOT / "deploy/observability"
# The limit on each wait in seconds. It is long, because the host may be busy.
TIMEOUT = 120


def wait_for(what, probe):
    """Returns the first true result of `probe`. A server that does not respond counts as false."""
    end, last = time.monotonic() + TIMEOUT, None
    while time.monotonic() < end:
        try:
            if last := probe():
                return last
        except OSError as error:
            last = error
        time.sleep(0.1)
    raise AssertionError(f"timeout: {what}: {last}")


def send(address, method, path, body=None, headers=None, tls=None):
    """Returns the headers and the text of the response."""
    data = None if body is None else json.dumps(body).encode()
    headers = {"content-type": "application/json", **(headers or {})}
    request = urllib.request.Request(f"{'https' if tls else 'http'}://{address}{path}", data, headers, method=method)
    with urllib.request.urlopen(request, timeout=TIMEOUT, context=tls) as response:
        return response.headers, response.read().decode()


def call(*request, **options):
    """Returns the JSON of the response."""
    return json.loads(send(*request, **options)[1] or "null")


class Processes(contextlib.ExitStack):
    """A temporary directory, and the processes that are killed before it is removed."""

    def __init__(self):
        super().__init__()
        self.dir = Path(self.enter_context(tempfile.TemporaryDirectory()))

    def address(self):
        """Returns a free address. A socket that does not listen reserves it, and lets a server bind it too."""
        reserved = self.enter_context(socket.socket())
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{reserved.getsockname()[1]}"

    def start(self, *command):
        """Starts a process without the settings of the caller's shell. It logs only errors."""
        variables = {name: value for name, value in os.environ.items() if not name.startswith("QUORATE")}
        process = subprocess.Popen([str(word) for word in command], env={**variables, "RUST_LOG": "error"}, cwd=self.dir)
        self.callback(process.wait)
        self.callback(process.kill)
        return process

    def start_leaves(self, delay, body):
        """Starts a server that responds to each POST with the JSON `body` after `delay(path)` seconds. Returns its URL."""

        class Leaf(http.server.BaseHTTPRequestHandler):
            protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

            def do_POST(self):
                self.rfile.read(int(self.headers["content-length"]))
                time.sleep(delay(self.path))
                self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: %d\r\n\r\n%b" % (len(body), body))

        server = self.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Leaf))
        server.handle_error = lambda *_: None
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.callback(server.shutdown)
        return f"http://127.0.0.1:{server.server_port}"


class Container:
    """A server or sidecar."""

    def __init__(self, processes, *arguments):
        self.processes, self.api, self.ops = processes, processes.address(), processes.address()
        self.command = [QUORATE, *arguments, "--listen", self.api, "--ops-listen", self.ops]
        self.start()

    def start(self):
        self.process = self.processes.start(*self.command)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def ready(self):
        wait_for(f"{self.command} is ready", lambda: send(self.ops, "GET", "/readyz"))
        return self

    def metrics(self):
        """Returns the value of each series."""
        lines = send(self.ops, "GET", "/metrics")[1].splitlines()
        return {series: float(value) for series, _, value in (line.rpartition(" ") for line in lines if line[0] != "#")}


def replicas(processes, pattern):
    """Starts a cluster of three replicas."""
    peers = ",".join(f"{node}={processes.address()}" for node in (1, 2, 3))
    return [
        Container(processes, "serve", pattern, "--node-id", node, "--peers", peers, "--data-dir", f"{pattern}-{node}")
        for node in (1, 2, 3)
    ]

"""Real processes of Quorate, and requests to them."""

import http.client
import json
import os
import socket
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
# Ends a test that hangs. It is long, because the host may be busy.
TIMEOUT = 120
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("QUORATE_")}


def until(what: str, condition: Callable[[], T | None]) -> T:
    """Waits until the function returns a true value, and returns it."""
    end = time.monotonic() + TIMEOUT
    while not (value := condition()):
        assert time.monotonic() < end, f"timeout: {what}"
        time.sleep(0.05)
    return value


def free_address(stack: ExitStack) -> str:
    """Reserves a port. A server can listen on it, but Linux does not choose it for other sockets."""
    reserved = stack.enter_context(socket.socket())
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reserved.bind(("127.0.0.1", 0))
    return f"127.0.0.1:{reserved.getsockname()[1]}"


def send(address: str, request: str, body: object = None, headers: Mapping[str, str] = {}) -> tuple[int, bytes]:
    """Sends a request such as `GET /path`. A body that is not bytes is encoded as JSON."""
    method, path = request.split()
    data = body if body is None or isinstance(body, bytes) else json.dumps(body, separators=(",", ":"))
    with closing(http.client.HTTPConnection(address, timeout=TIMEOUT)) as connection:
        connection.request(method, path, data, {"Content-Type": "application/json", **headers})
        response = connection.getresponse()
        return response.status, response.read()


def run(*command: object, code: int = 0) -> str:
    """Runs a command that must exit with this code. Returns its stdout, and also its stderr if the code is not 0."""
    done = subprocess.run(
        [str(part) for part in command], env=ENVIRONMENT, capture_output=True, text=True, timeout=TIMEOUT, check=False
    )
    assert done.returncode == code, f"{command} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout + done.stderr if code else done.stdout


def spawn(
    stack: ExitStack, command: Sequence[object], log: Path, env: Mapping[str, str] = {}, out: Path | None = None
) -> "subprocess.Popen[bytes]":
    """Starts a process that is killed when the stack is closed."""
    with log.open("ab") as stderr, (out or log).open("ab") as stdout:
        arguments = [str(part) for part in command]
        process = subprocess.Popen(
            arguments, env={**ENVIRONMENT, **env}, stdin=subprocess.PIPE, stdout=stdout, stderr=stderr
        )
    stack.enter_context(process)
    stack.callback(process.kill)
    return process


class Server:
    """A server on one data directory. Each start can use another binary."""

    def __init__(self, stack: ExitStack, pattern: str, data: Path, *options: object) -> None:
        self.stack, self.data, self.log = stack, data, data.with_suffix(".log")
        self.address, self.ops = free_address(stack), free_address(stack)
        self.url = f"http://{self.address}"
        storage = [] if pattern == "scatter-gather" else ["--data-dir", data]
        self.arguments = ["serve", pattern, *storage, "--listen", self.address, "--ops-listen", self.ops]
        self.arguments += options

    def launch(self, quorate: Path, env: Mapping[str, str] = {}) -> None:
        self.process = spawn(self.stack, [quorate, *self.arguments], self.log, env)

    def is_ready(self) -> bool:
        assert self.process.poll() is None, f"the server has exited:\n{self.log.read_text()[-2000:]}"
        with suppress(OSError):
            return send(self.ops, "GET /readyz")[0] == 200
        return False

    def start(self, quorate: Path, env: Mapping[str, str] = {}) -> "Server":
        self.launch(quorate, env)
        until(f"the server of {self.data} is ready", self.is_ready)
        return self

    def stop(self) -> None:
        self.process.terminate()
        assert self.process.wait(TIMEOUT) == 0, self.log.read_text()[-2000:]

    def api(self, request: str, body: object = None, headers: Mapping[str, str] = {}) -> Any:
        """Sends a request that must succeed, and returns its JSON."""
        status, text = send(self.address, request, body, headers)
        assert status < 300, f"{request}: {status} {text.decode()}"
        return json.loads(text or "null")

    def list_all(self, path: str) -> list[Any]:
        pages = [self.api(f"GET {path}?page_size=1000")]
        while token := pages[-1]["next_page_token"]:
            pages.append(self.api(f"GET {path}?page_size=1000&page_token={token}"))
        return [item for page in pages for item in page["items"]]

    def enqueue(self, queue: str, **job: object) -> str:
        return str(self.api(f"POST /v1/queues/{queue}/jobs", job)["jobs"][0]["id"])

    def lease(self, queue: str, **options: object) -> Any:
        """Leases the next job for a day."""
        request = {"worker": "test", "lease_ms": 86_400_000, "wait_ms": 10_000, **options}
        response = self.api(f"POST /v1/queues/{queue}/leases", request)
        [lease] = response["leases"]
        # The first heartbeat claims the lease.
        self.api("POST /v1/workers/test/heartbeat", {"session": response["session"], "leases": [lease["lease_id"]]})
        return lease

    def settle(self, queue: str, verb: str, **body: object) -> Any:
        """Leases the next job, and completes, fails or releases it."""
        lease = self.lease(queue)
        self.api(f"POST /v1/leases/{lease['lease_id']}/{verb}", body)
        return lease

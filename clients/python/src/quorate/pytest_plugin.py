"""The pytest fixture `quorate_server`, which gives a test a private `quorate dev`.

pytest loads this module in every run, so it has no hooks, and does nothing until a test requests the fixture.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from ._servers import redirects

__all__ = ["Server", "private_server", "quorate_server"]

# The start takes a fraction of a second, unless the host is overloaded.
_START_TIMEOUT = 30.0
# The names with which `quorate dev` announces its APIs, by their default ports, in the order of the fields of `Server`.
_APIS = {7072: "the work queue", 7071: "leader election", 7073: "scatter/gather"}


class Server(NamedTuple):
    """The addresses of a private server, each as `http://127.0.0.1:PORT`."""

    work_queue: str
    leader_election: str
    scatter_gather: str


@pytest.fixture
def quorate_server() -> Iterator[Server]:
    """A new, empty `quorate dev` for this test, to which every client of the package sends its requests."""
    with private_server() as server:
        yield server


@contextmanager
def private_server() -> Iterator[Server]:
    """Does the same as `quorate_server`, for a fixture with a wider scope."""
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="quorate-pytest-")))
        server = stack.enter_context(_dev(_find_program(), directory))
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        for port, address in zip(_APIS, server):
            patch.setitem(redirects, port, address)
        # The token and the certificates are those of another cluster.
        for name in [name for name in os.environ if name.startswith("QUORATE_SERVERS_")]:
            patch.delenv(name)
        patch.delenv("QUORATE_CONTEXT", raising=False)
        patch.setenv("QUORATE_SERVERS", server.work_queue)
        yield server


def _find_program() -> str:
    if named := os.environ.get("QUORATE"):
        program = shutil.which(named)
        problem = f"the variable QUORATE is {named!r}, which is not a program; set it to the path of `quorate`"
    else:
        program = shutil.which("quorate", path=os.path.dirname(sys.executable)) or shutil.which("quorate")
        problem = (
            f"the program `quorate` is neither next to {sys.executable} nor on PATH; install it "
            "(https://github.com/quorate/quorate#install), or set the variable QUORATE to its path"
        )
    if program is None:
        pytest.fail(problem, pytrace=False)
    return os.path.abspath(program)


@contextmanager
def _dev(program: str, directory: Path) -> Iterator[Server]:
    # The system chooses the ports, so that parallel runs cannot choose the same ones.
    command = [program, "dev", "--listen", "127.0.0.1:0", "--ops-listen", "127.0.0.1:0"]
    command += ["--blobs", (directory / "blobs").as_uri()]
    # These variables could name the data, the store or the collector of a real cluster.
    env = {name: value for name, value in os.environ.items() if not name.startswith(("QUORATE_", "OTEL_"))}
    log = directory / "log"
    with (
        log.open("wb") as output,
        _process(command, cwd=directory, env=env, stdin=subprocess.DEVNULL, stdout=output, stderr=output) as server,
        # If pytest is killed, the pipe closes, and the shell ends the server.
        _process(["/bin/sh", "-c", f"read _; kill -KILL {server.pid}"], stdin=subprocess.PIPE),
    ):
        yield _wait_until_ready(program, server, log)


@contextmanager
def _process(command: list[str], **options: Any) -> Iterator["subprocess.Popen[bytes]"]:
    """Runs a process in its own session, so that the fixtures of the application can still reach it after Ctrl-C."""
    with subprocess.Popen(command, start_new_session=True, **options) as process:
        try:
            yield process
        finally:
            process.kill()


def _wait_until_ready(program: str, server: "subprocess.Popen[bytes]", log: Path) -> Server:
    end = time.monotonic() + _START_TIMEOUT
    while True:
        status, output = server.poll(), log.read_text(errors="replace")
        ready = dict(re.findall(r"quorate dev: (.+?) is ready.*\s+API +(http://\S+)\s", output))
        if status is not None:
            pytest.fail(f"`{program} dev` exited with status {status}:\n{output}", pytrace=False)
        if ready.keys() >= set(_APIS.values()):
            return Server(*(ready[name] for name in _APIS.values()))
        if time.monotonic() > end:
            pytest.fail(f"`{program} dev` is not ready after {_START_TIMEOUT:g} s:\n{output}", pytrace=False)
        time.sleep(0.005)

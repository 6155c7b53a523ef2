"""Starts and informs the *keeper*, a small child process that renews leases while this interpreter is blocked.

A handler that holds the interpreter lock, or a greenlet that does not yield, stops all threads of the package. So each
lease is in shared memory before its handler starts. The keeper sends nothing while the threads are on time.
"""

import atexit
import math
import os
import pickle
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import suppress
from typing import IO

from ._boards import FILE_BYTES, Boards, Renewal
from ._client import Client, log
from ._io import BLOCKING
from ._time import now

# The longest time for which a worker waits for the keeper before it requests jobs.
START_SECONDS = 10.0
# The pause after a start that has failed.
RESTART_SECONDS = 600.0

# A service manager signals all processes, but leases are needed until the worker ends. The program imports nothing from
# the current directory, and only a part of the package.
_PROGRAM = (
    "import sys; sys.path = list(filter(None, sys.path)); import signal; "
    "ignored = 'SIGINT SIGTERM SIGHUP SIGQUIT SIGUSR1 SIGUSR2 SIGBREAK'.split(); "
    "[signal.signal(it, signal.SIG_IGN) for it in signal.Signals if it.name in ignored]; "
    "sys.modules[sys.argv[1]] = package = type(sys)(sys.argv[1]); package.__path__ = [sys.argv[2]]; "
    "__import__(sys.argv[1] + '._keeper_process', fromlist=['main']).main(int(sys.argv[3]))"
)


def _interpreter() -> str:
    """In uWSGI or a frozen application, `sys.executable` is that program."""
    if "python" in (name := os.path.basename(sys.executable or "").lower()) or name.startswith("pypy"):
        return sys.executable
    return os.path.join(sys.exec_prefix, "bin", f"python3.{sys.version_info.minor}")


def _shared_file() -> IO[bytes]:
    """A container may have no directory to which it can write."""
    if sys.platform == "linux":
        with suppress(AttributeError, OSError):
            return open(os.memfd_create("quorate-keeper"), "r+b")
    return tempfile.TemporaryFile()


class _Child:
    def __init__(self) -> None:
        command = [_interpreter(), "-S", "-c", _PROGRAM, str(__package__), os.path.dirname(__file__), str(os.getpid())]
        with _shared_file() as file:
            file.truncate(FILE_BYTES)
            self.boards = Boards(file.fileno())
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=file, bufsize=0)

    @property
    def has_started(self) -> bool:
        return self.boards.renewed.read() is not None

    def disconnect(self) -> None:
        assert self.process.stdin
        self.process.stdin.close()


class Keeper:
    """There is one for each process. Its child runs from the first worker until the exit."""

    def __init__(self) -> None:
        self._reset()
        atexit.register(self._exit)
        if sys.platform != "win32":
            os.register_at_fork(after_in_child=self._after_fork)

    def _reset(self) -> None:
        self._lock = threading.RLock()
        self._child: _Child | None = None
        self._next_start = -math.inf
        self._clients: dict[int, bytes] = {}
        self._renewals: dict[int, list[Renewal]] = {}

    def start(self) -> None:
        """Starts the child unless it runs."""
        with self._lock:
            if (child := self._child) and (code := child.process.poll()) is not None:
                self._child = None
                child.disconnect()
                if code >= 0 and not child.has_started:
                    self._report_failed_start(f"its exit code is {code}")
            if not self._child and now() >= self._next_start:
                try:
                    child = _Child()
                except Exception as error:
                    return self._report_failed_start(error)
                child.boards.clients.write(self._clients)
                child.boards.renewals.write(self._renewals)
                self._child = child

    def _report_failed_start(self, reason: object) -> None:
        self._next_start = now() + RESTART_SECONDS
        advice = "a handler that blocks the interpreter for a whole lease can run again, so use a longer lease"
        log.warning("the process that renews leases cannot start: %s; %s", reason, advice)

    def wait_until_started(self, stopping: threading.Event) -> None:
        end = now() + START_SECONDS
        while (child := self._child) and not (child.has_started or stopping.is_set()) and now() < end:
            time.sleep(0.01)
            self.start()

    def keep(self, owner: object, client: Client, renewals: list[Renewal]) -> None:
        """Replaces the renewals of an owner, whose client never changes. Its last call must have none."""
        key = id(owner)
        with self._lock:
            owners = len(self._clients)
            if not renewals:
                self._clients.pop(key, None)
                self._renewals.pop(key, None)
            else:
                self._renewals[key] = renewals
                if key not in self._clients:
                    self._clients[key] = pickle.dumps(Client(client.servers.for_keeper(), BLOCKING, client.timeout))
            if self._child:
                if len(self._clients) != owners:
                    self._child.boards.clients.write(self._clients)
                self._child.boards.renewals.write(self._renewals)

    def renewed(self, lease_id: str) -> float:
        """Returns the start of the last heartbeat with which the keeper has renewed a lease."""
        child = self._child
        return (child and child.boards.renewed.read() or {}).get(lease_id, -math.inf)

    def _after_fork(self) -> None:
        if child := self._child:
            child.disconnect()
            child.boards.memory.close()
            # The process is not a child of this one.
            child.process.returncode = 0
        self._reset()

    def _exit(self) -> None:
        self._next_start = math.inf
        if child := self._child:
            child.disconnect()
            child.process.kill()
            with suppress(Exception):
                child.process.wait(1)


keeper = Keeper()

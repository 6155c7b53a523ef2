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
START_SECONDS = 10.0
RESTART_SECONDS = 600.0
_PROGRAM = "import sys; sys.path = list(filter(None, sys.path)); import signal; ignored = 'SIGINT SIGTERM SIGHUP SIGQUIT SIGUSR1 SIGUSR2 SIGBREAK'.split(); [signal.signal(it, signal.SIG_IGN) for it in signal.Signals if it.name in ignored]; sys.modules[sys.argv[1]] = package = type(sys)(sys.argv[1]); package.__path__ = [sys.argv[2]]; __import__(sys.argv[1] + '._keeper_process', fromlist=['main']).main(int(sys.argv[3]))"

def _interpreter() -> str:
    ...

def _shared_file() -> IO[bytes]:
    ...

class _Child:

    def __init__(self) -> None:
        command = [_interpreter(), '-S', '-c', _PROGRAM, str(__package__), os.path.dirname(__file__), str(os.getpid())]
        with _shared_file() as file:
            file.truncate(FILE_BYTES)
            self.boards = Boards(file.fileno())
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=file, bufsize=0)

    @property
    def has_started(self) -> bool:
        ...

    def disconnect(self) -> None:
        ...

class Keeper:
    """There is one for each process. Its child runs from the first worker until the exit."""

    def __init__(self) -> None:
        self._reset()
        atexit.register(self._exit)
        if sys.platform != 'win32':
            os.register_at_fork(after_in_child=self._after_fork)

    def _reset(self) -> None:
        ...

    def start(self) -> None:
        ...

    def _report_failed_start(self, reason: object) -> None:
        ...

    def wait_until_started(self, stopping: threading.Event) -> None:
        ...

    def keep(self, owner: object, client: Client, renewals: list[Renewal]) -> None:
        ...

    def renewed(self, lease_id: str) -> float:
        ...

    def _after_fork(self) -> None:
        ...

    def _exit(self) -> None:
        ...
keeper = Keeper()

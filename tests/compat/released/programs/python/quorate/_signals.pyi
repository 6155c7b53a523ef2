"""Catches the first SIGINT or SIGTERM of this process, but not those of its forked children."""
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import BrokenExecutor
from contextlib import contextmanager
from subprocess import CalledProcessError
from typing import Any
SPREAD_SECONDS = 1.0
_SIGNALED = [code for number in (signal.SIGINT, signal.SIGTERM) for code in (-number, 128 + number)]
_CAUSES_MAX = 16
_replaced: dict[int, Any] = {}
_forking = threading.local()

@contextmanager
def first_signal(until_exit: bool=False) -> Iterator[Callable[[], bool]]:
    ...

def is_end_of_child(error: BaseException | None) -> bool:
    ...

def _restore() -> None:
    ...
if sys.platform != 'win32':

    def _block() -> None:
        ...

    def _unblock() -> None:
        ...
    os.register_at_fork(after_in_child=_restore)
    os.register_at_fork(before=_block, after_in_parent=_unblock, after_in_child=_unblock)

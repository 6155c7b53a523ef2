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

# The longest time between the arrivals of one signal at the processes of a service.
SPREAD_SECONDS = 1.0
# The return codes of a process that SIGINT or SIGTERM has ended, and of a shell that has started it.
_SIGNALED = [code for number in (signal.SIGINT, signal.SIGTERM) for code in (-number, 128 + number)]
# The causes of an exception can form a cycle.
_CAUSES_MAX = 16
# The handlers that are replaced at present, by signal.
_replaced: dict[int, Any] = {}
_forking = threading.local()


@contextmanager
def first_signal(until_exit: bool = False) -> Iterator[Callable[[], bool]]:
    """Yields a function that returns whether a signal has arrived. Only the main thread can catch signals.

    With `until_exit`, the signal is also caught after the block, while the exit handlers run.
    """
    if threading.current_thread() is not threading.main_thread():
        yield lambda: False
        return
    has_arrived = False

    def on_signal(*_: object) -> None:
        # A signal handler must not take a lock, which the interrupted code may hold.
        nonlocal has_arrived
        has_arrived = True
        _restore()

    try:
        for number in signal.SIGINT, signal.SIGTERM:
            _replaced[number] = signal.getsignal(number) or signal.SIG_DFL
            signal.signal(number, on_signal)
        yield lambda: has_arrived
    finally:
        if not until_exit:
            _restore()


def is_end_of_child(error: BaseException | None) -> bool:
    """Whether an error, or one of its causes, reports a child process that such a signal may have ended."""
    for _ in range(_CAUSES_MAX):
        if isinstance(error, BrokenExecutor):
            return True
        if isinstance(error, CalledProcessError):
            return error.returncode in _SIGNALED
        if error is None:
            break
        error = error.__cause__ or error.__context__
    return False


def _restore() -> None:
    for number, handler in list(_replaced.items()):
        signal.signal(number, handler)
    _replaced.clear()


if sys.platform != "win32":

    def _block() -> None:
        """Delays the signals of a child until it has restored its handlers."""
        numbers = set(_replaced)
        _forking.blocked = numbers - signal.pthread_sigmask(signal.SIG_BLOCK, numbers)

    def _unblock() -> None:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _forking.blocked)

    os.register_at_fork(after_in_child=_restore)
    os.register_at_fork(before=_block, after_in_parent=_unblock, after_in_child=_unblock)

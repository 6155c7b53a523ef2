"""A process that runs one job after the other for its parent.

The child reads the end of its lease from shared memory, which works even after a handler has kept the interpreter lock.
The parent sends the reason if the lease ends early, and kills a child that continues.
"""
import asyncio
import multiprocessing
import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from multiprocessing.connection import Connection
from queue import SimpleQueue
from typing import Any
from ._attempt import RELEASE, Attempt, Outcome
from ._client import log
from ._errors import CancelReason
from ._exceptions import failure, stopped
from ._handler import Handler
from ._holder import Holder
from ._io import run
from ._lease import Lease
from ._session import HEARTBEAT_SECONDS
from ._signals import SPREAD_SECONDS, first_signal
from ._time import now
from ._worker import Worker
KILL_SECONDS = 1.0
EXIT_SECONDS = 5.0
FORWARD_SECONDS = 0.05
PR_SET_PDEATHSIG = 1
Load = Callable[[], Sequence[Worker[Any]]]

class _SharedLease(Lease[CancelReason]):

    def __init__(self, shared: Any) -> None:
        super().__init__(0, 'expired', 'forked')
        self._shared = shared

    @property
    def until(self) -> float:
        ...

class Child:
    """The parent's side of a child process."""

    def __init__(self, load: Load) -> None:
        context = multiprocessing.get_context('spawn')
        self._pipe, its_end = context.Pipe()
        self._until = context.RawValue('d')
        self._is_stopping = context.RawValue('b')
        arguments = [load, its_end, self._until, self._is_stopping]
        self._process = context.Process(target=_child_main, args=arguments, name='quorate-worker')
        self._process.start()
        its_end.close()

    def is_alive(self) -> bool:
        ...

    def wait_until_ready(self) -> object:
        ...

    def execute(self, worker: int, holder: Holder, attempt: Attempt) -> Outcome:
        ...

    def _follow(self, worker: int, holder: Holder, attempt: Attempt) -> Outcome | None:
        ...

    def end(self, patience: float) -> None:
        ...

    def kill(self) -> None:
        ...

def _child_main(load: Load, pipe: Connection, until: Any, is_stopping: Any) -> None:
    ...

async def _execute_on_loop(handler: Handler, attempt: Attempt) -> Outcome:
    ...

async def _end_tasks() -> None:
    ...

def _listen(pipe: Connection, until: Any, tasks: 'SimpleQueue[tuple[int, Attempt] | None]') -> None:
    ...

def _report_progress(running: list[Callable[[], None]]) -> None:
    ...

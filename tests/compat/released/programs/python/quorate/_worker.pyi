"""Runs a handler for each job of a queue, in threads or on an event loop.

A lease is released only after its handler has returned.
"""
import asyncio
import contextvars
import os
import threading
import weakref
from collections.abc import Callable, Sequence
from functools import partial
from queue import SimpleQueue
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeVar
from ._annotations import is_async
from ._attempt import RELEASE, Attempt, Outcome
from ._handler import Handler
from ._holder import Holder, Options
from ._hooks import Hook
from ._io import in_thread, notify, run
from ._job import BaseJob
from ._signals import first_signal
from ._slots import Slots
if TYPE_CHECKING:
    from typing_extensions import Self
Result = TypeVar('Result')
_scheduling: 'weakref.WeakSet[Worker[Any]]' = weakref.WeakSet()
is_importing = contextvars.ContextVar('is_importing', default=False)

class Engine(Protocol):
    """One run of a worker."""
    holder: Holder

    def start(self) -> None:
        ...

    def shut_down(self) -> None:
        ...

class Worker(Generic[Result]):
    """The result of the decorator `Queue.worker`.

    `run` runs it in the foreground, and `with` or `async with` in the background. With `async with`, an async handler
    runs on the current event loop, and otherwise on a loop of its own.
    """

    def __init__(self, handler: Callable[[Any], Result], options: Options) -> None:
        self._function: Callable[[Any], Result] = handler._function if isinstance(handler, Worker) else handler
        self._options = options
        self._slots = 1
        self._hooks: Sequence[Hook] = ()
        self._engine: Engine | None = None
        self._must_stop = False

    def __call__(self, job: BaseJob[Any]) -> Result:
        ...

    def run(self) -> None:
        ...

    def stop(self) -> None:
        ...

    def __enter__(self) -> 'Self':
        ...

    def __exit__(self, *_: object) -> None:
        ...

    async def __aenter__(self) -> 'Self':
        ...

    async def __aexit__(self, *_: object) -> None:
        ...

    def _own_engine(self) -> Engine | None:
        ...

    def _handler(self, is_stopping: Callable[[], bool]) -> Handler:
        ...

    def _local(self, loop: asyncio.AbstractEventLoop | None) -> Engine:
        ...

    def _claim_schedules(self) -> None:
        ...

    def _schedules(self) -> list[tuple[tuple[str, str], object]]:
        ...

    def _start(self, engine: Engine) -> Engine:
        ...

def run_workers(workers: Sequence[Worker[Any]], engine_of: Callable[[Worker[Any]], Engine] | None=None) -> None:
    ...

def _shut_down_all(workers: list[Worker[Any]]) -> None:
    ...

class _Threads:
    """Has a thread for each slot that it has used."""

    def __init__(self, worker: Worker[Any]) -> None:
        self._ready: SimpleQueue[Attempt | None] = SimpleQueue()
        self._slots, self._count = (Slots(worker._slots), 0)
        self.holder = Holder(worker._options, self._slots, self._begin)
        self._handler = worker._handler(self.holder.stopping.is_set)

    def start(self) -> None:
        ...

    def _begin(self, attempt: Attempt) -> None:
        ...

    def _work(self) -> None:
        ...

    def shut_down(self) -> None:
        ...

class _Tasks:
    """Has a task for each job."""

    def __init__(self, worker: Worker[Any], loop: asyncio.AbstractEventLoop | None) -> None:
        self.holder = Holder(worker._options, Slots(worker._slots), self._begin)
        self._handler = worker._handler(self.holder.stopping.is_set)
        self._own_loop, self._loop = (_OwnLoop(), loop)
        self._tasks: set[asyncio.Task[Outcome]] = set()
        self._context = contextvars.copy_context()

    def start(self) -> None:
        ...

    def _begin(self, attempt: Attempt) -> None:
        ...

    def _create_task(self, attempt: Attempt) -> None:
        ...

    def _end(self, attempt: Attempt, task: 'asyncio.Task[Outcome]') -> None:
        ...

    def shut_down(self) -> None:
        ...

class _OwnLoop:
    """An event loop in a thread, from its first use until the end of the `with` block."""

    def __init__(self) -> None:
        self._running: tuple[asyncio.AbstractEventLoop, asyncio.Event] | None = None

    def get(self) -> asyncio.AbstractEventLoop:
        ...

    def __enter__(self) -> None:
        ...

    def __exit__(self, *_: object) -> None:
        ...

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

Result = TypeVar("Result")

_scheduling: "weakref.WeakSet[Worker[Any]]" = weakref.WeakSet()
# Whether `python -m quorate worker` imports the application at present.
is_importing = contextvars.ContextVar("is_importing", default=False)


class Engine(Protocol):
    """One run of a worker."""

    holder: Holder

    def start(self) -> None: ...

    def shut_down(self) -> None: ...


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
        """Calls the handler directly, for unit tests."""
        return self._function(job)

    def run(self) -> None:
        """Works until SIGTERM, SIGINT or `stop`, and then shuts down. A second signal has its usual effect.

        Raises `Rejected` if the cluster rejects the first request, for example because of a wrong token.
        """
        if is_importing.get():
            raise RuntimeError(
                'the module runs a worker when it is imported; move that below if __name__ == "__main__"'
            )
        run_workers([self])

    def stop(self) -> None:
        """Begins a shutdown, and returns at once. Any thread can call this, also a handler.

        If the worker is not running, its next run ends at once.
        """
        self._must_stop = True
        if engine := self._own_engine():
            engine.holder.stop()

    def __enter__(self) -> "Self":
        engine = self._start(self._local(None))
        try:
            engine.holder.wait_for_first_request()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        try:
            if engine := self._own_engine():
                engine.shut_down()
        finally:
            self._engine, self._must_stop = None, False

    async def __aenter__(self) -> "Self":
        engine = self._start(self._local(asyncio.get_running_loop()))
        try:
            await in_thread(engine.holder.wait_for_first_request)
        except BaseException:
            await self.__aexit__()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        """A cancellation ends the time of grace, but still waits until the outcomes are recorded."""
        if engine := self._own_engine():
            engine.holder.stop()
            shutdown = in_thread(self.__exit__)
            try:
                await asyncio.shield(shutdown)
            except asyncio.CancelledError:
                engine.holder.end_grace()
                await asyncio.wait([shutdown])
                raise

    def _own_engine(self) -> Engine | None:
        """A forked process has a copy of the engine, but not its threads."""
        engine = self._engine
        return engine if engine and engine.holder.process == os.getpid() else None

    def _handler(self, is_stopping: Callable[[], bool]) -> Handler:
        return Handler(self._function, self._options.client, self._hooks, is_stopping)

    def _local(self, loop: asyncio.AbstractEventLoop | None) -> Engine:
        return _Tasks(self, loop) if is_async(self._function) else _Threads(self)

    def _claim_schedules(self) -> None:
        """Fails if a running worker of this process has another schedule with the same name, which would be replaced."""
        others = {name: it for worker in list(_scheduling) if worker._own_engine() for name, it in worker._schedules()}
        for name, definition in self._schedules():
            if others.get(name, definition) != definition:
                raise ValueError(
                    f"two schedules have the name {name[1]}; give each its own with Schedule(..., name=...)"
                )
        if self._options.schedules:
            _scheduling.add(self)

    def _schedules(self) -> list[tuple[tuple[str, str], object]]:
        server, queue = self._options.client.servers.url(0), self._options.queue
        return [((server, it.name or queue), (queue, it._fields)) for it in self._options.schedules]

    def _start(self, engine: Engine) -> Engine:
        if self._own_engine():
            raise RuntimeError("the worker is already running")
        self._claim_schedules()
        self._engine = engine
        if self._must_stop:
            engine.holder.stop()
        engine.start()
        return engine


def run_workers(workers: Sequence[Worker[Any]], engine_of: Callable[[Worker[Any]], Engine] | None = None) -> None:
    """Runs workers until a signal, or until one of them stops. Their async handlers share one event loop."""
    loop = _OwnLoop()

    def local(worker: Worker[Any]) -> Engine:
        return worker._local(loop.get() if is_async(worker._function) else None)

    with first_signal() as is_signaled, loop:
        started: list[Worker[Any]] = []
        try:
            holders = []
            for worker in workers:
                holders.append(worker._start((engine_of or local)(worker)).holder)
                started.append(worker)
            while not is_signaled() and not any(holder.stopping.is_set() for holder in holders):
                holders[0].stopping.wait(0.1)
        finally:
            _shut_down_all(started)


def _shut_down_all(workers: list[Worker[Any]]) -> None:
    """Each worker has a thread, so that all of them cancel their handlers in time."""
    errors: list[BaseException] = []

    def shut_down(worker: Worker[Any]) -> None:
        try:
            worker.__exit__()
        except BaseException as error:
            errors.append(error)

    threads = [threading.Thread(target=shut_down, args=[worker], daemon=True) for worker in workers[1:]]
    for thread in threads:
        thread.start()
    for worker in workers[:1]:
        shut_down(worker)
    if not errors or isinstance(errors[-1], Exception):
        for thread in threads:
            thread.join()
    if errors:
        raise errors[-1]


class _Threads:
    """Has a thread for each slot that it has used."""

    def __init__(self, worker: Worker[Any]) -> None:
        self._ready: SimpleQueue[Attempt | None] = SimpleQueue()
        self._slots, self._count = Slots(worker._slots), 0
        self.holder = Holder(worker._options, self._slots, self._begin)
        self._handler = worker._handler(self.holder.stopping.is_set)

    def start(self) -> None:
        self.holder.start()

    def _begin(self, attempt: Attempt) -> None:
        # A thread that started between the jobs of one response would split all later requests into smaller ones.
        while self._count < min(self._slots.used, self._slots.limit):
            self._count += 1
            self.holder.spawn(self._work)
        self._ready.put(attempt)

    def _work(self) -> None:
        while attempt := self._ready.get():
            self.holder.settle(attempt, run(self._handler.execute(attempt)))

    def shut_down(self) -> None:
        try:
            self.holder.shut_down()
        finally:
            for _ in range(self._slots.limit):
                self._ready.put(None)


class _Tasks:
    """Has a task for each job."""

    def __init__(self, worker: Worker[Any], loop: asyncio.AbstractEventLoop | None) -> None:
        self.holder = Holder(worker._options, Slots(worker._slots), self._begin)
        self._handler = worker._handler(self.holder.stopping.is_set)
        self._own_loop, self._loop = _OwnLoop(), loop
        # The loop has only weak references to its tasks.
        self._tasks: set[asyncio.Task[Outcome]] = set()
        self._context = contextvars.copy_context()

    def start(self) -> None:
        self._loop = self._loop or self._own_loop.get()
        self.holder.start()

    def _begin(self, attempt: Attempt) -> None:
        assert self._loop
        try:
            self._loop.call_soon_threadsafe(self._create_task, attempt, context=self._context)
        except RuntimeError:
            # The application has closed its loop without leaving the `async with` block.
            self.holder.stop()
            self.holder.settle(attempt, RELEASE)

    def _create_task(self, attempt: Attempt) -> None:
        task = asyncio.create_task(self._handler.execute_on_loop(attempt), name=f"quorate-{attempt.job_id}")
        self._tasks.add(task)
        task.add_done_callback(partial(self._end, attempt))

    def _end(self, attempt: Attempt, task: "asyncio.Task[Outcome]") -> None:
        self._tasks.remove(task)
        self.holder.settle(attempt, RELEASE if task.cancelled() or task.exception() else task.result())

    def shut_down(self) -> None:
        with self._own_loop:
            self.holder.shut_down()


class _OwnLoop:
    """An event loop in a thread, from its first use until the end of the `with` block."""

    def __init__(self) -> None:
        self._running: tuple[asyncio.AbstractEventLoop, asyncio.Event] | None = None

    def get(self) -> asyncio.AbstractEventLoop:
        if not self._running:
            started: SimpleQueue[tuple[asyncio.AbstractEventLoop, asyncio.Event]] = SimpleQueue()

            async def serve() -> None:
                started.put((asyncio.get_running_loop(), ended := asyncio.Event()))
                await ended.wait()

            threading.Thread(target=asyncio.run, args=[serve()], name="quorate-loop", daemon=True).start()
            self._running = started.get()
        return self._running[0]

    def __enter__(self) -> None:
        pass

    def __exit__(self, *_: object) -> None:
        if self._running:
            notify(self._running[0], self._running[1].set)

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

# The time in which a handler can end by itself after its lease has ended.
KILL_SECONDS = 1.0
# The time in which a child without a job can run its exit handlers, which send the last logs and traces.
EXIT_SECONDS = 5.0
# The longest time until a child learns of a change of its lease.
FORWARD_SECONDS = 0.05
PR_SET_PDEATHSIG = 1

Load = Callable[[], Sequence[Worker[Any]]]


class _SharedLease(Lease[CancelReason]):
    def __init__(self, shared: Any) -> None:
        super().__init__(0, "expired", "forked")
        self._shared = shared

    @property
    def until(self) -> float:
        return float(self._shared.value)


class Child:
    """The parent's side of a child process."""

    def __init__(self, load: Load) -> None:
        # A fork would copy locks that other threads hold.
        context = multiprocessing.get_context("spawn")
        self._pipe, its_end = context.Pipe()
        self._until = context.RawValue("d")
        self._is_stopping = context.RawValue("b")
        arguments = [load, its_end, self._until, self._is_stopping]
        self._process = context.Process(target=_child_main, args=arguments, name="quorate-worker")
        self._process.start()
        its_end.close()

    def is_alive(self) -> bool:
        return not self._pipe.closed and self._process.is_alive()

    def wait_until_ready(self) -> object:
        """Returns the queues of the child, or None if it has ended."""
        with suppress(EOFError, OSError):
            return self._pipe.recv()
        return None

    def execute(self, worker: int, holder: Holder, attempt: Attempt) -> Outcome:
        lease, outcome = attempt.lease, None
        with suppress(Exception):
            outcome = self._follow(worker, holder, attempt)
        if outcome:
            return outcome
        self.end(0)
        if reason := lease.reason():
            log.warning("the process of job %s is killed, because it has not stopped: %s", attempt.job_id, reason)
            return stopped(reason)
        code = self._process.exitcode or 0
        if -code in (signal.SIGINT, signal.SIGTERM) and holder.stopping.wait(SPREAD_SECONDS):
            return RELEASE
        error = f"its process has died from signal {-code}" if code < 0 else f"its process has exited with code {code}"
        log.error("job %s has failed: %s", attempt.job_id, error)
        return Outcome.of("fail", error=error, **({"signal": -code} if code < 0 else {"exit_code": code}))

    def _follow(self, worker: int, holder: Holder, attempt: Attempt) -> Outcome | None:
        """Returns None if the child has died or must be killed."""
        lease, kill_at = attempt.lease, None
        if reason := lease.reason():
            return stopped(reason)
        self._until.value = lease.until
        self._pipe.send((worker, attempt))
        while not self._pipe.poll(FORWARD_SECONDS):
            if not self.is_alive() or (kill_at and now() >= kill_at):
                return None
            self._is_stopping.value = holder.stopping.is_set()
            if not (reason := lease.reason()):
                self._until.value = lease.until
            elif not kill_at:
                self._pipe.send(reason)
                kill_at = now() + KILL_SECONDS
        reply: tuple[Outcome, bool] = self._pipe.recv()
        outcome, must_stop = reply
        if must_stop:
            holder.stop()
        return outcome

    def end(self, patience: float) -> None:
        with suppress(OSError):
            if patience:
                self._pipe.send(None)
        self._process.join(patience)
        if patience and self.is_alive():
            log.warning("process %s is killed, because a thread or an exit handler delays its end", self._process.pid)
        self.kill()
        self._process.join()
        self._pipe.close()

    def kill(self) -> None:
        """Also kills the processes that the handler has started."""
        if sys.platform != "win32" and self._process.pid:
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(self._process.pid, signal.SIGKILL)
        self._process.kill()


def _child_main(load: Load, pipe: Connection, until: Any, is_stopping: Any) -> None:
    if sys.platform != "win32":
        os.setsid()
    if sys.platform == "linux":
        # A handler that keeps the interpreter lock would not notice the end of the parent.
        with suppress(ImportError, OSError):
            import ctypes

            ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    # A service manager signals all processes, but the parent decides when a handler stops.
    with first_signal(until_exit=True):
        workers = load()
        handlers = [worker._handler(lambda: bool(is_stopping.value)) for worker in workers]
        tasks: SimpleQueue[tuple[int, Attempt] | None] = SimpleQueue()
        threading.Thread(target=_listen, args=[pipe, until, tasks], daemon=True).start()
        running: list[Callable[[], None]] = []
        threading.Thread(target=_report_progress, args=[running], daemon=True).start()
        loop = asyncio.new_event_loop()
        pipe.send([worker._options.queue for worker in workers])
        while task := tasks.get():
            handler, attempt = handlers[task[0]], task[1]
            running[:] = [partial(attempt.report_progress, workers[task[0]]._options.client)]
            if handler.is_async:
                outcome = loop.run_until_complete(_execute_on_loop(handler, attempt))
            else:
                outcome = run(handler.execute(attempt))
            running.clear()
            # The shared time will belong to the next job.
            attempt.lease.end("expired")
            pipe.send((outcome, any(worker._must_stop for worker in workers)))
        loop.run_until_complete(_end_tasks())
        loop.close()


async def _execute_on_loop(handler: Handler, attempt: Attempt) -> Outcome:
    try:
        return await handler.execute_on_loop(attempt)
    except KeyboardInterrupt as error:
        # SIGINT raises nothing in a child, so this is an exception of the handler.
        log.exception("job %s has failed", attempt.job_id)
        return failure(error)


async def _end_tasks() -> None:
    """Lets the tasks and generators that handlers have left behind clean up, as `asyncio.run` does."""
    others = asyncio.all_tasks() - {asyncio.current_task()}
    for task in others:
        task.cancel()
    await asyncio.gather(*others, return_exceptions=True)
    await asyncio.get_running_loop().shutdown_asyncgens()


def _listen(pipe: Connection, until: Any, tasks: "SimpleQueue[tuple[int, Attempt] | None]") -> None:
    """Receives jobs and the ends of their leases. Without the parent, no lease is renewed, so the child ends."""
    lease = _SharedLease(until)
    try:
        while message := pipe.recv():
            if isinstance(message, tuple):
                lease = message[1].lease = _SharedLease(until)
                tasks.put(message)
            else:
                lease.end(message)
        tasks.put(None)
    except (EOFError, OSError):
        if sys.platform != "win32":
            os.killpg(0, signal.SIGKILL)
        os._exit(1)


def _report_progress(running: list[Callable[[], None]]) -> None:
    while True:
        time.sleep(HEARTBEAT_SECONDS)
        for report in list(running):
            report()

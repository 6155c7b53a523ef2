"""Calls a handler for one attempt, and turns whatever it does into an outcome."""

import asyncio
import inspect
import os
import sys
import threading
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager, AsyncExitStack, suppress
from typing import Any, NoReturn

from . import _blobs
from ._annotations import is_async, payload_reader
from ._attempt import ERROR_BYTES, RELEASE, Attempt, Outcome, limited
from ._blobs import blobs_of
from ._client import Client, log
from ._errors import Cancelled, CancelReason, Dead, Retry, Unavailable
from ._hooks import Hook
from ._io import BLOCKING, ON_LOOP
from ._job import AsyncJob, BaseJob, Job
from ._json import pack, to_json, unpack
from ._signals import SPREAD_SECONDS, is_end_of_child
from ._time import now
from ._typed import Mismatch

# Python 3.10 has groups only through a backport, which anyio and trio use.
_GROUP_NAME = "BaseExceptionGroup"


class Handler:
    """A function of the application with its hooks. `is_stopping` returns whether the worker shuts down."""

    def __init__(
        self, function: Callable[[Any], Any], client: Client, hooks: Sequence[Hook], is_stopping: Callable[[], bool]
    ) -> None:
        self._function, self._hooks, self._is_stopping = function, hooks, is_stopping
        self.is_async = is_async(function)
        self._client = client.using(ON_LOOP if self.is_async else BLOCKING)
        self._read = payload_reader(function)
        self._process = os.getpid()

    async def execute(self, attempt: Attempt) -> Outcome:
        """Raises no exception, whatever the handler does, except for Ctrl-C on the event loop of the main thread."""
        try:
            return await self._outcome(attempt)
        except BaseException as error:
            if self._is_interruption(error):
                raise
            # Even the conversion of an exception to a text can fail.
            with suppress(BaseException):
                log.exception("attempt %d of job %s failed", attempt.grant["attempt"], attempt.job_id)
            with suppress(BaseException):
                return _failure(error)
            return Outcome.of("fail", error=limited(type(error).__name__))

    def _is_interruption(self, error: BaseException) -> bool:
        is_main = threading.current_thread() is threading.main_thread()
        return isinstance(error, KeyboardInterrupt) and self.is_async and is_main

    async def execute_on_loop(self, attempt: Attempt) -> Outcome:
        """Is `execute`, but cancels the handler when its lease ends."""

        async def cancel_at_end() -> None:
            await attempt.lease.wait_on_loop(float("inf"))
            if task:
                task.cancel()

        task, watcher = asyncio.current_task(), asyncio.create_task(cancel_at_end())
        try:
            return await self.execute(attempt)
        finally:
            watcher.cancel()

    async def _outcome(self, attempt: Attempt) -> Outcome:
        try:
            job = await self._receive(attempt)
            result = await self._call(job)
        except BaseException as error:
            if outcome := await self._steered(attempt, error):
                return outcome
            raise
        try:
            return Outcome.of("complete", **pack("result", result), **({"outputs": job.outputs} if job.outputs else {}))
        except Exception as error:
            log.error("job %s is dead, because its result cannot be stored: %s", job.id, error)
            return Outcome.unstorable(error)

    async def _receive(self, attempt: Attempt) -> BaseJob[Any]:
        if reason := attempt.lease.reason():
            raise Cancelled(reason)
        grant, inputs = attempt.grant, []
        if grant["inputs"]:
            try:
                inputs = await _blobs.expand(self._client, blobs_of(grant["inputs"]))
                payload = await _blobs.value(self._client, "payload", grant, inputs)
            except Unavailable as error:
                raise Retry(f"the inputs are unavailable: {error}") from error
        else:
            payload = unpack("payload", grant)
        if self._read:
            try:
                is_inline = "payload" in grant
                payload = self._read(payload, attempt.payload_text if is_inline else lambda: to_json(payload).decode())
            except Mismatch as mismatch:
                raise Dead(f"the payload has the wrong type: {mismatch}") from None
        job: BaseJob[Any] = (AsyncJob if self.is_async else Job)(
            payload,
            id=attempt.job_id,
            attempt=grant["attempt"],
            fencing_token=grant["fencing_token"],
            labels=grant["labels"],
            checkpoint=unpack("checkpoint", grant),
            queue=grant["queue"],
            inputs=inputs,
            joins=grant.get("joins"),
            traceparent=grant["traceparent"],
        )
        job._lease, job._running = attempt.lease, (self._client, attempt)
        return job

    async def _call(self, job: BaseJob[Any]) -> object:
        if not self._hooks:
            return await self._call_function(job)
        async with AsyncExitStack() as stack:
            for hook in self._hooks:
                context = hook.handle(job)
                if isinstance(context, AbstractContextManager):
                    stack.enter_context(context)
                elif not isinstance(context, AbstractAsyncContextManager):
                    raise TypeError(f"{type(hook).__name__}.handle is no context manager; add @contextmanager")
                elif self.is_async:
                    await stack.enter_async_context(context)
                else:
                    raise TypeError(f"{type(hook).__name__}.handle is async, but the handler is not")
            return await self._call_function(job)
        # A hook has handled the exception.
        return None

    async def _call_function(self, job: BaseJob[Any]) -> object:
        try:
            result = self._function(job)
            if self.is_async:
                return await result
            if inspect.iscoroutine(result):
                result.close()
                raise TypeError("the handler has returned a coroutine; define it, and each decorator, with async def")
            return result
        finally:
            if self._process != os.getpid():
                _exit_child(sys.exc_info()[1])

    async def _steered(self, attempt: Attempt, error: BaseException) -> Outcome | None:
        """Returns the outcome for an exception that is no ordinary failure.

        In a group, `Dead` decides, and then `Cancelled`. `Retry` decides only if nothing else has failed.
        """
        job_id, errors = attempt.job_id, list(_leaves(error))
        if dead := next((it for it in errors if isinstance(it, Dead)), None):
            log.warning("job %s is dead: %s", job_id, dead)
            return _failure(dead, retry=False)
        if reason := next(filter(None, (self._cancel_reason(attempt, it) for it in errors)), None):
            log.info("job %s has stopped: %s", job_id, reason)
            return stopped(reason)
        if len(retries := [it for it in errors if isinstance(it, Retry)]) == len(errors):
            retry = max(retries, key=lambda it: it.delay)
            log.info("job %s returns to the queue: %s", job_id, retry)
            return _failure(retry, uncounted=True, delay_ms=max(0, round(retry.delay * 1000)))
        # A signal to all processes, or the cancellation of all tasks, can reach the handler before the worker.
        is_ended = any(is_end_of_child(it) or isinstance(it, asyncio.CancelledError) for it in errors)
        if is_ended and await self._stops_soon():
            log.info("job %s has stopped: the shutdown has ended its process or task", job_id)
            return RELEASE
        return None

    def _cancel_reason(self, attempt: Attempt, error: BaseException) -> CancelReason | None:
        if isinstance(error, asyncio.CancelledError):
            return attempt.lease.reason() or ("shutdown" if self._is_stopping() else None)
        return error.reason if isinstance(error, Cancelled) else None

    async def _stops_soon(self) -> bool:
        end = now() + SPREAD_SECONDS
        while not self._is_stopping() and now() < end:
            with suppress(asyncio.CancelledError):
                await self._client.io.sleep(SPREAD_SECONDS / 50)
        return self._is_stopping()


def stopped(reason: CancelReason) -> Outcome:
    """A release would not count the attempt of a job that has stalled."""
    return Outcome.of("fail", error="the lease was revoked") if reason == "revoked" else RELEASE


def _leaves(error: BaseException) -> Iterator[BaseException]:
    if any(base.__name__ == _GROUP_NAME for base in type(error).__mro__):
        for member in getattr(error, "exceptions", ()):
            yield from _leaves(member)
    else:
        yield error


def _failure(error: BaseException, **fields: object) -> Outcome:
    # A coroutine replaces this exception.
    if isinstance(error, RuntimeError) and isinstance(error.__cause__, StopIteration):
        error = error.__cause__
    if isinstance(error, (Dead, Retry)):
        summary = str(error)
    else:
        summary = "\n".join("".join(traceback.format_exception_only(it)).strip() for it in _leaves(error))
    trace = "".join(traceback.format_exception(error))[-2 * ERROR_BYTES :]
    return Outcome.of("fail", error=limited(summary), log_tail=trace.encode(errors="replace").decode(), **fields)


def _exit_child(error: BaseException | None) -> NoReturn:
    """Ends a forked process that has left its handler, because only the parent may settle the job."""
    if isinstance(error, SystemExit) and isinstance(error.code, int | None):
        os._exit(error.code or 0)
    if error:
        traceback.print_exception(error)
    os._exit(1 if error else 0)

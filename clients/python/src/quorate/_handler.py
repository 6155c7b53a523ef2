"""Calls a handler for one attempt, and turns whatever it does into an outcome."""

import inspect
import os
import threading
from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager, AsyncExitStack, suppress
from typing import Any

from . import _blobs
from ._annotations import is_async, payload_reader
from ._attempt import Attempt, Outcome
from ._blobs import blobs_of
from ._client import Client, log
from ._deployment import leave_to_newer_worker
from ._errors import Cancelled, Retry, Unavailable
from ._exceptions import cancelled_at_end, exit_if_forked, failure, outcome_of, verdict_of
from ._hooks import Hook
from ._io import BLOCKING, ON_LOOP
from ._job import AsyncJob, BaseJob, Job
from ._json import pack, to_json, unpack
from ._large import INLINE_BYTES_MAX, fit_result, return_delay
from ._typed import Mismatch

# The start of the error of an attempt whose handler was not called.
NO_INPUTS = "the inputs are unavailable: "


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
            return failure(error)

    def _is_interruption(self, error: BaseException) -> bool:
        is_main = threading.current_thread() is threading.main_thread()
        return isinstance(error, KeyboardInterrupt) and self.is_async and is_main

    async def execute_on_loop(self, attempt: Attempt) -> Outcome:
        """Is `execute`, but cancels the handler when its lease ends."""
        with cancelled_at_end(attempt.lease):
            return await self.execute(attempt)

    async def _outcome(self, attempt: Attempt) -> Outcome:
        try:
            job = await self._receive(attempt)
            return await _completion(job, await self._call(job))
        except BaseException as error:
            if (
                verdict := await verdict_of(error, attempt.lease, self._is_stopping, self._client.io.sleep)
            ) is not None:
                return outcome_of(verdict, attempt.job_id)
            raise

    async def _receive(self, attempt: Attempt) -> BaseJob[Any]:
        if reason := attempt.lease.reason():
            raise Cancelled(reason)
        grant, inputs = attempt.grant, []
        if grant["inputs"]:
            try:
                inputs = await _blobs.expand(self._client, blobs_of(grant["inputs"]))
                payload = await _blobs.value(self._client, "payload", grant, inputs)
            except Unavailable as error:
                raise Retry(f"{NO_INPUTS}{error}", delay=return_delay(grant["attempt"])) from error
        else:
            payload = unpack("payload", grant)
        if self._read:
            try:
                is_inline = "payload" in grant
                payload = self._read(payload, attempt.payload_text if is_inline else lambda: to_json(payload).decode())
            except Mismatch as mismatch:
                problem = f"the payload has the wrong type: {mismatch}"
                raise leave_to_newer_worker(attempt.job_id, grant["attempt"], problem, "can read it") from None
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
        job._lease, job._running, job._is_stopping = attempt.lease, (self._client, attempt), self._is_stopping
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
            exit_if_forked(self._process)


async def _completion(job: BaseJob[Any], result: object) -> Outcome:
    def outcome_with(value: object) -> Outcome:
        return Outcome.of("complete", **pack("result", value), **({"outputs": job.outputs} if job.outputs else {}))

    try:
        outcome = outcome_with(result)
        if len(outcome.body) > INLINE_BYTES_MAX and (fitted := await fit_result(job, result)) is not result:
            return outcome_with(fitted)
        return outcome
    except Exception as error:
        log.error("job %s is dead, because its result cannot be stored: %s", job.id, error)
        return Outcome.unstorable(error)

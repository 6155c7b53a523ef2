"""The rules for the exceptions of an application, which are the same in each kind of worker."""

import asyncio
import os
import sys
import traceback
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress

from ._attempt import ERROR_BYTES, RELEASE, Outcome, limited
from ._client import log
from ._errors import Cancelled, CancelReason, Dead, Retry
from ._lease import Lease
from ._signals import SPREAD_SECONDS, is_end_of_child
from ._time import now

# Python 3.10 has groups only through a backport, which anyio and trio use.
_GROUP_NAME = "BaseExceptionGroup"

Verdict = Dead | Cancelled | Retry


async def verdict_of(
    error: BaseException,
    lease: Lease[CancelReason],
    is_stopping: Callable[[], bool],
    sleep: Callable[[float], Awaitable[None]],
) -> Verdict | None:
    """Returns what an exception means for its job, or None for an ordinary failure.

    In a group, `Dead` decides, and then `Cancelled`. `Retry` decides only if nothing else has failed.
    """
    errors = list(leaves(error))
    for kind in Dead, Cancelled:
        for member in errors:
            if isinstance(member, kind):
                return member
    if len(retries := [it for it in errors if isinstance(it, Retry)]) == len(errors):
        return max(retries, key=lambda it: it.delay)
    is_cancelled = any(isinstance(it, asyncio.CancelledError) for it in errors)
    if is_cancelled and (reason := lease.reason()):
        return Cancelled(reason)
    if not is_cancelled and not any(map(is_end_of_child, errors)):
        return None
    # A signal to all processes, or the cancellation of all tasks, can reach the handler before the worker.
    end = now() + SPREAD_SECONDS
    while not is_stopping() and now() < end:
        with suppress(asyncio.CancelledError):
            await sleep(SPREAD_SECONDS / 50)
    return Cancelled("shutdown") if is_stopping() else None


def outcome_of(verdict: Verdict, job_id: str) -> Outcome:
    if isinstance(verdict, Dead):
        log.warning("job %s is dead: %s", job_id, text_of(verdict))
        return failure(verdict, retry=False)
    if isinstance(verdict, Cancelled):
        log.info("job %s has stopped: %s", job_id, verdict.reason)
        return stopped(verdict.reason)
    log.info("job %s returns to the queue: %s", job_id, text_of(verdict))
    return failure(verdict, uncounted=True, delay_ms=max(0, round(verdict.delay * 1000)))


def stopped(reason: CancelReason) -> Outcome:
    """A release would not count the attempt of a job that has stalled."""
    return Outcome.of("fail", error="the lease was revoked") if reason == "revoked" else RELEASE


def failure(error: BaseException, **fields: object) -> Outcome:
    error = original(error)
    summary = type(error).__name__
    with suppress(BaseException):
        if isinstance(error, (Dead, Retry)):
            summary = str(error)
        else:
            summary = "\n".join("".join(traceback.format_exception_only(it)).strip() for it in leaves(error))
    return Outcome.of("fail", error=limited(summary), log_tail=trace_of(error)[-2 * ERROR_BYTES :], **fields)


def original(error: BaseException) -> BaseException:
    """A coroutine replaces `StopIteration` with another exception."""
    if isinstance(error, RuntimeError) and isinstance(error.__cause__, StopIteration):
        return error.__cause__
    return error


def text_of(error: BaseException) -> str:
    """Even the conversion of an exception to a text can fail."""
    with suppress(BaseException):
        return limited(str(error))
    return ""


def trace_of(error: BaseException) -> str:
    """Returns a traceback that is valid in UTF-8."""
    with suppress(BaseException):
        return "".join(traceback.format_exception(error)).encode(errors="replace").decode()
    return ""


def exit_if_forked(process: int) -> None:
    """Ends a fork of `process` that leaves its handler, because only the parent may settle the job.

    Call it in a `finally` block, from which it reads the exception.
    """
    if process == os.getpid():
        return
    error = sys.exc_info()[1]
    if isinstance(error, SystemExit) and isinstance(error.code, int | None):
        os._exit(error.code or 0)
    if error:
        with suppress(BaseException):
            traceback.print_exception(error)
    os._exit(1 if error else 0)


def leaves(error: BaseException) -> Iterator[BaseException]:
    if any(base.__name__ == _GROUP_NAME for base in type(error).__mro__):
        for member in getattr(error, "exceptions", ()):
            yield from leaves(member)
    else:
        yield error

"""The rules for the exceptions of an application, which are the same in each kind of worker."""

import asyncio
import os
import sys
import traceback
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from itertools import dropwhile

from ._attempt import ERROR_BYTES, RELEASE, Outcome, limited
from ._client import log
from ._errors import Cancelled, CancelReason, Dead, Retry
from ._lease import Lease
from ._signals import SPREAD_SECONDS, is_end_of_child
from ._time import now

# Python 3.10 has groups only through a backport, which anyio and trio use.
_GROUP_NAME = "BaseExceptionGroup"

Verdict = Dead | Cancelled | Retry


class Summarized(Exception):
    """An ordinary failure whose text already begins with the type of the exception that has caused it."""


def verdict_now(error: BaseException, lease: Lease[CancelReason], is_stopping: bool) -> Verdict | None:
    """Returns what an exception means for its job, or None for an ordinary failure.

    In a group, `Dead` decides, and then `Cancelled`. `Retry` decides only if nothing else has failed.
    """
    errors = list(_leaves(error))
    if dead := [it for it in errors if isinstance(it, Dead)]:
        return dead[0]
    for member in errors:
        # A pool can pass on the exception of a forked child, which each further attempt would raise again.
        if isinstance(member, Cancelled) and member.reason != "forked":
            return member
        if isinstance(member, asyncio.CancelledError) and (reason := lease.reason()):
            return Cancelled(reason)
    if len(retries := [it for it in errors if isinstance(it, Retry)]) == len(errors):
        return max(retries, key=lambda it: it.delay)
    return Cancelled("shutdown") if is_stopping and _may_be_shutdown(error) else None


async def verdict_of(
    error: BaseException,
    lease: Lease[CancelReason],
    is_stopping: Callable[[], bool],
    sleep: Callable[[float], Awaitable[None]],
) -> Verdict | None:
    """Is `verdict_now`, but waits for a shutdown that may have reached the handler before the worker."""
    end = now() + (SPREAD_SECONDS if _may_be_shutdown(error) else 0)
    while (verdict := verdict_now(error, lease, is_stopping())) is None and now() < end:
        with suppress(asyncio.CancelledError):
            await sleep(SPREAD_SECONDS / 50)
    return verdict


def _may_be_shutdown(error: BaseException) -> bool:
    """A shutdown can signal all processes, or cancel all tasks."""
    return any(is_end_of_child(it) or isinstance(it, asyncio.CancelledError) for it in _leaves(error))


@contextmanager
def cancelled_at_end(lease: Lease[CancelReason]) -> Iterator[None]:
    """Cancels the current task of asyncio if the lease ends within the block."""

    async def watch() -> None:
        await lease.wait_on_loop(float("inf"))
        if task:
            task.cancel()

    task, watcher = asyncio.current_task(), asyncio.create_task(watch())
    try:
        yield
    finally:
        watcher.cancel()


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
        if isinstance(error, (Dead, Retry, Summarized)):
            summary = text_of(error) or (_summary(error.__cause__) if error.__cause__ else "")
        else:
            summary = _summary(error)
    return Outcome.of("fail", error=limited(summary), log_tail=trace_of(error)[-2 * ERROR_BYTES :], **fields)


def _summary(error: BaseException) -> str:
    """Begins with the type and the message, by which the cluster groups failed jobs."""
    texts = []
    for member in _leaves(error):
        lines = traceback.format_exception_only(member)
        # The indented lines before a `SyntaxError` show its place.
        texts.append("".join(dropwhile(lambda line: line.startswith(" "), lines)).strip())
    return "\n".join(texts)


def original(error: BaseException) -> BaseException:
    """A coroutine replaces `StopIteration` with another exception."""
    if isinstance(error, RuntimeError) and isinstance(error.__cause__, StopIteration):
        return error.__cause__
    return error


def text_of(error: BaseException) -> str:
    """Even the conversion of an exception to a text can fail."""
    with suppress(BaseException):
        return limited(str(error))
    return f"{type(error).__name__} has no text, because str() fails"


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
    if error is not None:
        with suppress(BaseException):
            traceback.print_exception(error)
    os._exit(0 if error is None else 1)


def _leaves(error: BaseException) -> Iterator[BaseException]:
    if any(base.__name__ == _GROUP_NAME for base in type(error).__mro__):
        for member in getattr(error, "exceptions", ()):
            yield from _leaves(member)
    else:
        yield error

"""The rules for the exceptions of an application, which are the same in each kind of worker."""
import asyncio
import os
import sys
import traceback
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from ._attempt import ERROR_BYTES, RELEASE, Outcome, limited
from ._client import log
from ._errors import Cancelled, CancelReason, Dead, Retry
from ._lease import Lease
from ._signals import SPREAD_SECONDS, is_end_of_child
from ._time import now
_GROUP_NAME = 'BaseExceptionGroup'
Verdict = Dead | Cancelled | Retry

def verdict_now(error: BaseException, lease: Lease[CancelReason], is_stopping: bool) -> Verdict | None:
    ...

async def verdict_of(error: BaseException, lease: Lease[CancelReason], is_stopping: Callable[[], bool], sleep: Callable[[float], Awaitable[None]]) -> Verdict | None:
    ...

def _may_be_shutdown(error: BaseException) -> bool:
    ...

@contextmanager
def cancelled_at_end(lease: Lease[CancelReason]) -> Iterator[None]:
    ...

def outcome_of(verdict: Verdict, job_id: str) -> Outcome:
    ...

def stopped(reason: CancelReason) -> Outcome:
    ...

def failure(error: BaseException, **fields: object) -> Outcome:
    ...

def original(error: BaseException) -> BaseException:
    ...

def text_of(error: BaseException) -> str:
    ...

def trace_of(error: BaseException) -> str:
    ...

def exit_if_forked(process: int) -> None:
    ...

def _leaves(error: BaseException) -> Iterator[BaseException]:
    ...

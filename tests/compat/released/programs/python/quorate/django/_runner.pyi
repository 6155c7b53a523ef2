"""The handler that runs a task in a worker."""
from __future__ import annotations
import os
from collections.abc import Mapping
from contextlib import suppress
from inspect import iscoroutinefunction
from typing import Any, NoReturn
from asgiref.sync import async_to_sync
from django.db import close_old_connections, reset_queries
from django.utils import timezone
from .. import Cancelled, Dead, Job, Queue, QuorateError, Retry
from .._client import log
from .._exceptions import cancelled_at_end, exit_if_forked, original, trace_of, verdict_of
from .._io import BLOCKING, run
from .._large import fit_result
from . import _jobs
from ._tasks import InvalidTask, Task, TaskContext, TaskError, TaskResult, TaskResultStatus, normalize_json, signals
from .backends import QuorateBackend
UNKNOWN_DELAY_MAX = 60
UNKNOWN_ATTEMPTS_MAX = 16

class Runner:
    """`worker` is the name under which the cluster records the attempts."""

    def __init__(self, backend: QuorateBackend, queue: Queue, worker: str) -> None:
        self._backend, self._queue, self._worker = (backend, queue, worker)

    def __call__(self, job: Job[Any]) -> object:
        ...

    def _task(self, job: Job[Any]) -> Task[..., Any]:
        ...

    def _details(self, job: Job[Any]) -> Mapping[str, Any]:
        ...

    def _run(self, job: Job[Any], result: TaskResult[Any], failures: int) -> object:
        ...

    def _fail(self, result: TaskResult[Any], error: BaseException) -> NoReturn:
        ...

    def _finish(self, result: TaskResult[Any], status: str) -> None:
        ...

def _call(job: Job[Any], result: TaskResult[Any]) -> object:
    ...

def _clean_up() -> None:
    ...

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
from .._deployment import leave_to_newer_worker
from .._exceptions import cancelled_at_end, exit_if_forked, original, trace_of, verdict_of
from .._io import BLOCKING, run
from .._large import fit_result
from . import _jobs
from ._tasks import InvalidTask, Task, TaskContext, TaskError, TaskResult, TaskResultStatus, normalize_json, signals
from .backends import QuorateBackend


class Runner:
    """`worker` is the name under which the cluster records the attempts."""

    def __init__(self, backend: QuorateBackend, queue: Queue, worker: str) -> None:
        self._backend, self._queue, self._worker = backend, queue, worker

    def __call__(self, job: Job[Any]) -> object:
        _clean_up()
        try:
            task, details = self._task(job), self._details(job)
            return self._run(job, _jobs.result_of(task, details), details["failures"])
        finally:
            _clean_up()

    def _task(self, job: Job[Any]) -> Task[..., Any]:
        try:
            return _jobs.task_of(job.payload, self._backend.alias)
        except InvalidTask as error:
            raise Dead(f"{_jobs.NOT_STARTED}{error}") from error
        except _jobs.UnknownTask as error:
            problem = f"{_jobs.NOT_STARTED}{error}"
            raise leave_to_newer_worker(job.id, job.attempt, problem, "has its task") from error

    def _details(self, job: Job[Any]) -> Mapping[str, Any]:
        """Returns the job in the form of the API. A first attempt has no history, and needs no request."""
        if job.attempt == 1 and "enqueued_at" in job.payload:
            attempt = {"worker": self._worker, "started_at": _jobs.now(), "outcome": None, "error": ""}
            return {"id": job.id, "payload": job.payload, "state": "leased", "attempts": [attempt], "failures": 0}
        try:
            details = self._queue.status(job.id).details
        except QuorateError as error:
            raise Retry(f"{_jobs.NOT_STARTED}{error}") from error
        # The request can outlast the lease.
        job.check()
        # The response lacks a payload that is in the blob store.
        return {**details, "payload": job.payload}

    def _run(self, job: Job[Any], result: TaskResult[Any], failures: int) -> object:
        # An error in a receiver is logged, and neither prevents nor repeats the task.
        signals.task_started.send_robust(type(self._backend), task_result=result)
        try:
            value = _call(job, result)
        except BaseException as raised:
            verdict = run(verdict_of(raised, job._lease, job._is_stopping, BLOCKING.sleep))
            if isinstance(verdict, Retry | Cancelled):
                raise
            error = original(raised)
            if verdict is not None or failures + 1 >= self._backend._options.attempts:
                self._fail(result, error)
            raise _jobs.AttemptFailed(_jobs.summary(error)) from error
        try:
            stored = run(fit_result(job, value := normalize_json(value)))
        except Exception as error:
            # Another attempt would repeat the effects of the task, and fail in the same way.
            self._fail(result, error)
        _jobs.update(result, _return_value=value)
        self._finish(result, "SUCCESSFUL")
        return stored

    def _fail(self, result: TaskResult[Any], error: BaseException) -> NoReturn:
        """Must run in an `except` block, because the receivers read the exception from `sys.exc_info`."""
        result.errors.append(TaskError(exception_class_path=_jobs.class_path(error), traceback=trace_of(error)))
        # Django logs the exception, which fails if its traceback cannot be formatted.
        with suppress(Exception):
            self._finish(result, "FAILED")
        raise Dead(_jobs.summary(error)) from error

    def _finish(self, result: TaskResult[Any], status: str) -> None:
        _jobs.update(result, status=TaskResultStatus(status), finished_at=timezone.now())
        signals.task_finished.send_robust(type(self._backend), task_result=result)


def _call(job: Job[Any], result: TaskResult[Any]) -> object:
    """A forked child ends here, so that it neither sends signals nor closes the connections of its parent."""
    task, process = result.task, os.getpid()
    args = [TaskContext(task_result=result), *result.args] if task.takes_context else result.args

    async def call_on_loop() -> object:
        with cancelled_at_end(job._lease):
            try:
                return await task.acall(*args, **result.kwargs)
            finally:
                exit_if_forked(process)

    try:
        return async_to_sync(call_on_loop)() if iscoroutinefunction(task.func) else task.call(*args, **result.kwargs)
    finally:
        exit_if_forked(process)


def _clean_up() -> None:
    """Does for the databases what Django does around a request. An error must not replace the outcome of a task."""
    try:
        reset_queries()
        close_old_connections()
    except Exception:
        log.exception("cannot close a connection to a database")

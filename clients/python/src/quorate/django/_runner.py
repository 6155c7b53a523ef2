"""The handler that runs a task in a worker."""

from __future__ import annotations

import traceback
from collections.abc import Mapping
from typing import Any, NoReturn

from django.db import close_old_connections, reset_queries
from django.utils import timezone

from .. import Dead, Job, Queue, QuorateError, Retry
from .._client import log
from .._json import to_json
from .._signals import is_end_of_child
from . import _jobs
from ._tasks import InvalidTask, Task, TaskContext, TaskError, TaskResult, TaskResultStatus, normalize_json, signals
from .backends import QuorateBackend

# During a deployment, an old worker can receive a new task. It returns the task with a delay that doubles up to this
# limit, which gives the new workers about ten minutes.
UNKNOWN_DELAY_MAX = 60
UNKNOWN_ATTEMPTS_MAX = 16


class Runner:
    """`worker` is the name under which the cluster records the attempts."""

    def __init__(self, backend: QuorateBackend, queue: Queue, worker: str) -> None:
        self._backend, self._queue, self._worker = backend, queue, worker

    def __call__(self, job: Job[Any]) -> object:
        _clean_up()
        try:
            task, details = self._task(job), self._details(job)
            return self._run(_jobs.result_of(task, details), details["failures"])
        finally:
            _clean_up()

    def _task(self, job: Job[Any]) -> Task[..., Any]:
        try:
            return _jobs.task_of(job.payload, self._backend.alias)
        except InvalidTask as error:
            raise Dead(f"{_jobs.NOT_STARTED}{error}") from error
        except _jobs.UnknownTask as error:
            if job.attempt >= UNKNOWN_ATTEMPTS_MAX:
                raise Dead(f"{_jobs.NOT_STARTED}{error}") from error
            log.warning("job %s waits for a worker that has its task: %s", job.id, error)
            raise Retry(f"{_jobs.NOT_STARTED}{error}", delay=min(2 ** (job.attempt - 1), UNKNOWN_DELAY_MAX)) from error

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
        return details

    def _run(self, result: TaskResult[Any], failures: int) -> object:
        # An error in a receiver is logged, and neither prevents nor repeats the task.
        signals.task_started.send_robust(type(self._backend), task_result=result)
        context = [TaskContext(task_result=result)] if result.task.takes_context else []
        try:
            value = result.task.call(*context, *result.args, **result.kwargs)
        except Retry:
            raise
        except BaseException as error:
            # A shutdown also signals the processes that a task has started, which is no fault of the task.
            options = self._backend._options
            limit = options.interruptions if is_end_of_child(error) else options.attempts
            if failures + 1 >= limit or isinstance(error, Dead):
                self._fail(result, error)
            raise _jobs.AttemptFailed(_jobs.summary(error)) from error
        try:
            to_json(value := normalize_json(value))
        except Exception as error:
            # Another attempt would repeat the effects of the task, and fail in the same way.
            self._fail(result, error)
        _jobs.update(result, _return_value=value)
        self._finish(result, "SUCCESSFUL")
        return value

    def _fail(self, result: TaskResult[Any], error: BaseException) -> NoReturn:
        """Must run in an `except` block, because the receivers read the exception from `sys.exc_info`."""
        trace = "".join(traceback.format_exception(error))
        result.errors.append(TaskError(exception_class_path=_jobs.class_path(error), traceback=trace))
        self._finish(result, "FAILED")
        raise Dead(_jobs.summary(error)) from error

    def _finish(self, result: TaskResult[Any], status: str) -> None:
        _jobs.update(result, status=TaskResultStatus(status), finished_at=timezone.now())
        signals.task_finished.send_robust(type(self._backend), task_result=result)


def _clean_up() -> None:
    """Does for the databases what Django does around a request. An error must not replace the outcome of a task."""
    try:
        reset_queries()
        close_old_connections()
    except Exception:
        log.exception("cannot close a connection to a database")

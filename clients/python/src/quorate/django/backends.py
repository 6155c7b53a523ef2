"""The backend, which the setting `TASKS` names."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from functools import cached_property
from typing import Any

from django.apps import apps
from django.core import checks
from django.core.exceptions import ImproperlyConfigured

from .. import AsyncQueue, JobStatus, NotFound, Queue, Rejected
from .._options import JobOptions
from . import _jobs
from ._options import Options
from ._tasks import BaseTaskBackend, InvalidTask, Task, TaskResult, TaskResultDoesNotExist, normalize_json, signals


class QuorateBackend(BaseTaskBackend):
    """Stores each task as a job. The ID of its result is that of the job."""

    supports_async_task = True
    supports_defer = True
    supports_get_result = True
    supports_priority = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        self._queue_names = params.get("QUEUES", [])

    @cached_property
    def _options(self) -> Options:
        """A wrong option must not prevent the import of tasks, so that `check` can report it."""
        try:
            return Options.parse(self.options)
        except (OSError, TypeError, ValueError) as error:
            raise ImproperlyConfigured(f"TASKS[{self.alias!r}]['OPTIONS']: {error}") from error

    def check(self, **kwargs: Any) -> Iterator[checks.CheckMessage]:
        try:
            _ = self._options
        except ImproperlyConfigured as error:
            yield checks.Error(str(error), id="quorate.E001")
        if isinstance(self._queue_names, str) or not all(isinstance(name, str) for name in self.queues):
            message = f"TASKS[{self.alias!r}]['QUEUES'] is not a list of names"
            yield checks.Error(message, hint="Write for example ['default', 'mail'].", id="quorate.E002")
        if not apps.is_installed("quorate.django"):
            message = "the command quorate_worker is not available"
            yield checks.Warning(message, hint="Add 'quorate.django' to INSTALLED_APPS.", id="quorate.W001")

    def enqueue(self, task: Task[..., Any], args: Any, kwargs: Any) -> TaskResult[Any]:
        payload, options = self._job(task, args, kwargs)
        result = _enqueued(task, payload, self._options.queue(Queue, task.queue_name).enqueue(payload, **options))
        signals.task_enqueued.send(type(self), task_result=result)
        return result

    async def aenqueue(self, task: Task[..., Any], args: Any, kwargs: Any) -> TaskResult[Any]:
        payload, options = self._job(task, args, kwargs)
        job_id = await self._options.queue(AsyncQueue, task.queue_name).enqueue(payload, **options)
        result = _enqueued(task, payload, job_id)
        await signals.task_enqueued.asend(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> TaskResult[Any]:
        with _looking_up(result_id):
            return self._result(self._options.queue(Queue, "default").status(result_id))

    async def aget_result(self, result_id: str) -> TaskResult[Any]:
        with _looking_up(result_id):
            return self._result(await self._options.queue(AsyncQueue, "default").status(result_id))

    def _job(self, task: Task[..., Any], args: object, kwargs: object) -> tuple[dict[str, object], JobOptions]:
        self.validate_task(task)
        try:
            _jobs.find_task(task.module_path)
        except _jobs.UnknownTask as error:
            raise InvalidTask(f"{error}; define the task at the top level of a module") from error
        return _jobs.payload_of(task, normalize_json(args), normalize_json(kwargs)), {
            "priority": _jobs.priority_of(task),
            "not_before": _jobs.run_after_of(task),
            "max_attempts": self._options.interruptions,
            "labels": {"task": task.module_path},
        }

    def _result(self, job: JobStatus) -> TaskResult[Any]:
        if not job.details["queue"].startswith(self._options.prefix):
            raise InvalidTask("its queue does not have the prefix of this backend")
        details = {**job.details, "payload": job.payload}
        return _jobs.result_of(_jobs.task_of(job.payload, self.alias), details, job.result)


def _enqueued(task: Task[..., Any], payload: object, job_id: str) -> TaskResult[Any]:
    return _jobs.result_of(task, {"id": job_id, "payload": payload, "state": "ready", "attempts": []})


@contextmanager
def _looking_up(result_id: object) -> Iterator[None]:
    """An ID often comes from a URL, so each wrong one has the same exception."""
    missing = f"there is no result {result_id!r:.80}"
    if not (isinstance(result_id, str) and result_id.isascii() and result_id.isalnum() and len(result_id) <= 64):
        raise TaskResultDoesNotExist(missing)
    try:
        yield
    except (Rejected, InvalidTask, _jobs.UnknownTask) as error:
        if isinstance(error, Rejected) and not isinstance(error, NotFound) and error.code != "invalid_argument":
            raise
        raise TaskResultDoesNotExist(f"{missing}: {error}") from error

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
        self._queue_names = params.get('QUEUES', [])

    @cached_property
    def _options(self) -> Options:
        ...

    def check(self, **kwargs: Any) -> Iterator[checks.CheckMessage]:
        ...

    def enqueue(self, task: Task[..., Any], args: Any, kwargs: Any) -> TaskResult[Any]:
        ...

    async def aenqueue(self, task: Task[..., Any], args: Any, kwargs: Any) -> TaskResult[Any]:
        ...

    def get_result(self, result_id: str) -> TaskResult[Any]:
        ...

    async def aget_result(self, result_id: str) -> TaskResult[Any]:
        ...

    def _job(self, task: Task[..., Any], args: object, kwargs: object) -> tuple[dict[str, object], JobOptions]:
        ...

    def _result(self, job: JobStatus) -> TaskResult[Any]:
        ...

def _enqueued(task: Task[..., Any], payload: object, job_id: str) -> TaskResult[Any]:
    ...

@contextmanager
def _looking_up(result_id: object) -> Iterator[None]:
    ...

"""A task as a job, and a job as the result of a task.

The payload names the task, and the result of the job is its return value. All else is in the attempts of the job.
"""
import re
from bisect import bisect_right
from collections.abc import Mapping
from datetime import datetime
from datetime import timezone as zones
from typing import Any
from django.conf import settings
from django.utils import timezone
from django.utils.module_loading import import_string
from .._exceptions import text_of
from .._handler import NO_INPUTS
from ._tasks import InvalidTask, Task, TaskError, TaskResult, TaskResultStatus
PRIORITY_STEPS = (1, 2, 5, 10, 25, 50, 75, 100)
PRIORITY_DEFAULT, PRIORITY_LAST = (8, 15)
NOT_STARTED = 'the task has not started: '
SUMMARY_MAX = 300
_FIELDS = {'task': str, 'args': list, 'kwargs': dict, 'queue_name': str, 'priority': int, 'run_after': str}
_STATUS = {'leased': 'RUNNING', 'completed': 'SUCCESSFUL', 'dead': 'FAILED', 'cancelled': 'FAILED'}
_CAUSE = '\nThe above exception was the direct cause of the following exception:'

class UnknownTask(Exception):
    """This process cannot import the task, but one with other code may."""

class AttemptFailed(Exception):
    """Ends an attempt after which the task runs again. Its cause is the exception of the task."""
_SUMMARY = re.compile(f'(?:{re.escape(__name__)}\\.{AttemptFailed.__name__}: )?(\\w+(?:\\.[\\w<>]+)+)(: |$)')

def summary(error: BaseException) -> str:
    ...

def class_path(error: BaseException) -> str:
    ...

def now() -> str:
    ...

def priority_of(task: 'Task[..., Any]') -> int:
    ...

def run_after_of(task: 'Task[..., Any]') -> datetime | None:
    ...

def payload_of(task: 'Task[..., Any]', args: object, kwargs: object) -> dict[str, object]:
    ...

def find_task(path: str) -> 'Task[..., Any]':
    ...

def task_of(payload: object, alias: str) -> 'Task[..., Any]':
    ...

def result_of(task: 'Task[..., Any]', job: Mapping[str, Any], value: object=None) -> 'TaskResult[Any]':
    ...

def update(result: 'TaskResult[Any]', **values: object) -> None:
    ...

def _error(attempt: Mapping[str, Any]) -> TaskError:
    ...

def _other_error(reason: str) -> TaskError:
    ...

def _time(text: str | None) -> datetime | None:
    ...

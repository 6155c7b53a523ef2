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

from .._exceptions import Summarized, text_of
from .._handler import NO_INPUTS
from ._tasks import InvalidTask, Task, TaskError, TaskResult, TaskResultStatus

# Each of these distances from 0 begins another priority of the queue. Small ones are the most common.
PRIORITY_STEPS = (1, 2, 5, 10, 25, 50, 75, 100)
PRIORITY_DEFAULT, PRIORITY_LAST = 8, 15
# The start of the error with which a worker returns a task that it has not called.
NOT_STARTED = "the task has not started: "
# The error of an attempt shares its space with the traceback, which repeats it.
SUMMARY_MAX = 300
# The number of attempts that the cluster stores for a job, unless its memory is short.
HISTORY_MAX = 20

_FIELDS = {"task": str, "args": list, "kwargs": dict, "queue_name": str, "priority": int, "run_after": str}
_STATUS = {"leased": "RUNNING", "completed": "SUCCESSFUL", "dead": "FAILED", "cancelled": "FAILED"}
_CAUSE = "\nThe above exception was the direct cause of the following exception:"


class UnknownTask(Exception):
    """This process cannot import the task, but one with other code may."""


class AttemptFailed(Summarized):
    """Ends an attempt after which the task runs again. Its cause is the exception of the task."""


# The errors that workers up to version 0.1.2 have stored begin with the name of `AttemptFailed`.
_SUMMARY = re.compile(rf"(?:{re.escape(__name__)}\.{AttemptFailed.__name__}: )?(\w+(?:\.[\w<>]+)+)(: |$)")


def summary(error: BaseException) -> str:
    """Returns the text of a failed attempt, from which `result_of` reads the class."""
    message = text_of(error)[:SUMMARY_MAX]
    return class_path(error) + (message and f": {message}")


def class_path(error: BaseException) -> str:
    return f"{type(error).__module__}.{type(error).__qualname__}"


def now() -> str:
    return datetime.now(zones.utc).isoformat()


def priority_of(task: "Task[..., Any]") -> int:
    steps = bisect_right(PRIORITY_STEPS, abs(task.priority))
    return PRIORITY_DEFAULT - steps if task.priority > 0 else min(PRIORITY_DEFAULT + steps, PRIORITY_LAST)


def run_after_of(task: "Task[..., Any]") -> datetime | None:
    """Without `USE_TZ`, a time is in the zone of the project."""
    if task.run_after is None or timezone.is_aware(task.run_after):
        return task.run_after
    return timezone.make_aware(task.run_after, timezone.get_default_timezone())


def payload_of(task: "Task[..., Any]", args: object, kwargs: object) -> dict[str, object]:
    payload = {"task": task.module_path, "args": args, "kwargs": kwargs}
    payload |= {"queue_name": task.queue_name, "priority": int(task.priority)}
    if run_after := run_after_of(task):
        payload["run_after"] = run_after.isoformat()
    return payload | {"enqueued_at": now()}


def find_task(path: str) -> "Task[..., Any]":
    """Raises `UnknownTask`, or `InvalidTask` if no version of the project can have this task."""
    parts = path.split(".")
    # The import of a module `__main__` runs a program.
    if len(parts) < 2 or "__main__" in parts or not all(parts):
        raise InvalidTask(f"{path!r} is not the path of a task; define the task in a module that a worker can import")
    try:
        found = import_string(path)
    except (Exception, SystemExit) as error:
        raise UnknownTask(f"cannot import {path}: {summary(error)}") from error
    if not isinstance(found, Task):
        raise InvalidTask(f"{path} is not a task; decorate the function with @task")
    return found


def task_of(payload: object, alias: str) -> "Task[..., Any]":
    """Reverses `payload_of`, but requires only the field `task`. Raises what `find_task` does."""
    if not isinstance(payload, dict) or "task" not in payload:
        raise InvalidTask("the payload names no task; use this queue only for the tasks of Django")
    for name, kind in _FIELDS.items():
        if name in payload and not isinstance(payload[name], kind):
            raise InvalidTask(f"{name} in the payload has the wrong type; use a {kind.__name__}")
    try:
        run_after, _ = _time(payload.get("run_after")), _time(payload.get("enqueued_at"))
    except (AttributeError, ValueError, OverflowError) as error:
        raise InvalidTask("a time in the payload is invalid; write it as in 2030-01-31T05:30:00+00:00") from error
    return find_task(payload["task"]).using(
        backend=alias, queue_name=payload.get("queue_name"), priority=payload.get("priority"), run_after=run_after
    )


def result_of(task: "Task[..., Any]", job: Mapping[str, Any], value: object = None) -> "TaskResult[Any]":
    """`job` is in the form of the API. Its payload must have passed `task_of`."""
    payload, status = job["payload"], _STATUS.get(job["state"], "READY")
    not_run = NOT_STARTED, NO_INPUTS
    attempts = _attempts(job)
    runs = [it for it in attempts if it["outcome"] != "unclaimed" and not it["error"].startswith(not_run)]
    failures = [it for it in runs if it["outcome"] in ("failed", "stalled")]
    errors = [_error(it) for it in failures]
    has_died_from_failure = job["state"] == "dead" and failures and failures[-1] is attempts[-1]
    if status == "FAILED" and not has_died_from_failure:
        errors.append(_other_error(job["dead_reason"] or "the job was cancelled"))
    result: TaskResult[Any] = TaskResult(
        task=task,
        id=job["id"],
        status=TaskResultStatus(status),
        enqueued_at=_time(payload.get("enqueued_at") or job.get("enqueued_at")),
        started_at=_time(runs[0]["started_at"]) if runs else None,
        last_attempted_at=_time(runs[-1]["started_at"]) if runs else None,
        finished_at=_time(job.get("finished_at")),
        args=payload.get("args", []),
        kwargs=payload.get("kwargs", {}),
        backend=task.backend,
        errors=errors,
        worker_ids=[it["worker"] for it in runs],
    )
    update(result, _return_value=value)
    return result


def _attempts(job: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """Returns the history of a job, with a stand-in for each failure that the cluster has dropped to free memory."""
    stored: list[Mapping[str, Any]] = job["attempts"]
    dropped = min(job.get("attempt_count", 0), HISTORY_MAX) - len(stored)
    if dropped <= 0:
        return stored
    stored_failures = sum(attempt["outcome"] in ("failed", "stalled") for attempt in stored)
    unknown = {"worker": "", "started_at": None, "outcome": "failed", "error": "", "log_tail": ""}
    stand_ins = [unknown] * min(dropped, job["failures"] - stored_failures)
    if stand_ins and not any(attempt["error"] for attempt in stored):
        stand_ins[-1] = unknown | {"error": job["last_error"], "log_tail": job["last_error"]}
    return [*stand_ins, *stored]


def update(result: "TaskResult[Any]", **values: object) -> None:
    """A result is frozen for the application, but its backend changes it."""
    for name, value in values.items():
        object.__setattr__(result, name, value)


def _error(attempt: Mapping[str, Any]) -> TaskError:
    if not (match := _SUMMARY.match(attempt["error"])):
        return _other_error(attempt["error"] or f"the attempt has {attempt['outcome']}")
    traceback = attempt["log_tail"].rpartition(_CAUSE)[0] or attempt["log_tail"]
    return TaskError(exception_class_path=match[1], traceback=traceback)


def _other_error(reason: str) -> TaskError:
    """Describes a failure that is no exception of the task."""
    return TaskError(exception_class_path="quorate.JobFailed", traceback=f"quorate.JobFailed: {reason}\n")


def _time(text: str | None) -> datetime | None:
    """Returns a time in the form of `timezone.now`."""
    if text is None:
        return None
    # Python 3.10 does not read the Z.
    moment = datetime.fromisoformat(text.replace("Z", "+00:00")).astimezone(zones.utc)
    return moment if settings.USE_TZ else timezone.make_naive(moment, timezone.get_default_timezone())

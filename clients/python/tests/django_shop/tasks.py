"""Tasks, and receivers that print the signals of a worker."""

import asyncio
import math
import os
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

from asgiref.sync import sync_to_async
from django.db import connection

import quorate

from .settings import HAS_BACKPORT

if TYPE_CHECKING or HAS_BACKPORT:
    from django_tasks import TaskContext, TaskResult, signals, task
else:
    from django.tasks import TaskContext, TaskResult, signals, task


class OutOfStock(Exception):
    pass


@task()
def echo(*args: object, **kwargs: object) -> object:
    return args, kwargs


@task(takes_context=True)
async def describe(context: TaskContext) -> object:
    await asyncio.sleep(0)
    result = context.task_result
    return [result.id, result.status, result.task.queue_name, result.task.priority, result.worker_ids]


@task(takes_context=True)
def fail(context: TaskContext, *kinds: str) -> object:
    """Fails in each attempt in the next of these ways, and then returns the classes of its errors."""
    errors = {
        "stock": OutOfStock("no tea\nand no coffee"),
        "syntax": SyntaxError("bad", ("file", 1, 1, "text")),
        "long": ValueError("ü" * 10_000),
        "exit": SystemExit(3),
        "dead": quorate.Dead("hopeless"),
        "retry": quorate.Retry("later", delay=0),
    }
    if context.attempt <= len(kinds):
        raise errors[kinds[context.attempt - 1]]
    return [error.exception_class_path for error in context.task_result.errors]


@task()
def return_bad_value(kind: str) -> object:
    return {"set": {1}, "nan": math.nan, "large": "x" * 600_000}[kind]


@task(takes_context=True)
def wait_for(context: TaskContext, file: str) -> int:
    print("waiting in attempt", context.attempt, flush=True)
    while not Path(file).exists():
        time.sleep(0.02)
    return context.attempt


@task()
def crash() -> None:
    os._exit(7)


@task()
def sell(order: int) -> bool:
    """Returns whether it has found an open connection."""
    was_open = connection.connection is not None
    with connection.cursor() as cursor:
        cursor.execute("insert into sales values (%s)", [order])
    return was_open


@task()
async def sell_async(order: int) -> bool:
    return await sync_to_async(sell.call)(order)


def no_task() -> None:
    Path("called").touch()


def print_signal(signal: object, task_result: "TaskResult[Any]", **_: object) -> None:
    if "SHOP_BACKEND" in os.environ:
        name, error = "started" if signal is signals.task_started else "finished", sys.exc_info()[0]
        sys.stdout.write(f"{name} {task_result.id} {task_result.status} {error and error.__name__}\n")
    if task_result.args == ["break the receivers"]:
        raise RuntimeError("a receiver is broken")


signals.task_started.connect(print_signal)
signals.task_finished.connect(print_signal)

"""An application of Celery. Each task appends a line to the file `runs` in the directory of its worker."""

import json
import os
import signal
import time
import uuid
from pathlib import Path
from typing import Any

from celery import Celery, Task, shared_task
from celery.backends.filesystem import FilesystemBackend
from celery.exceptions import Reject
from celery.signals import task_received

import quorate


class Results(FilesystemBackend):
    """Celery's own class writes a file in place, so a reader can see half of a result."""

    def set(self, key: Any, value: Any) -> None:
        unfinished = uuid.uuid4().hex.encode()
        super().set(unfinished, value)
        os.replace(self._filename(unfinished), self._filename(key))


def create(url: str, **settings: Any) -> Celery:
    app = Celery(set_as_current=False)
    app.conf.update(broker_transport="quorate.celery:Transport", broker_url=url, **settings)
    return app


def record(task: "Task[Any, Any]", name: object) -> bool:
    """Returns whether the task is delivered again."""
    is_again = bool((task.request.delivery_info or {}).get("redelivered"))
    with open("runs", "a") as runs:
        runs.write(f"{name}{' again' * is_again}\n")
    return is_again


@shared_task(name="add")
def add(first: Any, second: Any) -> Any:
    return first + second


@shared_task(name="total")
def total(numbers: list[int]) -> int:
    return sum(numbers)


@shared_task(name="note", bind=True, ignore_result=True)
def note(task: "Task[Any, Any]", name: object) -> None:
    record(task, name)


@shared_task(name="hold", bind=True, acks_late=True, ignore_result=True)
def hold(task: "Task[Any, Any]", name: str) -> None:
    """Runs until the file `go` exists."""
    record(task, name)
    while not Path("go").exists():
        time.sleep(0.02)


@shared_task(name="spin", bind=True, ignore_result=True)
def spin(task: "Task[Any, Any]", name: str) -> None:
    """Never ends, and never yields."""
    record(task, name)
    while True:
        Path(name).exists()


@shared_task(name="wait", bind=True, ignore_result=True)
def wait(task: "Task[Any, Any]", name: str) -> None:
    """Is acknowledged early, and runs until the file `name` exists."""
    record(task, name)
    while not Path(name).exists():
        time.sleep(0.02)


@shared_task(name="rare", bind=True, rate_limit="1/h", ignore_result=True)
def rare(task: "Task[Any, Any]") -> None:
    record(task, "rare")


@shared_task(name="leave", ignore_result=True)
def leave() -> None:
    raise SystemExit


@shared_task(name="disconnect", ignore_result=True)
def disconnect() -> None:
    """Its first delivery restarts the consumer."""


@task_received.connect
def on_received(sender: Any, request: Any, **_: Any) -> None:
    def fail(**_: Any) -> None:
        raise quorate.Unavailable("the test ends the connection")

    if request.name == "disconnect" and not request.delivery_info["redelivered"]:
        sender.qos.callback = fail
        sender.qos.increment_eventually()


@shared_task(name="flaky", bind=True)
def flaky(task: "Task[Any, Any]") -> int:
    if task.request.retries < 2:
        raise task.retry(countdown=0.1)
    return task.request.retries


@shared_task(name="refuse", bind=True, acks_late=True)
def refuse(task: "Task[Any, Any]") -> None:
    raise Reject(requeue=not record(task, "refuse"))


@shared_task(name="crash", bind=True, acks_late=True, reject_on_worker_lost=True)
def crash(task: "Task[Any, Any]") -> None:
    if not record(task, "crash"):
        os.kill(os.getpid(), signal.SIGKILL)


if "APP_URL" in os.environ:
    app = create(os.environ["APP_URL"], **json.loads(os.environ["APP_SETTINGS"]))
    app.set_default()

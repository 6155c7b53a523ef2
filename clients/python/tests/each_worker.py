"""How test_each_worker.py starts each kind of worker, and sends it a task of each_app.py."""

import json
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from celery import Celery
from support import TIMEOUT, Process, Test, api, until

import quorate

PATH = os.pathsep.join([str(Path(__file__).resolve().parent), str(Path(quorate.__file__).resolve().parents[1])])


class Worker(Test):
    """A worker runs one task of each queue at a time. Unless it is one of Celery, a task has two attempts."""

    options = ""
    is_async = False
    replace_after = "--replace-after"

    def setUp(self) -> None:
        super().setUp()
        self.server, _ = self.dev()
        self.configure()

    def configure(self, **settings: object) -> None:
        api(self.server, "PUT", "/v1/queues/default", {"backoff": {"initial_ms": 1, "max_ms": 1}, **settings})

    def command(self, queues: Sequence[str], grace: float) -> tuple[str, dict[str, str]]:
        """Returns the arguments of `python -m`, and its variables."""
        raise NotImplementedError

    def send(self, action: str = "", argument: object = None, queue: str = "default") -> str:
        """Returns the ID of the job."""
        raise NotImplementedError

    def worker(self, options: str = "", queues: Sequence[str] = ("default",), grace: float = TIMEOUT) -> Process:
        command, env = self.command(queues, grace)
        arguments = f"-m {command} {self.options} {options}".split()
        return self.python(*arguments, QUORATE_SERVERS=self.server, PYTHONPATH=PATH, **env)

    def job(self, job_id: str) -> Any:
        return api(self.server, "GET", f"/v1/jobs/{job_id}")

    def finished(self, job_id: str) -> Any:
        until(lambda: self.job(job_id)["state"] in ("completed", "dead"))
        return self.job(job_id)

    def outcomes(self, job_id: str) -> list[str]:
        """Waits for the end of the first attempt."""
        return until(lambda: [it["outcome"] for it in self.job(job_id)["attempts"] if it["outcome"]])

    def notes(self, file: str = "runs") -> list[int]:
        (self.dir / file).touch()
        return [int(line) for line in (self.dir / file).read_text().splitlines()]


class Native(Worker):
    def command(self, queues: Sequence[str], grace: float) -> tuple[str, dict[str, str]]:
        handler = "handle_on_loop" if self.is_async else "handle"
        return "quorate worker each_app", {"APP": handler, "QUEUES": " ".join(queues), "GRACE": str(grace)}

    def send(self, action: str = "", argument: object = None, queue: str = "default") -> str:
        return quorate.Queue(queue, self.server).enqueue([action, argument], max_attempts=2)


class OfDjango(Worker):
    def command(self, queues: Sequence[str], grace: float) -> tuple[str, dict[str, str]]:
        env = {"APP": "django", "SHOP_BACKEND": json.dumps({"QUEUES": queues, "OPTIONS": {"attempts": 2}})}
        return f"django quorate_worker --settings django_shop.settings --grace {grace}", env

    def send(self, action: str = "", argument: object = None, queue: str = "default") -> str:
        task = "each_app.awaiting" if self.is_async else "each_app.blocking"
        return quorate.Queue(queue, self.server).enqueue({"task": task, "args": [action, argument]}, max_attempts=5)


class OfCelery(Worker):
    replace_after = "--max-tasks-per-child"

    def setUp(self) -> None:
        super().setUp()
        self.app = Celery(set_as_current=False, broker=f"quorate://{self.server}")
        self.app.conf.broker_transport = "quorate.celery:Transport"
        self.addCleanup(self.app.close)

    def command(self, queues: Sequence[str], grace: float) -> tuple[str, dict[str, str]]:
        command = f"celery -A each_app worker --without-mingle --concurrency 1 --queues {','.join(queues)}"
        return command, {"APP": "celery", "C_FORCE_ROOT": "1"}

    def send(self, action: str = "", argument: object = None, queue: str = "default") -> str:
        task = self.app.send_task("act", [action, argument], queue=queue)
        [job] = quorate.Queue(queue, self.server).jobs(label=f"task_id={task.id}")
        return job.id

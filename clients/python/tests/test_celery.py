"""Real workers of Celery."""

import itertools
import json
import os
import signal
import time
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

from celery import chain, chord, group
from celery.exceptions import TaskRevokedError
from celery_app import create
from support import TIMEOUT, Process, Test, api, until

import quorate


class CeleryTest(Test):
    def connect(self, *servers: str, **settings: Any) -> None:
        self.server, self.url = servers[-1], ";".join(f"quorate://{server}" for server in servers)
        self.settings = {"result_backend": f"celery_app:Results+file://{self.dir}", **settings}
        self.app = create(self.url, **self.settings)
        self.addCleanup(self.app.close)
        (self.dir / "runs").touch()

    def celery(self, command: str) -> Process:
        env = {"APP_URL": self.url, "APP_SETTINGS": json.dumps(self.settings), "C_FORCE_ROOT": "1"}
        path = os.pathsep.join(filter(None, [str(Path(__file__).parent), os.environ.get("PYTHONPATH")]))
        return self.python("-m", "celery", "-A", "celery_app", *command.split(), PYTHONPATH=path, **env)

    def send(self, task: str, *arguments: object, **options: Any) -> Any:
        return self.app.tasks[task].apply_async(arguments, **options)

    def runs(self) -> list[str]:
        return (self.dir / "runs").read_text().splitlines()

    def counts(self, queue: str = "celery") -> dict[str, int]:
        counts = api(self.server, "GET", f"/v1/queues/{queue}")["counts"]
        return {state: count for state, count in counts.items() if count}

    def stop(self, worker: Process) -> str:
        worker.signal(signal.SIGTERM)
        return worker.finish()


class WorkerTest(CeleryTest):
    def test_a_default_worker_runs_workflows_and_creates_only_its_queue(self) -> None:
        self.connect(self.dev()[0], accept_content=["json", "pickle"], result_serializer="pickle")
        worker, add, total = self.celery("worker --beat --task-events"), self.app.tasks["add"], self.app.tasks["total"]
        cases = [
            (self.send("add", "é", "\udc80"), "é\udc80"),
            (self.send("add", b"\xff", b"\0", serializer="pickle"), b"\xff\0"),
            (self.send("add", "x" * 1_000_000, "", compression="zlib"), "x" * 1_000_000),
            (self.send("flaky"), 2),
            (chain(add.s(1, 2), add.s(3), add.s(4)).delay(), 10),
            (group(add.s(number, 1) for number in range(3)).delay(), [1, 2, 3]),
            (chord([add.s(1, 2), add.s(3, 4)], total.s()).delay(), 10),
        ]
        for result, expected in cases:
            self.assertEqual(result.get(TIMEOUT, interval=0.02), expected)
        with self.assertRaises(TaskRevokedError):
            self.send("add", 1, 2, countdown=0.2, expires=0.1).get(TIMEOUT, interval=0.02)
        self.assertNotRegex(self.stop(worker), "ERROR|CRITICAL|Traceback")
        self.assertEqual([queue["name"] for queue in api(self.server, "GET", "/v1/queues")["items"]], ["celery"])
        self.assertEqual(list(self.counts()), ["completed"])

    def test_priorities_and_delays_are_those_of_the_queue(self) -> None:
        self.connect(self.dev()[0])
        for priority in 9, None, 3:
            self.send("note", priority, priority=priority)
        tomorrow = datetime.now(timezone.utc) + timedelta(days=1)
        later = self.send("note", "tomorrow", eta=tomorrow.replace(tzinfo=None))
        self.celery("worker --pool solo")
        until(lambda: self.counts() == {"completed": 3, "delayed": 1})
        self.send("note", "soon", countdown=0.5)
        until(lambda: len(self.runs()) == 4)
        self.assertEqual(self.runs(), ["None", "3", "9", "soon"])
        [job] = quorate.Queue("celery", self.server).jobs(label=f"task_id={later.id}")
        not_before = api(self.server, "GET", f"/v1/jobs/{job.id}")["not_before"]
        self.assertEqual(not_before[:16], tomorrow.isoformat()[:16])
        self.assertEqual(self.app.control.purge(), 1)

    def test_rejected_unknown_and_foreign_jobs_are_dead_and_a_killed_child_is_replaced(self) -> None:
        self.connect(self.dev()[0], worker_lost_wait=0.1)
        queue = quorate.Queue("celery", self.server)
        queue.enqueue_many([1, b"\xff", {"body": "", "headers": [], "properties": {}}])
        self.app.send_task("unknown")
        self.send("refuse")
        self.send("crash")
        self.celery("worker --concurrency 1")
        until(lambda: self.counts() == {"dead": 5, "completed": 1})
        self.assertCountEqual(self.runs(), ["refuse", "refuse again", "crash", "crash again"])
        self.assertEqual(sum("not a message of Celery" in str(job.error) for job in queue.jobs(state="dead")), 3)

    def test_a_long_task_runs_once_unless_its_worker_is_killed(self) -> None:
        self.connect(self.dev()[0], broker_transport_options={"lease": 2})
        self.send("hold", "long")
        worker = self.celery("worker --pool threads")
        until(self.runs)
        time.sleep(3)
        self.assertEqual((self.runs(), self.counts()), (["long"], {"leased": 1}))
        worker.kill()
        (self.dir / "go").touch()
        self.celery("worker --pool threads")
        until(lambda: self.counts() == {"completed": 1})
        self.assertEqual(self.runs(), ["long", "long again"])

    def test_a_warm_shutdown_finishes_the_running_task_and_returns_the_prefetched_ones(self) -> None:
        self.connect(self.dev()[0], broker_transport_options={"lease": 2})
        for number in range(6):
            self.send("hold", number)
        worker = self.celery("worker --concurrency 1")
        until(lambda: self.runs() and self.counts() == {"leased": 4, "ready": 2})
        worker.signal(signal.SIGTERM)
        # The lease must be renewed during the shutdown.
        time.sleep(3)
        (self.dir / "go").touch()
        worker.finish()
        self.assertEqual((self.runs(), self.counts()), (["0"], {"completed": 1, "ready": 5}))

    def test_tasks_survive_the_loss_of_the_leader(self) -> None:
        """Each task runs once, and one that runs during the fault keeps its lease."""
        nodes = self.cluster("work-queue")
        self.connect(*nodes, broker_transport_options={"lease": 8})
        worker, numbers = self.celery("worker --concurrency 2"), itertools.count()

        def send_until(runs: int) -> None:
            until(lambda: self.send("note", next(numbers)) and len(self.runs()) >= runs)

        self.send("hold", "long")
        until(self.runs)
        send_until(20)
        next(iter(nodes.values())).kill()
        send_until(len(self.runs()) + 20)
        (self.dir / "go").touch()
        count = next(numbers)
        until(lambda: self.counts() == {"completed": count + 1})
        self.assertNotIn("Connection to broker lost", worker.output)
        # A job is completed before its task starts, so only the end of the worker shows that all tasks have run.
        self.stop(worker)
        # A task whose lease was lost with a response is marked as delivered again.
        runs = [run if "long" in run else run.removesuffix(" again") for run in self.runs()]
        self.assertCountEqual(runs, ["long", *map(str, range(count))])

"""A Django project with real workers. It uses `django-tasks` if that is installed, and otherwise `django.tasks`."""

import asyncio
import json
import os
import re
import signal
import sqlite3
import ssl
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import django
from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.core.management import CommandError, call_command
from django.db import transaction
from django.test import override_settings
from django.utils import timezone
from support import QUORATE, TIMEOUT, Process, Test, api, until

import quorate

os.environ["DJANGO_SETTINGS_MODULE"] = "django_shop.settings"
django.setup()

from django_shop import settings, tasks

from quorate.django._jobs import result_of
from quorate.django._tasks import InvalidTask, TaskResultDoesNotExist, signals, task_backends

PATH = os.pathsep.join([str(Path(__file__).resolve().parent), str(Path(quorate.__file__).resolve().parents[1])])
PAGE = Path(__file__).resolve().parents[3] / "docs/django.md"
SIGNALS = [("started", "RUNNING"), ("finished", "SUCCESSFUL")]
NEW_TASKS = """
from django_shop.tasks import task

@task(takes_context=True)
def attempt(context):
    return context.attempt
"""


def finished(result: Any) -> Any:
    until(lambda: result.refresh() or result.is_finished)
    return result


def classes(result: Any) -> list[type]:
    return [error.exception_class for error in result.errors]


class DjangoTest(Test):
    def configure(self, queues: object = settings.QUEUES, **options: object) -> None:
        """Sets up the backend of this process and of later workers."""
        self.backend = {"QUEUES": queues, "OPTIONS": options}
        override = override_settings(TASKS={"default": settings.TASKS["default"] | self.backend})
        override.enable()
        self.addCleanup(override.disable)

    def serve(self, **options: object) -> quorate.Queue:
        self.server, _ = self.dev()
        self.configure(servers=[self.server], **options)
        queue = quorate.Queue("default", self.server)
        api(self.server, "PUT", "/v1/queues/default", {"backoff": {"initial_ms": 1, "max_ms": 1}})
        return queue

    def worker(self, *arguments: str, **env: str) -> Process:
        env = {"SHOP_BACKEND": json.dumps(self.backend), "SHOP_DATABASE": "shop.db", "PYTHONPATH": PATH} | env
        return self.python("-m", "django", "quorate_worker", *arguments, **env)

    def sql(self, statement: str) -> list[Any]:
        with closing(sqlite3.connect(self.dir / "shop.db", TIMEOUT)) as database:
            return [row[0] for row in database.execute(statement)]


class ProducerTest(DjangoTest):
    def test_a_result_is_the_same_after_enqueue_and_from_the_cluster(self) -> None:
        self.serve()
        received: list[object] = []

        def receive(task_result: object, **_: object) -> None:
            received.append(task_result)

        signals.task_enqueued.connect(receive)
        task = tasks.echo.using(priority=-3, queue_name="Large Files", run_after=timezone.now() + timedelta(hours=1))
        results = [task.enqueue((1, 2), to=b"ada"), asyncio.run(task.aenqueue((1, 2), to=b"ada"))]
        self.assertEqual(received, results)
        for result in results:
            self.assertEqual((result.task, result.status, result.attempts), (task, "READY", 0))
            self.assertEqual((result.args, result.kwargs), ([[1, 2]], {"to": "ada"}))
            self.assertEqual(tasks.echo.get_result(result.id), result)
            self.assertEqual(asyncio.run(tasks.echo.aget_result(result.id)), result)
            job = api(self.server, "GET", f"/v1/jobs/{result.id}")
            self.assertEqual((job["state"], job["labels"]), ("delayed", {"task": "django_shop.tasks.echo"}))
            self.assertRegex(job["queue"], "^large-files--[0-9a-f]+$")

    def test_priorities_keep_their_order(self) -> None:
        queue = self.serve()
        ours = [100, 99, 75, 50, 25, 10, 5, 4, 2, 1, 0, -1, -2, -5, -10, -25, -50, -75, -100]
        theirs = [queue.status(tasks.echo.using(priority=it).enqueue().id).details["priority"] for it in ours]
        self.assertEqual(theirs, [0, 1, 1, 2, 3, 4, 5, 6, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 15])

    def test_without_time_zones_times_are_those_of_the_project(self) -> None:
        queue = self.serve()
        with override_settings(USE_TZ=False):
            before = timezone.now()
            task = tasks.echo.using(run_after=before.replace(2040, 1, 1, 9, 0, 0, 0))
            result: Any = tasks.echo.get_result(task.enqueue().id)
            self.assertEqual(result.task, task)
            self.assertTrue(before <= result.enqueued_at <= timezone.now())
        self.assertEqual(queue.status(result.id).details["ready_at"], "2040-01-01T00:00:00.000Z")

    def test_on_commit_enqueues_only_after_a_commit(self) -> None:
        queue = self.serve()
        with suppress(KeyError), transaction.atomic():
            transaction.on_commit(partial(tasks.echo.enqueue, "rolled back"))
            tasks.echo.enqueue("at once")
            raise KeyError
        with transaction.atomic():
            transaction.on_commit(partial(tasks.echo.enqueue, "committed"))
        self.assertEqual([job.payload["args"] for job in queue.jobs()], [["at once"], ["committed"]])

    def test_ids_of_anything_else_have_no_result(self) -> None:
        other = self.serve(prefix="shop.")
        own = quorate.Queue("shop.default", self.server)
        result = tasks.echo.enqueue()
        self.assertEqual(own.status(result.id).details["queue"], "shop.default")
        ids: list[Any] = ["", "x", "..", "a/b?c", "ü", "j" * 9000, None, result.id[:-3] + "fff", own.enqueue_batch([1])]
        ids += [other.enqueue(own.status(result.id).payload), own.enqueue(b"\xff"), own.enqueue({"task": "no.such"})]
        for wrong in ids:
            with self.subTest(wrong):
                self.assertRaises(TaskResultDoesNotExist, tasks.echo.get_result, wrong)
                self.assertRaises(TaskResultDoesNotExist, asyncio.run, tasks.echo.aget_result(wrong))
        own.cancel(result.id)
        result.refresh()
        self.assertEqual((result.status, classes(result)), ("FAILED", [quorate.JobFailed]))

    def test_what_no_worker_could_run_is_not_enqueued(self) -> None:
        queue = self.serve()
        self.assertRaises(TypeError, tasks.echo.enqueue, {1})
        self.assertRaisesRegex(ValueError, "NaN", tasks.echo.enqueue, float("nan"))
        self.assertRaisesRegex(quorate.Rejected, "payload", tasks.echo.enqueue, "x" * 600_000)
        self.assertRaisesRegex(InvalidTask, "decorate the function", type(tasks.echo)(func=tasks.no_task).enqueue)
        self.assertEqual(list(queue.jobs()), [])

    def test_threads_share_the_client_and_its_hooks(self) -> None:
        queues = []

        class Recorder(quorate.Hook):
            @contextmanager
            def enqueue(self, request: quorate.Enqueue) -> Iterator[None]:
                queues.append(request.queue)
                yield

        def client() -> object:
            tasks.echo.enqueue()
            backend: Any = task_backends["default"]
            return backend._options.queue(quorate.Queue, "default")

        self.serve(hooks=[Recorder()])
        with ThreadPoolExecutor() as threads:
            self.assertIs(threads.submit(client).result(), client())
        self.assertEqual(queues, ["default"] * 2)

    def test_checks_report_wrong_settings(self) -> None:
        self.assertEqual(checks.run_checks(), [])
        wrong: dict[str, Any] = {
            "SERVERS": "127.0.0.1:7072",
            "servers": [7072],
            "token": "",
            "ssl_context": "ca.crt",
            "timeout": "1",
            "hooks": [print],
            "prefix": "Shop",
            "attempts": 0,
        }
        for name, value in wrong.items():
            with self.subTest(name):
                self.configure(**{name: value})
                (error,) = set(map(str, checks.run_checks()))
                self.assertRegex(error, rf"E001\) TASKS\['default'\]\['OPTIONS'\]: .*{name.rstrip('s')}")
                self.assertRaises(ImproperlyConfigured, tasks.echo.enqueue)
        self.configure("default")
        with override_settings(INSTALLED_APPS=settings.INSTALLED_APPS[1:]):
            self.assertEqual({it.id for it in checks.run_checks()}, {"quorate.E002", "quorate.W001"})

    def test_the_command_explains_wrong_arguments(self) -> None:
        self.serve()
        for arguments, message in {
            "mail": "has no queue 'mail'; it has Large Files, default",
            "--backend other": "does not have the BACKEND",
            "--threads 0": "--threads is out of range",
            "--processes 2 --threads 2": "not allowed with",
            "--threads 2 --replace-after 5": "use it with --processes",
            "--lease 0.1": "--lease is out of range",
            "--grace nan": "--grace is out of range",
        }.items():
            self.assertRaisesRegex(CommandError, message, call_command, "quorate_worker", *arguments.split())
        self.configure([], servers=self.server)
        self.assertRaisesRegex(CommandError, "pass the names", call_command, "quorate_worker")


class WorkerTest(DjangoTest):
    def test_tasks_run_in_order_and_report_their_results(self) -> None:
        queue = self.serve()
        low, high = tasks.echo.enqueue("break the receivers"), tasks.echo.using(priority=1).enqueue(1, to="ü")
        described = tasks.describe.using(queue_name="Large Files", priority=7).enqueue()
        self.sql("create table sales (number)")
        sales = [task.enqueue(1) for task in (tasks.sell, tasks.sell_async, tasks.sell)]
        submitted = queue.enqueue({"task": "django_shop.tasks.echo"})
        worker = self.worker()
        self.assertEqual(finished(low).return_value, [["break the receivers"], {}])
        high = finished(high)
        self.assertEqual((high.return_value, high.errors, high.attempts), ([[1], {"to": "ü"}], [], 1))
        self.assertEqual(finished(described).return_value, [described.id, "RUNNING", "Large Files", 7, high.worker_ids])
        self.assertEqual([finished(sale).return_value for sale in sales], [False] * 3)
        self.assertEqual(finished(tasks.echo.get_result(submitted)).return_value, [[], {}])
        run_after = timezone.now().replace(microsecond=0) + timedelta(seconds=2)
        later = finished(tasks.echo.using(run_after=run_after).enqueue())
        self.assertTrue(
            later.enqueued_at < run_after <= later.started_at == later.last_attempted_at <= later.finished_at
        )
        worker.signal(signal.SIGINT)
        self.assertEqual(
            re.findall(rf"^\w+ (?:{low.id}|{high.id}) .*", worker.finish(), re.MULTILINE),
            [f"{name} {it.id} {state} None" for it in (high, low) for name, state in SIGNALS],
        )
        self.assertIn("a receiver is broken", worker.output)

    def test_a_task_that_raises_has_failed(self) -> None:
        self.serve()
        worker = self.worker()
        expected = {"stock": tasks.OutOfStock, "syntax": SyntaxError, "long": ValueError, "exit": SystemExit}
        for kind, error in expected.items():
            result = finished(tasks.fail.enqueue(kind))
            self.assertEqual((result.status, result.attempts, classes(result)), ("FAILED", 1, [error]))
            self.assertIn(f"finished {result.id} FAILED {error.__name__}\n", worker.output)
            if kind == "stock":
                self.assertRegex(
                    result.errors[0].traceback, r"(?s)^Traceback.*in fail\n.*OutOfStock: no tea\nand no coffee\n$"
                )
        self.assertEqual(worker.output.count("OutOfStock: no tea\nand no coffee\n"), 2, worker.output)

    def test_the_option_attempts_repeats_only_what_can_succeed(self) -> None:
        queue = self.serve(attempts=3)
        worker = self.worker()
        result = finished(tasks.fail.enqueue("stock", "retry", "syntax"))
        self.assertEqual(result.return_value, ["django_shop.tasks.OutOfStock", "builtins.SyntaxError"])
        self.assertEqual((result.attempts, classes(result)), (4, [tasks.OutOfStock, SyntaxError]))
        self.assertTrue(result.errors[0].traceback.endswith("no coffee\n"))
        self.assertEqual(
            re.findall(rf"^(\w+) {result.id}", worker.output, re.MULTILINE), ["started"] * 4 + ["finished"]
        )
        result = finished(tasks.fail.enqueue(*["stock"] * 4))
        self.assertEqual((result.status, classes(result)), ("FAILED", [tasks.OutOfStock] * 3))
        details = queue.status(result.id).details
        self.assertEqual(len({attempt["error"] for attempt in details["attempts"]}), 1, "the attempts have one cause")
        shortened = result_of(tasks.fail, {**details, "attempts": []})
        self.assertEqual((shortened.attempts, classes(shortened)[-1]), (3, tasks.OutOfStock))
        queue.retry(result.id)
        self.assertEqual((finished(result).status, result.attempts), ("SUCCESSFUL", 5))
        self.assertEqual(classes(finished(tasks.fail.enqueue("dead"))), [quorate.Dead])
        for kind, error in {"set": TypeError, "nan": ValueError, "large": quorate.Rejected}.items():
            self.assertEqual(classes(finished(tasks.return_bad_value.enqueue(kind))), [error])

    def test_only_tasks_are_called(self) -> None:
        queue = self.serve()
        self.worker()
        echo = {"task": "django_shop.tasks.echo"}
        for payload, message in [
            ({"task": "django_shop.tasks.no_task"}, "is not a task"),
            ({"task": "django_shop.__main__.main"}, "is not the path of a task"),
            ({"task": ".tasks.echo"}, "is not the path of a task"),
            ({"task": 1}, "task in the payload has the wrong type"),
            (echo | {"args": {}}, "args in the payload has the wrong type"),
            (echo | {"enqueued_at": 5}, "a time in the payload is invalid"),
            (echo | {"queue_name": "mail"}, "not valid for backend"),
            (b"\xff", "names no task"),
        ]:
            job_id = queue.enqueue(payload)
            self.assertRaisesRegex(quorate.JobFailed, message, queue.wait, job_id, TIMEOUT)
            self.assertEqual(queue.status(job_id).attempts, 1)
        self.assertFalse((self.dir / "called").exists())

    def test_an_unknown_task_waits_for_newer_code_but_not_forever(self) -> None:
        queue = self.serve()
        removed = queue.enqueue({"task": "removed.task"})
        for _ in range(15):
            (lease,) = api(self.server, "POST", "/v1/queues/default/leases", {"worker": "old"})["leases"]
            api(self.server, "POST", f"/v1/leases/{lease['lease_id']}/release", {})
        new = queue.enqueue({"task": "new_tasks.attempt"})
        self.worker().expect(f"job {new} waits for a worker that has its task")
        self.assertRaisesRegex(quorate.JobFailed, "cannot import removed.task", queue.wait, removed, TIMEOUT)
        (self.dir / "draft").write_text(NEW_TASKS)
        (self.dir / "draft").rename(self.dir / "new_tasks.py")
        self.assertEqual(queue.wait(new, TIMEOUT), 1)

    def test_a_killed_worker_is_no_error_of_its_task(self) -> None:
        self.serve()
        result, killed = tasks.wait_for.enqueue("go"), self.worker("--lease", "1")
        killed.expect("waiting in attempt 1")
        result.refresh()
        self.assertEqual((result.status, result.attempts, result.finished_at), ("RUNNING", 1, None))
        killed.kill()
        (self.dir / "go").touch()
        self.worker("default")
        finished(result)
        self.assertEqual((result.return_value, result.errors, len(set(result.worker_ids))), (2, [], 2))

    def test_processes_survive_a_crash(self) -> None:
        queue = self.serve()
        crashed, described = tasks.crash.enqueue(), tasks.describe.enqueue()
        self.worker("--processes", "1", "default")
        until(lambda: crashed.refresh() or crashed.errors)
        queue.cancel(crashed.id)
        self.assertEqual(crashed.errors[0].traceback, "quorate.JobFailed: its process has exited with code 7\n")
        self.assertEqual(finished(described).return_value[-1], described.worker_ids)

    def test_a_token_and_tls(self) -> None:
        certs = "cluster certs --dir certs --cluster test --nodes 1 --host 127.0.0.1"
        self.start(QUORATE, *certs.split()).finish()
        secure = "--token-file certs/token --tls-cert certs/api.crt --tls-key certs/api.key"
        server, token = f"https://{self.dev(*secure.split())[0]}", (self.dir / "certs/token").read_text()
        context = ssl.create_default_context(cafile=self.dir / "certs/ca.crt")
        self.configure(servers=server, token="a" * 40)
        self.worker(QUORATE_SERVERS_CA="certs/ca.crt").expect("CommandError: ")
        self.configure(servers=server, token=token)
        self.worker(QUORATE_SERVERS_CA="certs/ca.crt")
        self.configure(servers=server, token=token, ssl_context=context)
        result = finished(tasks.echo.enqueue())
        self.assertEqual(result.status, "SUCCESSFUL")
        self.configure(servers=server, token="a" * 40, ssl_context=context)
        self.assertRaises(quorate.Rejected, result.refresh)

    def test_each_task_runs_once_through_the_loss_of_the_leader(self) -> None:
        nodes = self.cluster("work-queue")
        self.configure(servers=list(nodes), timeout=TIMEOUT)
        self.sql("create table sales (number)")
        # A task whose grant is lost with the leader waits for the end of its lease.
        worker, long = self.worker("--threads", "3", "--lease", "8"), tasks.wait_for.enqueue("go")
        worker.expect("waiting in attempt 1")
        sales = []
        with ThreadPoolExecutor() as threads:
            for number in range(100):
                sales.append(tasks.sell.enqueue(number))
                if number == 50:
                    threads.submit(next(iter(nodes.values())).kill)
        self.assertEqual({finished(sale).status for sale in sales}, {"SUCCESSFUL"})
        self.assertEqual(sorted(self.sql("select number from sales")), list(range(100)))
        (self.dir / "go").touch()
        self.assertEqual((finished(long).return_value, long.attempts), (1, 1))
        worker.signal(signal.SIGTERM)
        worker.finish()

    def test_the_documentation_in_a_new_project(self) -> None:
        server, _ = self.dev()
        env = {"QUORATE_SERVERS": server, "PYTHONPATH": PATH, "DJANGO_SETTINGS_MODULE": "shop.settings"}
        self.python("-m", "django", "startproject", "shop", ".", DJANGO_SETTINGS_MODULE="").finish()
        for name, code in re.findall(r"^```python\n# (\S+)\n(.*?)^```", PAGE.read_text(), re.MULTILINE | re.DOTALL):
            if settings.HAS_BACKPORT:
                code = code.replace("django.tasks", "django_tasks").replace('+= ["', '+= ["django_tasks", "')
            with (self.dir / name).open("a") as file:
                file.write(code)
        worker = self.start(sys.executable, "manage.py", "quorate_worker", "--processes", "1", **env)
        (command,) = re.findall(r"^\$ (quorate schedule set .*)", PAGE.read_text(), re.MULTILINE)
        command = re.sub(r"'[0-9 *]+'", "'* * * * * *'", command).replace("quorate", QUORATE, 1)
        output = self.python("manage.py", "shell", "--verbosity", "0", "--command", "import demo", **env).finish()
        self.assertEqual(output, "SUCCESSFUL 5\n")
        self.start("bash", "-c", command, **env).finish()
        until(lambda: worker.output.count("path=shop.tasks.add state=SUCCESSFUL") >= 2)
        lines = [line for line in worker.output.splitlines() if "state=" in line]
        self.assertTrue(all(re.match(r"\d{4}-.* INFO django.tasks: ", line) for line in lines), lines)

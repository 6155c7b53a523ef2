"""When a real worker of Celery starts the tasks that it has received, in each pool."""

import os
import signal
import sys
import time
from typing import Any
from unittest import skipUnless

from celery.app.defaults import DEFAULTS
from support import Process, api, until
from test_celery import CeleryTest

full = skipUnless(os.environ.get("FULL"), "set FULL=1")

EMBEDDED = """
import os, time
from celery.contrib.testing.worker import start_worker
from celery_app import create

apps = {name: create(os.environ["URL"], task_default_queue=name) for name in ("one", "two")}
apps["other"] = create("memory://")
apps["other"].conf.broker_transport = "memory"
workers = [start_worker(app, pool="threads", perform_ping_check=False, shutdown_timeout=100) for app in apps.values()]
print([any(step.label == "Quorate" for step in worker.__enter__().consumer.steps) for worker in workers])
for name, app in apps.items():
    app.tasks["wait"].delay(name)
time.sleep(1000)
"""


class GateTest(CeleryTest):
    pool = "prefork"

    def skip_unless_full_or(self, *pools: str) -> None:
        if not (os.environ.get("FULL") or self.pool in pools):
            self.skipTest("set FULL=1")

    def connect_through_proxy(self, **settings: Any) -> None:
        """Only workers use the proxy, which loses what `loses` names."""
        self.connect(self.dev()[0], **settings)
        self.loses, self.lost = "", 0

        def passes(kind: str, is_outcome: bool) -> bool:
            is_lost = self.loses == "everything" or (self.loses == kind and is_outcome)
            self.lost += is_lost and is_outcome
            return not is_lost

        def confirms(path: str, body: bytes) -> bool:
            is_refusal = b"stale_fencing_token" in body
            return b'"settled":true' in body or (path.endswith("/complete") and not is_refusal)

        self.url = "quorate://" + self.proxy(
            self.server,
            lambda path, body: passes("responses", confirms(path, body)),
            lambda path, body: passes("requests", path.endswith("/complete") or b'"complete"' in body),
        )

    def worker(self, options: str = "--concurrency 1") -> Process:
        self.latest = self.celery(f"--quiet worker --pool {self.pool} --without-mingle {options}")
        return self.latest

    def expect(self, *runs: str, **counts: int) -> None:
        """A slow host can lose a short lease, so it does not matter whether a task is delivered again."""

        def state() -> object:
            return sorted(run.removesuffix(" again") for run in self.runs()), self.counts()

        try:
            until(lambda: state() == (sorted(runs), counts))
        except AssertionError:
            self.fail(f"{state()}\n{self.latest.output}")

    def complete_elsewhere(self, count: int) -> None:
        for _ in range(count):
            request = {"worker": "other", "wait_ms": 1000}
            [lease] = until(lambda it=request: api(self.server, "POST", "/v1/queues/celery/leases", it)["leases"])
            api(self.server, "POST", f"/v1/leases/{lease['lease_id']}/complete", {})


class PreforkTest(GateTest):
    def test_a_task_starts_once_across_an_outage_and_a_shutdown(self) -> None:
        self.skip_unless_full_or("prefork", "gevent")
        self.connect_through_proxy(broker_transport_options={"lease": 3})
        api(self.server, "PUT", "/v1/queues/celery", {"backoff": {"initial_ms": 1}})
        self.send("note", "early")
        self.send("hold", "late")
        self.loses = "requests"
        worker = self.worker()
        until(lambda: self.lost)
        self.loses = "everything"
        self.complete_elsewhere(2)
        self.send("note", "unconfirmed")
        self.loses = "responses"
        self.expect(completed=3)
        worker.signal(signal.SIGTERM)
        worker.expect("the shutdown waits until the cluster confirms")
        self.loses = ""
        self.assertNotIn("Traceback", worker.finish())
        self.expect("unconfirmed", completed=3)

    def test_a_warm_shutdown_returns_the_waiting_tasks_and_acknowledges_at_once(self) -> None:
        self.connect(self.dev()[0])
        # The pool solo runs only one task.
        running = ["rare", "long"] if self.pool == "solo" else ["rare", "long", "short"]
        for task in ("rare",), ("rare",), ("wait", "long"), ("hold", "short"), ("note", "early"), ("hold", "late"):
            self.send(*task)
        worker = self.worker("--concurrency 2")
        self.expect(*running, completed=2, leased=4)
        worker.signal(signal.SIGTERM)
        until(lambda: self.counts().get("ready") == 6 - len(running))
        (self.dir / "go").touch()
        self.expect(*running, completed=len(running), ready=6 - len(running))
        (self.dir / "long").touch()
        self.assertNotIn("Traceback", worker.finish())
        self.expect(*running, completed=len(running), ready=6 - len(running))

    @skipUnless("worker_disable_prefetch" in DEFAULTS, "this version of Celery has no such setting")
    def test_a_worker_without_prefetch_leases_only_for_free_slots(self) -> None:
        self.skip_unless_full_or("prefork")
        self.connect(self.dev()[0], worker_disable_prefetch=True)
        for task in ("wait", "first"), ("hold", "second"), ("wait", "third"), ("note", "fourth"):
            self.send(*task)
        worker = self.worker()
        self.expect("first", completed=1, ready=3)
        (self.dir / "first").touch()
        self.expect("first", "second", completed=1, leased=1, ready=2)
        (self.dir / "go").touch()
        self.expect("first", "second", "third", completed=3, ready=1)
        self.assertEqual(self.runs(), ["first", "second", "third"])
        self.assertNotIn("Ignoring", worker.output)

    @full
    def test_a_cold_shutdown_enqueues_an_acknowledged_task_again(self) -> None:
        self.connect_through_proxy()
        self.send("note", "once", priority=3)
        self.loses = "responses"
        worker = self.worker()
        self.expect(completed=1)
        worker.signal(signal.SIGQUIT)
        worker.expect("Cold shutdown")
        self.loses = ""
        self.expect(completed=1, ready=1)
        first, second = api(self.server, "GET", "/v1/queues/celery/jobs")["items"]
        for field in "priority", "labels", "max_attempts":
            self.assertEqual(first[field], second[field])
        self.worker()
        self.expect("once", completed=2)

    @full
    def test_an_acknowledged_task_outlasts_a_restart_of_the_consumer(self) -> None:
        self.connect_through_proxy()
        self.send("note", "once")
        self.loses = "responses"
        worker = self.worker()
        self.expect(completed=1)
        self.send("disconnect")
        worker.expect("Connection to broker lost")
        self.loses = ""
        self.expect("once", completed=2)


class ThreadsTest(PreforkTest):
    pool = "threads"


class GeventTest(PreforkTest):
    pool = "gevent"

    def test_tasks_behind_one_that_does_not_yield_keep_their_leases(self) -> None:
        self.connect(self.dev()[0])
        for number in range(10):
            self.send("spin", str(number))
        self.worker("--concurrency 10")
        until(self.runs)
        self.latest.kill()
        self.assertLessEqual(self.counts()["completed"], 2)


class SoloTest(PreforkTest):
    pool = "solo"


class EventletTest(PreforkTest):
    pool = "eventlet"


class SlotTest(GateTest):
    def check_that_one_slot_remains(self, options: str = "") -> None:
        """The task behind the running one keeps its lease, so a killed worker does not lose it."""
        before = self.counts()["ready"]
        self.send("wait", "running")
        self.send("note", "waiting")
        self.worker(f"--concurrency 1 {options}")
        until(lambda: "running" in self.runs())
        time.sleep(0.3)
        self.assertEqual(self.counts(), {"completed": before + 1, "leased": 1})

    @full
    def test_replaced_processes_neither_add_nor_cost_slots(self) -> None:
        self.connect(self.dev()[0], worker_lost_wait=0.1)
        self.send("wait", "too long", time_limit=0.2)
        self.send("leave")
        self.send("note", "fine")
        self.check_that_one_slot_remains("--max-tasks-per-child 1")

    def test_an_exit_and_a_time_limit_free_their_slots(self) -> None:
        self.pool = "gevent"
        self.connect(self.dev()[0])
        self.send("wait", "too long", time_limit=0.2)
        self.send("leave")
        self.check_that_one_slot_remains()

    def test_the_autoscaler_adds_slots_and_an_expired_task_takes_none(self) -> None:
        self.connect(self.dev()[0])
        self.send("wait", "one")
        self.send("wait", "two")
        self.worker("--autoscale 2,0")
        self.expect("one", "two", completed=2)
        self.send("note", "expired", expires=0.5)
        self.send("note", "last")
        time.sleep(0.5)
        (self.dir / "one").touch()
        self.expect("one", "two", "last", completed=4)

    @full
    def test_pool_grow_starts_a_waiting_task_and_a_terminated_one_frees_its_slot(self) -> None:
        self.connect(self.dev()[0])
        first, _, revoked, _ = (self.send("wait", name) for name in ("one", "two", "revoked", "last"))
        self.worker()
        self.expect("one", completed=1, leased=3)
        self.app.control.pool_grow()
        self.expect("one", "two", completed=2, leased=2)
        self.app.control.revoke([first.id, revoked.id], terminate=True)
        self.expect("one", "two", "last", completed=4)

    def test_embedded_workers_have_their_own_slots(self) -> None:
        self.connect(self.dev()[0])
        path = os.pathsep.join(map(os.path.abspath, sys.path))
        self.python("-c", EMBEDDED, URL=self.url, PYTHONPATH=path).expect("[True, True, False]")
        until(lambda: len(self.runs()) == 3)

    @full
    def test_a_task_whose_job_is_removed_starts_only_within_its_lease(self) -> None:
        for lease, runs in (2, []), (600, ["removed"]):
            self.connect_through_proxy(broker_transport_options={"lease": lease})
            api(self.server, "PUT", "/v1/queues/celery", {"retention_ms": 10_000})
            self.send("note", "removed")
            self.loses = "responses"
            worker = self.worker()
            until(lambda: self.lost and not self.counts())
            self.loses = ""
            self.assertEqual("may be lost" in self.stop(worker), not runs)
            self.assertEqual(self.runs(), runs)

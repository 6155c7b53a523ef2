"""Remote control, events, `rpc://` and `Broadcast` queues of Celery."""

import gc
import hashlib
import os
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any
from unittest import skipUnless

from celery import group
from celery.app.task import Context
from celery.exceptions import TaskRevokedError
from celery_app import create
from kombu import Consumer, Queue
from kombu.common import Broadcast
from support import QUORATE, TIMEOUT, Process, api, free_addresses, until
from test_celery import CeleryTest

import quorate

PONG = {"ok": "pong"}


class RemoteTest(CeleryTest):
    def worker(self, name: str, options: str = "-P solo --without-mingle") -> Process:
        worker = self.celery(f"worker -l info -n {name} {options}")
        worker.expect("ready.")
        return worker

    def inspect(self, *workers: str) -> Any:
        return self.app.control.inspect(list(workers), timeout=TIMEOUT)

    def temporary(self) -> list[str]:
        return [it["name"] for it in api(self.server, "GET", "/v1/queues")["items"] if "temporary_ms" in it]

    def monitor(self) -> None:
        self.events: list[Any] = []
        self.connection = self.app.connection()
        self.addCleanup(self.connection.release)
        receiver: Any = self.app.events.Receiver(self.connection, handlers={"*": self.events.append})
        Consumer(self.connection, [receiver.queue], callbacks=[receiver._receive], no_ack=True).consume()

    def event(self, **fields: object) -> None:
        def has_arrived() -> bool:
            with suppress(TimeoutError):
                while True:
                    self.connection.drain_events(timeout=0)
            return any(fields.items() <= event.items() for event in self.events)

        until(has_arrived)


class ControlTest(RemoteTest):
    def test_two_workers_take_commands_send_events_and_leave_nothing(self) -> None:
        self.connect(self.dev()[0], broker_transport_options={"global_keyprefix": "Test:"})
        self.monitor()
        first = self.worker("a@Host", "-c 1 --without-mingle")
        self.app.control.enable_events()
        self.app.control.revoke("early")
        self.assertEqual(self.inspect("a@Host").revoked(), {"a@Host": ["early"]})
        running = self.send("hold", "held")
        until(self.runs)
        self.event(type="task-started", uuid=running.id)
        running.revoke(terminate=True, signal="KILL")
        self.event(type="task-revoked", uuid=running.id, terminated=True)

        second, both = self.worker("b@Host", "-P gevent"), self.inspect("a@Host", "b@Host")
        first.expect("sync with b@Host")
        # Celery waits one second for the reply, which a busy host can miss.
        until(lambda: self.app.control.ping(["b@Host"]))
        self.assertTrue("early" in both.revoked()["b@Host"] or "all alone" in second.output)
        self.assertIn("pong", self.celery(f"inspect ping -d b@Host -t {TIMEOUT}").finish())

        delayed = self.send("add", 1, 2, countdown=3600)
        [scheduled] = [task for tasks in both.scheduled().values() for task in tasks]
        self.assertEqual((scheduled["request"]["id"], scheduled["request"]["args"]), (delayed.id, [1, 2]))
        found = self.inspect("b@Host").query_task(delayed.id, "other")["b@Host"]
        self.assertEqual({task: state for task, (state, _) in found.items()}, {delayed.id: "scheduled"})

        self.app.control.shutdown(["a@Host"])
        first.expect("Got shutdown from remote")
        self.event(type="worker-offline", hostname="a@Host")
        self.assertNotRegex(self.stop(second), "ERROR|CRITICAL|Traceback")
        self.connection.release()
        until(lambda: not self.temporary())

    def test_a_later_worker_gets_the_revocation_of_a_delayed_task_but_no_old_command(self) -> None:
        self.connect(self.dev()[0], accept_content=["json", "pickle"])
        self.worker("a@h").kill()
        other = create(self.url, broker_transport_options={"global_keyprefix": "other"})
        self.addCleanup(other.close)
        revoked = [self.send("add", 1, 2, countdown=3600, serializer=it) for it in ("json", "pickle")]
        self.send("add", 1, 2, countdown=3600)
        other.send_task("add", countdown=3600, task_id=revoked[0].id)
        revoked[0].revoke()
        self.app.control.revoke([it.id for it in revoked] + list(map(str, range(30))))
        self.app.control.shutdown()
        self.assertEqual(self.counts(), {"cancelled": 2, "ready": 2, "delayed": 1})
        self.assertEqual(other.control.purge(), 1)
        self.worker("a@h")
        for result in revoked:
            self.assertRaisesRegex(TaskRevokedError, "revoked", result.get, TIMEOUT, interval=0.02)
        self.assertEqual(self.inspect("a@h").ping(), {"a@h": PONG})

    def test_each_worker_runs_a_broadcast_task(self) -> None:
        queues = "kombu.Queue('celery'), kombu.common.Broadcast('All')"
        (self.dir / "extra.py").write_text(
            f"import celery_app, kombu.common\ncelery_app.app.conf.task_queues = {queues}"
        )
        self.connect(self.dev()[0], imports=["extra"])
        self.app.conf.task_queues = Queue("celery"), Broadcast("All")
        self.send("note", "nobody", queue="All")
        self.assertEqual(self.temporary(), [])
        workers = [self.worker("a@h"), self.worker("b@h", "-c 1 --without-mingle")]
        self.send("note", "all", queue="All")
        until(lambda: len(self.runs()) == 2)
        for worker in workers:
            self.assertNotRegex(self.stop(worker), "ERROR|CRITICAL|Traceback")
        self.assertEqual(self.runs(), ["all", "all"])
        until(lambda: not self.temporary())

    def test_one_pattern_of_roles_suffices_and_a_worker_starts_without_it(self) -> None:
        tokens = {"celery": "a" * 40, "celery*": "b" * 40}
        with open(self.dir / "roles", "w") as roles:
            for names, token in tokens.items():
                digest = hashlib.sha256(token.encode()).hexdigest()
                roles.write(f"[{token[0]}]\ntokens=['sha256:{digest}']\nworker=['{names}']\nproducer=['{names}']\n")
        server, _ = self.dev("--roles-file", "roles")
        self.connect(f":{tokens['celery']}@{server}")
        worker, advice = self.worker("a@h", "-P solo -E"), "the roles worker and producer for celery"
        self.assertEqual(self.send("add", 1, 2).get(TIMEOUT, interval=0.02), 3)
        self.assertRaisesRegex(quorate.Rejected, advice, self.app.control.ping)
        self.assertRaisesRegex(quorate.Rejected, advice, self.app.control.revoke, "id")
        self.assertEqual(self.stop(worker).count(advice), 1)

        self.connect(
            f":{tokens['celery*']}@{server}", result_backend="rpc://", control_exchange="X", event_exchange="Y"
        )
        self.monitor()
        self.worker("a@h")
        self.assertEqual(self.inspect("a@h").ping(), {"a@h": PONG})
        self.assertEqual(self.send("add", 1, 2).get(TIMEOUT), 3)
        self.event(type="worker-online")

    def test_a_worker_runs_tasks_while_its_events_and_replies_fail(self) -> None:
        server, is_open = self.dev()[0], threading.Event()

        def accept(path: str, _: bytes) -> bool:
            return is_open.is_set() or not path.startswith(("/v1/broadcasts/", "/v1/info"))

        is_open.set()
        self.connect(self.proxy(server, lambda *_: True, accept))
        worker = self.worker("a@h", "-P solo --without-mingle --without-heartbeat -E")
        is_open.clear()
        self.connect(server)
        self.monitor()
        self.assertEqual(self.app.control.revoke("id", reply=True, timeout=0.1), [])
        worker.expect("flagged as revoked")
        self.assertEqual((result := self.send("add", 1, 2)).get(TIMEOUT, interval=0.02), 3)
        is_open.set()
        self.event(type="task-succeeded", uuid=result.id)
        self.assertEqual([it["type"] for it in self.events], ["task-received", "task-started", "task-succeeded"])

    def test_heartbeats_pause_while_nobody_listens(self) -> None:
        paths: list[str] = []

        def deliver(path: str, _: bytes) -> bool:
            paths.append(path)
            return True

        self.connect(self.proxy(self.dev()[0], deliver))
        self.worker("a@h", "-P solo --without-mingle --heartbeat-interval 1")
        before = until(lambda: paths.count("/v1/broadcasts/celeryev"))
        time.sleep(3.2)
        self.assertLessEqual(paths.count("/v1/broadcasts/celeryev"), before + 1)
        self.monitor()
        self.app.control.heartbeat()
        # Only the response to the command has this frequency.
        self.event(type="worker-heartbeat", freq=5)

    @skipUnless(os.environ.get("FULL"), "it waits for a renewal and for an expiry")
    def test_queues_return_after_a_loss_and_end_after_a_kill(self) -> None:
        server, election, ops = free_addresses(3)
        command = QUORATE, "dev", "--listen", server, "--election-listen", election, "--ops-listen", ops
        (cluster := self.start(*command)).expect("the work queue is ready")
        self.connect(server, result_backend="rpc://")
        worker = self.worker("a@h")
        self.assertEqual(self.send("add", 1, 2).get(TIMEOUT), 3)
        cluster.kill()
        time.sleep(1)
        self.start(*command).expect("the work queue is ready")
        self.assertEqual(self.send("add", 1, 3).get(TIMEOUT), 4)
        until(lambda: self.app.control.ping(["a@h"]))
        worker.signal(signal.SIGKILL)
        until(lambda: "pidbox" not in str(self.temporary()))


class ResultTest(RemoteTest):
    def test_results_reach_their_thread_or_process_and_leave_no_queue(self) -> None:
        settings = {"result_backend": "rpc://", "task_track_started": True, "worker_enable_remote_control": False}
        self.connect(self.dev("--blobs", self.dir.as_uri())[0], **settings)
        self.worker("a@h", "-c 2")

        def use(number: int) -> Any:
            self.assertEqual(self.send("add", number, 1).get(TIMEOUT), number + 1)
            # The consumer of `get` still exists, and must not hide this result.
            until(self.send("add", number, 2).successful)
            add = self.app.tasks["add"]
            self.assertEqual(group(add.s(it, 0) for it in range(10)).delay().get(TIMEOUT), list(range(10)))
            return self.send("add", str(number) * 600_000, "")

        with ThreadPoolExecutor(2) as threads:
            results = list(threads.map(use, range(2)))
        gc.collect()
        self.assertEqual([it.get(TIMEOUT) for it in results], ["0" * 600_000, "1" * 600_000])
        del results
        until(lambda: gc.collect() >= 0 and not self.temporary())

        program = f"""if True:
            import os, sys, time
            sys.path.append({str(Path(__file__).parent)!r})
            import celery_app
            from celery.app.task import Context
            app = celery_app.create({self.url!r}, result_backend="rpc://")
            held = app.send_task("add", [5, 6], countdown=3600)
            app.backend.store_result(held.id, None, "STARTED", request=Context(reply_to=app.thread_oid))
            while held.state != "STARTED":
                time.sleep(0.02)
            assert [held.state for _ in range(5)] == ["STARTED"] * 5
            assert app.send_task("add", [1, 2]).get() == 3
            if not os.fork():
                sys.exit(app.send_task("add", [3, 4]).get() != 7)
            assert os.wait()[1] == 0
            held.revoke()
            assert str(held.get(propagate=False)) == "revoked"
        """
        self.assertEqual(self.python("-W", "ignore", "-c", program).finish(), "")
        until(lambda: not self.temporary())

    def test_greenlets_that_end_leave_no_queue(self) -> None:
        self.connect(self.dev()[0])
        program = f"""if True:
            import gevent.monkey
            gevent.monkey.patch_all()
            import celery, celery.app.task, gc, quorate.celery
            app = celery.Celery(broker={self.url!r}, backend="rpc://")
            def send():
                result, request = app.send_task("add"), celery.app.task.Context(reply_to=app.thread_oid)
                app.backend.store_result(result.id, 3, "SUCCESS", request=request)
                return result
            # Celery names a queue after the address of its greenlet, so no later one may get that address.
            kept = (first := gevent.spawn(lambda: send().get() and send())).get()
            for _ in range(3):
                assert gevent.spawn(lambda: send().get()).get() == 3
            assert kept.get() == 3
            del kept, first
            print("sent", send().get())
            while gc.collect() >= 0:
                gevent.sleep(0.2)
        """
        self.python("-c", program).expect("sent 3")
        until(lambda: len(self.temporary()) == 1)

    def test_a_client_makes_room_for_the_results_that_it_holds_and_warns_of_others(self) -> None:
        self.connect(self.dev()[0], result_backend="rpc://")

        def finished(number: int) -> Any:
            result, request = self.send("add", 1, 2), Context(reply_to=self.app.thread_oid)
            self.app.backend.store_result(result.id, number, "SUCCESS", request=request)
            return result

        finished(0)
        [queue] = self.temporary()
        api(self.server, "PUT", f"/v1/queues/{queue}", {"max_jobs": 1})
        with self.assertLogs("quorate") as logs:
            until(lambda: finished(0) and "set ignore_result" in str(logs.output))
        api(self.server, "PUT", f"/v1/queues/{queue}", {})
        results = [finished(number) for number in range(300)]
        until(lambda: "ready" not in self.counts(queue))
        self.assertEqual([it.get(TIMEOUT) for it in results], list(range(300)))

"""Forks, values that Python cannot decode, and responses that are lost or hang."""

import re
import threading
import time
from typing import Any
from unittest.mock import patch

from support import TIMEOUT, Test, api, until

import quorate
from quorate._http import Connection

FORKING_LEADER = """
import os, sys, quorate

election = quorate.Election("e")
with election.campaign("a") as guard:
    if os.fork() == 0:
        print(guard.valid, guard.valid_for)
        sys.exit()
    os.wait()
    print(guard.valid, election.leader().id)
"""

FORKING_WORKER = """
import os, signal, sys, time, quorate

def status(child):
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])

@quorate.Queue("q").worker()
def work(job):
    statuses = []
    for pause in 0, 0.2:
        if (child := os.fork()) == 0:
            time.sleep(3)
            os._exit(0)
        time.sleep(pause)
        os.kill(child, signal.SIGTERM)
        statuses.append(status(child))
    for call in job.check, lambda: job.save_checkpoint(1):
        if (child := os.fork()) == 0:
            try:
                call()
            except quorate.Cancelled as cancelled:
                sys.exit(7 if cancelled.reason == "forked" else 1)
            os._exit(0)
        statuses.append(status(child))
    if (child := os.fork()) == 0:
        return "the result of the child"
    work.stop()
    return [*statuses, status(child)]

work.run()
"""

UNDECODABLE = [b"[" * 30_000 + b"]" * 30_000, b"9" * 5_000]


class FaultsTest(Test):
    def setUp(self) -> None:
        super().setUp()
        self.server, self.elections = self.dev()
        self.queue = quorate.Queue("q", self.server)
        self.ended = threading.Event()

    def tearDown(self) -> None:
        self.ended.set()

    def hang(self) -> bool:
        self.ended.wait(TIMEOUT)
        return False

    def test_a_key_is_needed_for_as_long_as_its_request_is_retried(self) -> None:
        with patch.object(Connection, "exchange", autospec=True, side_effect=Connection.exchange) as exchange:
            job_id = quorate.Queue("q", self.server, timeout=100).enqueue(1)
            with self.queue.worker(lease=50)(lambda job: job.save_checkpoint(1)):
                self.queue.wait(job_id, TIMEOUT)
        sent = [call.args[1] for call in exchange.call_args_list]
        ttls = {it.path.rpartition("/")[2]: ttl for it in sent for ttl in re.findall(r"Key-Ttl: (\d+)", it.headers)}
        self.assertEqual(ttls, {"jobs": "130", "checkpoint": "80", "leases": "3600"})

    def test_a_forked_child_neither_has_nor_ends_the_leadership(self) -> None:
        output = self.python("-W", "ignore", "-c", FORKING_LEADER, QUORATE_SERVERS=self.elections).finish()
        self.assertEqual(output, "False 0.0\nTrue a\n")

    def test_a_forked_child_has_neither_the_job_nor_the_signal_handlers(self) -> None:
        job_id = self.queue.enqueue(1, max_attempts=1)
        self.python("-c", FORKING_WORKER, QUORATE_SERVERS=self.server)
        self.assertEqual(self.queue.wait(job_id, TIMEOUT), [-15, -15, 7, 7, 0])

    def test_a_value_that_cannot_be_decoded_affects_only_its_job(self) -> None:
        def post(path: str, body: bytes = b"{}") -> Any:
            return api(self.server, "POST", f"/v1/{path}", body)

        def lease() -> str:
            return f"leases/{post('queues/q/leases', worker)['leases'][0]['lease_id']}"

        worker, failing = b'{"worker":"w"}', {}
        for value in UNDECODABLE:
            job_id = self.queue.enqueue(1)
            post(f"{lease()}/complete", b'{"result":%s}' % value)
            self.assertRaisesRegex(ValueError, "cannot decode the result", self.queue.wait, job_id)
        failing[self.queue.enqueue(1, max_attempts=1)] = "checkpoint"
        path = lease()
        post(f"{path}/checkpoint", b'{"data":%s}' % UNDECODABLE[0])
        post(f"{path}/release")
        for value in UNDECODABLE:
            failing[post("queues/q/jobs", b'{"max_attempts":1,"payload":%s}' % value)["jobs"][0]["id"]] = "payload"
        payload, labels = {"result": ['"payload":]},\\', {}], "ü": 1}, {"payload": "result", "a": "payload"}
        healthy = self.queue.enqueue(payload, labels=labels, max_attempts=1)
        with self.queue.worker(slots=4)(lambda job: [job.payload, job.labels]):
            self.assertEqual(self.queue.wait(healthy, TIMEOUT), [payload, labels])
            for job_id, field in failing.items():
                self.assertRaisesRegex(quorate.JobFailed, f"decode the {field}", self.queue.wait, job_id, TIMEOUT)

    def test_a_lost_grant_that_opens_the_session_is_released(self) -> None:
        is_lost = threading.Event()

        def deliver(_: str, body: bytes) -> bool:
            if b"lease_id" not in body or is_lost.is_set():
                return True
            is_lost.set()
            return self.hang()

        job_id = self.queue.enqueue(1, max_attempts=1)
        with quorate.Queue("q", self.proxy(self.server, deliver)).worker(lease=3)(lambda job: job.attempt):
            self.assertEqual(self.queue.wait(job_id, TIMEOUT), 2)

    def test_a_checkpoint_is_retried_while_the_lease_is_valid(self) -> None:
        lost: list[str] = []

        def work(job: quorate.Job) -> str:
            lost.append("checkpoint")
            threading.Timer(1.5, lost.clear).start()
            job.save_checkpoint(1)
            lost.extend(["checkpoint", "heartbeat"])
            try:
                job.save_checkpoint(2)
            except quorate.Cancelled as cancelled:
                return f"{job.checkpoint} {cancelled.reason}"
            return "saved"

        proxy = self.proxy(self.server, lambda path, _: not path.endswith(tuple(lost)))
        with quorate.Queue("q", proxy, timeout=1).worker(lease=2)(work):
            self.assertEqual(self.queue.wait(self.queue.enqueue(1, max_attempts=1), TIMEOUT), "1 expired")

    def test_a_heartbeat_that_hangs_does_not_delay_the_next(self) -> None:
        hangs = threading.Event()

        def deliver(path: str, _: bytes) -> bool:
            if "heartbeat" not in path or hangs.is_set():
                return True
            hangs.set()
            return self.hang()

        with quorate.Queue("q", self.proxy(self.server, deliver)).worker(lease=6)(lambda job: job.sleep(6.6)):
            until(hangs.is_set)
            job_id = self.queue.enqueue(1, max_attempts=1)
            self.queue.wait(job_id, TIMEOUT)
        self.assertEqual(self.queue.status(job_id).attempts, 1)

    def test_timeouts_apply_if_a_server_hangs(self) -> None:
        queue = quorate.Queue("q", self.proxy(self.server, lambda *_: self.hang()))
        election = quorate.Election(
            "e", self.proxy(self.elections, lambda path, _: path == "/v1/sessions" or self.hang())
        )
        for call in lambda: queue.wait("j1", timeout=0.5), lambda: election.campaign(timeout=0.5):
            start = time.monotonic()
            self.assertRaisesRegex(TimeoutError, "no response", call)
            self.assertLess(time.monotonic() - start, 3)

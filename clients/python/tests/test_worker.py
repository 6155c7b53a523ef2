"""Workers: outcomes, heartbeats, cancellation, shutdown, and crashes."""

import signal
import threading
import time
from typing import Any
from unittest import mock

from support import TIMEOUT, Test, api, until

import quorate
from quorate._time import now

# The first attempt saves a checkpoint and waits. A later one returns the checkpoint.
WORKER = """
import sys, quorate

@quorate.Queue("q").worker(lease=float(sys.argv[1]), grace=2, slots=2)
def work(job):
    if job.checkpoint:
        return job.checkpoint
    job.save_checkpoint("saved")
    print("started", job.payload)
    try:
        job.sleep(job.payload)
    except quorate.Cancelled as cancelled:
        print("stopped:", cancelled.reason)
        raise
    return "finished"

work.run()
"""


class Unprintable:
    def __str__(self) -> str:
        raise KeyError("no text")


class WorkerTest(Test):
    def setUp(self) -> None:
        super().setUp()
        self.server, _ = self.dev()
        self.queue = quorate.Queue("q", self.server)

    def outcomes(self, job_id: str) -> list[str]:
        return [attempt["outcome"] for attempt in api(self.server, "GET", f"/v1/jobs/{job_id}")["attempts"]]

    def test_the_end_of_a_handler_decides_the_outcome(self) -> None:
        @self.queue.worker(slots=4, provides={"gpu": 1})
        def work(job: quorate.Job) -> Any:
            match job.payload:
                case "retry" if job.attempt < 3:
                    raise quorate.Retry(delay=0.01)
                case "text delay":
                    raise quorate.Retry(delay="30")  # type: ignore[arg-type]
                case "long delay":
                    raise quorate.Retry(delay=1e308)
                case "unprintable":
                    raise quorate.Dead(Unprintable())
                case "untraceable":
                    raise SyntaxError("", ("file", 1, "column", 7))  # type: ignore[arg-type]
                case "dead":
                    raise quorate.Dead("no attempt can succeed")
                case "error":
                    raise ValueError("bad \udc80 text" + "x" * 5_000_000)
                case "exit":
                    raise SystemExit(3)
                case "set":
                    return {1}
                case "large":
                    return "x" * 600_000
                case "huge":
                    return "x" * 5_000_000
                case "labels":
                    return job.labels
            return job.payload

        with work:
            for payload in None, {"a": [1.5, "ü"]}, b"\xff\0", b"", "retry", bytes(512 << 10):
                self.assertEqual(self.queue.wait(self.queue.enqueue(payload, max_attempts=1), TIMEOUT), payload)
            job_id = self.queue.enqueue("labels", labels={"a": "b"}, requires={"gpu": 1})
            self.assertEqual(self.queue.wait(job_id, TIMEOUT), {"a": "b"})
            for payload, attempts, error in [
                ("dead", 5, "dead: no attempt can succeed"),
                ("error", 1, r"ValueError: bad \? text"),
                ("text delay", 1, "TypeError: the delay is a str"),
                ("long delay", 1, "OverflowError"),
                ("unprintable", 1, "no text"),
                ("untraceable", 1, "SyntaxError"),
                ("exit", 1, "SystemExit"),
                ("set", 1, "not JSON serializable"),
                ("large", 1, "524288"),
                ("huge", 1, "bytes"),
            ]:
                job_id = self.queue.enqueue(payload, max_attempts=attempts)
                with self.subTest(payload), self.assertRaisesRegex(quorate.JobFailed, error):
                    self.queue.wait(job_id, TIMEOUT)
                self.assertEqual(self.queue.status(job_id).attempts, 1)

    def test_heartbeats_keep_the_leases_of_all_slots_until_a_cancellation(self) -> None:
        reasons: list[str] = []

        @self.queue.worker(slots=2, lease=2, grace=0)
        def work(job: quorate.Job) -> None:
            job.progress(1, 4, unit="steps", message="waiting")
            try:
                job.sleep(TIMEOUT)
            except quorate.Cancelled as cancelled:
                reasons.append(cancelled.reason)
                raise

        with mock.patch("quorate._holder.POLL_SECONDS", 10), work:
            # The request for jobs waits for longer than their leases last.
            time.sleep(2.3)
            first, second, third = self.queue.enqueue_many([1, 2, 3])
            progress = until(lambda: self.queue.status(first).progress)
            self.assertEqual(progress, quorate.Progress(1, 4, "steps", "waiting"))
            time.sleep(2)
            self.assertEqual([self.outcomes(job) for job in (first, second, third)], [[None], [None], []])
            self.queue.cancel(first)
            until(lambda: self.outcomes(third))
            self.assertEqual(reasons, ["cancelled"])
        self.assertEqual(self.outcomes(second), ["released"])

    def test_a_lease_counts_from_before_the_request_and_ends_without_a_response(self) -> None:
        first_grant = threading.Event()
        started = []

        def deliver(path: str, body: bytes) -> bool:
            if b"lease_id" in body and not first_grant.is_set():
                first_grant.set()
                time.sleep(1.6)
            return "heartbeat" not in path

        @quorate.Queue("q", self.proxy(self.server, deliver), timeout=6).worker(lease=8)
        def work(job: quorate.Job) -> None:
            started.append(time.monotonic())
            try:
                job.sleep(TIMEOUT)
            except quorate.Cancelled as cancelled:
                raise quorate.Dead(f"{cancelled.reason} {time.monotonic() - started[0]}") from None

        job_id = self.queue.enqueue(1)
        with work:
            reason, seconds = until(lambda: self.queue.status(job_id).error).split()
        self.assertEqual(reason, "expired")
        self.assertLess(float(seconds), 7.6)

    def test_a_lost_grant_is_not_a_failed_attempt(self) -> None:
        is_lost = threading.Event()

        def deliver(path: str, body: bytes) -> bool:
            if b"lease_id" in body and not is_lost.is_set():
                is_lost.set()
                return False
            return True

        with quorate.Queue("q", self.proxy(self.server, deliver)).worker(lease=3)(lambda job: job.attempt):
            until(lambda: api(self.server, "GET", "/v1/workers")["items"])
            self.assertEqual(self.queue.wait(self.queue.enqueue(1, max_attempts=1), TIMEOUT), 2)

    def test_a_stalled_attempt_counts(self) -> None:
        api(self.server, "PUT", "/v1/queues/q", {"stall_ms": 500, "max_attempts": 1})
        with self.queue.worker()(lambda job: job.sleep(TIMEOUT)), self.assertRaises(quorate.JobFailed):
            self.queue.wait(self.queue.enqueue(1), TIMEOUT)

    def test_an_attempt_fails_at_its_time_limit_and_frees_its_slot(self) -> None:
        @self.queue.worker()
        def work(job: quorate.Job) -> str:
            if job.payload == "hangs":
                job.sleep(10 * TIMEOUT)
            if job.payload == "returns late":
                try:
                    job.sleep(10 * TIMEOUT)
                except quorate.Cancelled as cancelled:
                    return cancelled.reason
            return "done"

        with work:
            for payload in ("hangs", "returns late"):
                job_id = self.queue.enqueue(payload, timeout=0.2, max_attempts=1)
                self.assertRaisesRegex(quorate.JobFailed, "is dead: timeout$", self.queue.wait, job_id, TIMEOUT)
            self.assertEqual(self.queue.wait(self.queue.enqueue("quick"), TIMEOUT), "done")

    def test_a_shutdown_keeps_the_lease_of_a_handler_that_still_runs(self) -> None:
        job_id, may_end = self.queue.enqueue(1), threading.Event()
        with self.queue.worker(grace=0)(lambda job: may_end.wait()):
            until(lambda: self.outcomes(job_id))
            time.sleep(0.3)
        self.assertEqual(self.outcomes(job_id), [None])
        may_end.set()

    def test_the_grace_counts_from_the_stop(self) -> None:
        job_id = self.queue.enqueue(1)
        work = self.queue.worker(grace=TIMEOUT)(lambda job: job.sleep(0.5 * TIMEOUT))
        with work:
            until(lambda: self.outcomes(job_id))
            with mock.patch("quorate._holder.now", lambda: now() - TIMEOUT):
                work.stop()
        self.assertEqual(self.outcomes(job_id), ["released"])

    def test_run_ends_with_stop_or_a_rejection(self) -> None:
        @self.queue.worker()
        def work(job: quorate.Job) -> int:
            work.stop()
            return 7

        job_id = self.queue.enqueue(1)
        work.run()
        self.assertEqual(self.queue.status(job_id).result, 7)
        self.assertEqual(work(quorate.Job(1)), 7)
        with self.assertRaisesRegex(quorate.Rejected, "lease_ms"):
            self.queue.worker(lease=0.1)(work).run()
        with self.assertRaisesRegex(quorate.Rejected, "lease_ms"), self.queue.worker(lease=0.1)(work):
            job_id = "the block has run"
        self.assertEqual(self.queue.status(job_id).result, 7)

    def test_a_stop_before_a_run_ends_only_that_run(self) -> None:
        work, job_id = self.queue.worker()(lambda job: 7), self.queue.enqueue(1)
        work.stop()
        with work, self.assertRaises(TimeoutError):
            self.queue.wait(job_id, 0.3)
        with work:
            self.assertEqual(self.queue.wait(job_id, TIMEOUT), 7)

    def test_a_cancellation_discards_the_result(self) -> None:
        def work(job: quorate.Job) -> int:
            self.queue.cancel(job.id)
            return 7

        with self.queue.worker()(work), self.assertRaisesRegex(quorate.JobFailed, "cancelled"):
            self.queue.wait(self.queue.enqueue(1), TIMEOUT)

    def test_sigterm_finishes_a_short_job_and_releases_a_long_one(self) -> None:
        worker = self.python("-c", WORKER, "30", QUORATE_SERVERS=self.server)
        long = self.queue.enqueue(600)
        worker.expect("started 600")
        short, waiting = self.queue.enqueue_many([1.4, 0])
        worker.expect("started 1.4")
        worker.signal(signal.SIGTERM)
        self.assertIn("stopped: shutdown", worker.finish())
        self.assertEqual([self.outcomes(job) for job in (short, long, waiting)], [["completed"], ["released"], []])

    def test_the_jobs_of_a_killed_and_of_a_paused_worker_continue_from_their_checkpoints(self) -> None:
        job_ids, workers = [], []
        for fault in signal.SIGKILL, signal.SIGSTOP:
            workers.append(self.python("-c", WORKER, "2", QUORATE_SERVERS=self.server))
            job_ids.append(self.queue.enqueue(600))
            workers[-1].expect("started")
            workers[-1].signal(fault)
        self.python("-c", WORKER, "2", QUORATE_SERVERS=self.server)
        for job_id in job_ids:
            self.assertEqual(self.queue.wait(job_id, TIMEOUT), "saved")
            self.assertEqual(self.outcomes(job_id)[0], "lost")
        workers[1].signal(signal.SIGCONT)
        workers[1].expect("is not recorded")
        self.assertRegex(workers[1].output, "stopped: (expired|revoked)")

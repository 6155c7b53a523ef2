"""Producers, and the errors of their requests."""

import multiprocessing
import pickle

from support import TIMEOUT, Test, api, free_addresses

import quorate


class QueueTest(Test):
    def setUp(self) -> None:
        super().setUp()
        self.server, _ = self.dev()
        self.queue = quorate.Queue("q", self.server)

    def payloads(self) -> list[object]:
        return [job["payload"] for job in api(self.server, "GET", "/v1/queues/q/jobs?page_size=1000")["items"]]

    def test_the_server_receives_each_option(self) -> None:
        first = self.queue.enqueue(None, delay=600, dedupe_key="k")
        self.assertEqual(self.queue.enqueue(2, dedupe_key="k"), first)
        self.assertEqual(self.queue.status(first).state, "delayed")
        second = self.queue.enqueue(
            "ü",
            priority=0,
            max_attempts=2,
            depends_on=[first],
            labels={"a": "b"},
            concurrency_key="c",
            fairness_key="f",
            requires={"gpu": 1},
        )
        job = api(self.server, "GET", f"/v1/jobs/{second}")
        fields = "payload", "state", "priority", "max_attempts", "labels", "concurrency_key", "fairness_key", "requires"
        self.assertEqual([job[field] for field in fields], ["ü", "blocked", 0, 2, {"a": "b"}, "c", "f", {"gpu": 1}])

    def test_errors_have_types(self) -> None:
        with self.assertRaises(quorate.Rejected) as rejected:
            self.queue.enqueue("x" * 600_000)
        self.assertEqual(pickle.loads(pickle.dumps(rejected.exception)).code, "too_large")
        with self.assertRaises(quorate.Rejected):
            quorate.Queue("a/b c", self.server).enqueue(1)
        with self.assertRaises(quorate.NotFound):
            self.queue.status("j10000000000000001")
        with self.assertRaises(quorate.Unavailable):
            quorate.Queue("q", free_addresses(2), timeout=0.2).enqueue(1)
        with self.assertRaises(ValueError):
            quorate.Queue("q", "localhost")
        for payloads in "ab", b"ab", {"a": 1}:
            self.assertRaises(TypeError, self.queue.enqueue_many, payloads)
        api(self.server, "PUT", "/v1/queues/q", {"max_jobs": 2})
        job_id, _ = self.queue.enqueue_many([1, 2])
        with self.assertRaises(quorate.OverQuota):
            self.queue.enqueue(3)
        with self.assertRaisesRegex(TimeoutError, "is ready after 0.1 s; .*worker"):
            self.queue.wait(job_id, timeout=0.1)
        self.queue.cancel(job_id)
        with self.assertRaises(quorate.JobFailed) as failed:
            self.queue.wait(job_id)
        self.assertEqual(failed.exception.code, "cancelled")

    def test_a_retry_after_a_lost_response_adds_no_job(self) -> None:
        lossy = self.proxy(self.server, lambda *_: False)
        job_id = quorate.Queue("q", [*free_addresses(1), lossy, self.server]).enqueue(1)
        self.assertEqual(self.payloads(), [1])
        self.assertEqual(self.queue.status(job_id).state, "ready")

    def test_a_lost_response_is_unknown_although_the_last_attempt_is_not_executed(self) -> None:
        lossy = self.proxy(self.server, lambda *_: False)
        queue = quorate.Queue("q", [lossy, *free_addresses(1)], timeout=1)
        with self.assertRaises(quorate.OutcomeUnknown):
            queue.enqueue(1)
        self.assertEqual(self.payloads(), [1])
        (self.dir / "token").write_text("a" * 40)
        rejecting, _ = self.dev("--token-file", "token")
        with self.assertRaisesRegex(quorate.OutcomeUnknown, "token"):
            quorate.Queue("q", [lossy, rejecting]).enqueue(2)

    def test_forked_processes_do_not_share_a_connection(self) -> None:
        def produce() -> None:
            for _ in range(30):
                job_id = self.queue.enqueue(1)
                self.assertEqual(self.queue.status(job_id).id, job_id)

        produce()
        children = [multiprocessing.get_context("fork").Process(target=produce) for _ in range(3)]
        for child in children:
            child.start()
        for child in children:
            child.join(TIMEOUT)
            self.assertEqual(child.exitcode, 0)
        self.assertEqual(len(self.payloads()), 120)

"""Batches with a join, options of many jobs, dead jobs, settings, schedules, files and hooks."""

import asyncio
import os
import pickle
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from datetime import datetime, timedelta, timezone
from typing import Any

from support import QUORATE, TIMEOUT, Test, api, until

import quorate


class Base(Test):
    def setUp(self) -> None:
        super().setUp()
        self.server, _ = self.dev("--blobs", (self.dir / "the blobs").as_uri())
        self.queue, self.joins = quorate.Queue("q", self.server), quorate.Queue("joins", self.server)


class BatchTest(Base):
    def test_a_join_reads_more_results_than_fit_into_a_request_or_a_page(self) -> None:
        payloads = ["x" * 300_000] * 4 + ["x" * (number % 7) for number in range(1200)]

        @self.joins.worker()
        def join(job: quorate.Job) -> object:
            return [job.payload, job.labels, [item.result for item in job.results(int)]]

        with self.queue.worker(slots=50)(lambda job: len(job.payload)), join:
            join_job = quorate.NewJob("all", labels={"a": "b"})
            batch = self.queue.enqueue_batch(iter(payloads), join=self.joins, join_payload=join_job)
            self.assertEqual(self.queue.wait(batch, 4 * TIMEOUT), ["all", {"a": "b"}, list(map(len, payloads))])
            self.assertEqual(self.queue.wait(self.queue.enqueue_batch([], join="joins"), TIMEOUT), [None, {}, []])
            self.assertIsNone(self.queue.wait(self.queue.enqueue_batch(["a"]), TIMEOUT))

    def test_a_dead_job_holds_its_batch_until_it_is_skipped(self) -> None:
        with self.queue.worker(lambda job: 6 // job.payload):
            batch = self.queue.enqueue_batch([1, 0, 2], max_attempts=1)
            until(lambda: self.queue.batch_status(batch).counts["completed"] == 2)
            self.assertRaisesRegex(quorate.JobFailed, "held", self.queue.wait, batch, 0.1)
            results = list(self.queue.results(batch, int))
            self.assertEqual([(it.state, it.result) for it in results][:2], [("completed", 6), ("dead", None)])
            self.queue.skip(results[1].job_id)
            self.queue.wait(batch, TIMEOUT)
        batch = self.queue.enqueue_batch([1])
        self.assertRaisesRegex(TimeoutError, "0 of 1 jobs", self.queue.wait, batch, timedelta())
        self.queue.cancel(batch)
        self.assertRaisesRegex(quorate.JobFailed, "cancelled", self.queue.wait, batch, TIMEOUT)

    def test_a_call_that_fails_leaves_no_open_batch_unless_it_can_be_repeated(self) -> None:
        self.assertRaises(TypeError, self.queue.enqueue_batch, [1, {2}])
        self.assertEqual(api(self.server, "GET", "/v1/batches")["items"], [])
        for queue, key in (self.joins, None), (self.queue, "k"):
            queue.configure(max_jobs=1100)
            self.assertRaises(quorate.OverQuota, queue.enqueue_batch, range(1200), key=key)
        batches = {batch["key"]: batch for batch in api(self.server, "GET", "/v1/batches")["items"]}
        self.assertEqual((batches[None]["state"], batches["k"]["state"]), ("cancelled", "open"))
        self.queue.configure(max_jobs=2000)
        for _ in range(2):
            self.assertEqual(self.queue.enqueue_batch(range(1200), key="k"), batches["k"]["id"])
        self.assertEqual([job.payload for job in self.queue.jobs()], list(range(1200)))


class ControlTest(Base):
    def test_many_jobs_have_shared_and_own_options(self) -> None:
        later = datetime(2100, 1, 1, 1, tzinfo=timezone(timedelta(hours=1)))
        own = quorate.NewJob(2, priority=3, dedupe_key="k", dedupe=timedelta(minutes=1), not_before=later)
        ids = self.queue.enqueue_many([1, own], priority=1, timeout=timedelta(seconds=1.1), labels={"a": "b"})
        first, second = (self.queue.status(job_id).details for job_id in ids)
        self.assertEqual([first[name] for name in ("priority", "timeout_ms", "labels")], [1, 1100, {"a": "b"}])
        self.assertEqual([second[name] for name in ("priority", "dedupe")], [3, {"window_ms": 60_000}])
        self.assertEqual((second["not_before"], second["labels"]), ("2100-01-01T00:00:00.000Z", {"a": "b"}))
        wrong: list[tuple[dict[str, Any], str]] = [
            ({"dedupe_key": "k"}, "NewJob"),
            ({"prio": 1}, "no option 'prio'"),
            ({"inputs": ["file"]}, "upload"),
            ({"delay": "1"}, "the delay is a str"),
            ({"not_before": later.replace(tzinfo=None)}, "time zone"),
            ({"delay": 1, "not_before": later}, "only one"),
        ]
        for options, error in wrong:
            self.assertRaisesRegex((TypeError, ValueError), error, self.queue.enqueue_many, [1], **options)

    def test_a_key_can_end_with_its_job(self) -> None:
        first = self.queue.enqueue(1, dedupe_key="k", dedupe="final", delay=timedelta(hours=1))
        self.assertEqual(self.queue.enqueue(2, dedupe_key="k"), first)
        self.queue.cancel(first)
        self.assertNotEqual(self.queue.enqueue(3, dedupe_key="k"), first)

    def test_dead_jobs_are_listed_and_retried(self) -> None:
        self.assertEqual(list(self.queue.jobs()), [])
        with self.queue.worker(lambda job: {"": 0}[job.payload]):
            ids = self.queue.enqueue_many(["a", "b", "c", "c", "c"], max_attempts=1, labels={"k": "a&b c"})
            until(lambda: self.queue.info().counts["dead"] == 5)
        self.assertEqual([job.id for job in self.queue.jobs("dead", label="k=a&b c")], ids)
        self.queue.retry(ids[0])
        self.assertEqual(self.queue.redrive(older_than=timedelta(hours=1)), 0)
        self.assertEqual(self.queue.redrive(error_contains="'c'", limit=2), 2)
        self.assertEqual([job.payload for job in self.queue.jobs("dead")], ["b", "c"])
        self.assertEqual(self.queue.purge(), 3)

    def test_a_change_of_settings_keeps_the_others(self) -> None:
        self.queue.configure(lease=timedelta(seconds=7), retention={"dead": 60}, concurrency={"max": 2})
        self.queue.pause()
        before = self.queue.info()
        self.queue.configure(backoff=(1, timedelta(minutes=1)))
        changed = {"backoff": {"initial_ms": 1000, "max_ms": 60_000}}
        self.assertEqual((self.queue.info().settings, before.paused), (before.settings | changed, True))
        self.assertEqual((before.settings["lease_ms"], before.settings["concurrency"]["max"]), (7000, 2))
        self.queue.configure(retention={"completed": 70})
        self.assertEqual(self.queue.info().settings["retention_ms"]["dead"], 60_000)
        self.queue.resume()
        self.assertFalse(self.queue.info().paused)
        self.assertRaisesRegex(TypeError, "no setting 'lease_ms'", self.queue.configure, lease_ms=1)
        self.assertEqual(pickle.loads(pickle.dumps(self.queue)).info(), self.queue.info())

    def test_two_workers_declare_one_schedule(self) -> None:
        ticks: list[tuple[str, object]] = []
        decorate = self.queue.worker(schedule=quorate.Schedule("* * * * * *", "tick", priority=1))
        first, second = (decorate(lambda job: ticks.append((job.labels["tick"], job.payload))) for _ in range(2))
        with first, second:
            until(lambda: len(ticks) >= 2)
            self.assertRaisesRegex(ValueError, "the name q", self.queue.worker(schedule="@daily")(print).run)
        self.assertEqual((len(set(ticks)), ticks[0][1]), (len(ticks), "tick"))
        self.queue.set_schedule(quorate.Schedule("@daily", name="other", timezone="Europe/Berlin"))
        self.queue.delete_schedule()
        self.assertEqual([it["name"] for it in api(self.server, "GET", "/v1/schedules")["items"]], ["other"])
        self.assertRaisesRegex(quorate.Rejected, "cron", self.queue.worker(schedule="daily")(print).run)
        self.assertRaisesRegex(ValueError, "same name", self.queue.worker, schedule=[quorate.Schedule("@daily")] * 2)


class FileTest(Base):
    def test_files_pass_through_a_job(self) -> None:
        content, source = os.urandom(3_000_000), self.dir / "Ein Film (1).MP4"
        source.write_bytes(content)

        @self.queue.worker()
        async def work(job: quorate.AsyncJob) -> None:
            await job.attach(await job.download(job.inputs[0], self.dir))
            for number in range(17):
                await job.attach(await job.read(job.inputs[1]), f"parts/{number}.txt")

        inputs = [self.queue.upload(source), self.queue.upload(b"", "mine/empty")]
        with work:
            self.queue.wait(job_id := self.queue.enqueue(None, inputs=inputs, max_attempts=1), TIMEOUT)
        outputs = {blob.name: blob for blob in self.queue.outputs(job_id)}
        self.assertEqual((len(outputs), outputs["16.txt"].size), (18, 0))
        self.assertEqual(self.queue.download(outputs["ein-film-1-.mp4"], f"{self.dir}/new/").read_bytes(), content)
        self.assertTrue((self.dir / "new").is_dir())

    def test_a_failed_download_leaves_the_old_file(self) -> None:
        blob, target = self.queue.upload(b"new", "a/b"), self.dir / "out" / "file"
        target.parent.mkdir()
        target.write_text("old")
        for wrong in quorate.Blob(blob.uri, "0" * 64), quorate.Blob("a/absent"):
            self.assertRaises(quorate.Rejected, self.queue.download, wrong, target)
        self.assertEqual([file.read_text() for file in target.parent.iterdir()], ["old"])
        self.assertRaises(FileNotFoundError, self.queue.upload, self.dir / "absent")

    def test_a_large_result_of_a_command_is_loaded_from_the_store(self) -> None:
        script = """seq -s, 100000 | sed 's/.*/[&]/' > "$WORK_OUTPUT_DIR/result.json" """
        store = (self.dir / "the blobs").as_uri()
        self.start(QUORATE, "work", "q", "--", "sh", "-c", script, QUORATE_SERVERS=self.server, QUORATE_BLOBS=store)
        self.assertEqual(self.queue.wait(self.queue.enqueue(1), TIMEOUT), list(range(1, 100_001)))


class Recorder(quorate.Hook):
    def __init__(self, name: str, events: list[str]) -> None:
        self.name, self.events = name, events

    @contextmanager
    def enqueue(self, request: quorate.Enqueue) -> Iterator[None]:
        request.jobs[0].payload += self.name
        with suppress(quorate.Rejected):
            yield
        self.events.append(f"{self.name} {request.queue} {len(request.ids)}")

    @asynccontextmanager
    async def handle(self, job: quorate.BaseJob) -> AsyncIterator[None]:
        await asyncio.sleep(0)
        try:
            yield
        except KeyError as error:
            raise quorate.Dead(f"{self.name} has seen {job.payload}") from error


class HookTest(Base):
    def test_hooks_surround_each_enqueue_and_each_handler(self) -> None:
        events: list[str] = []
        queue = quorate.Queue("q", self.server, hooks=[Recorder("a", events), Recorder("b", events)])

        async def work(_: quorate.AsyncJob) -> None:
            raise KeyError

        with queue.worker(work), self.assertRaisesRegex(quorate.JobFailed, "b has seen -ab"):
            queue.wait(queue.enqueue("-"), TIMEOUT)
        with queue.worker(print), self.assertRaisesRegex(quorate.JobFailed, "Recorder.handle is async"):
            queue.wait(queue.enqueue("-", max_attempts=1), TIMEOUT)
        self.assertRaises(quorate.Rejected, queue.enqueue, "-", priority=99)
        events.clear()
        queue.enqueue_batch(["-", "-"], join="joins", join_payload="-")
        self.assertEqual(events, ["b joins 0", "a joins 0", "b q 2", "a q 2"])

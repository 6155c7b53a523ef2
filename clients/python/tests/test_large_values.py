"""Payloads and results of handlers and of Django that are too large for a job."""

import hashlib
import json
import os
from pathlib import Path
from typing import Any

from stores import StoreTest
from support import TIMEOUT, api, until

import quorate

LARGE = "x" * 600_000
PATH = os.pathsep.join([str(Path(__file__).resolve().parent), str(Path(quorate.__file__).resolve().parents[1])])
TASKS = """
from django_shop.tasks import task

@task(takes_context=True)
def repeat(context, text, count):
    assert context.attempt == 2
    return text * count
"""
PRODUCER = """
import sys, time, django
django.setup()
from large import repeat
result = repeat.enqueue("x" * int(sys.argv[1]), int(sys.argv[2]))
while not result.is_finished:
    time.sleep(0.1)
    result.refresh()
print(len(repeat.get_result(result.id).args[0]), result.status)
print(len(result.return_value) if result.status == "SUCCESSFUL" else result.errors[-1].traceback)
"""


def double(job: quorate.Job[Any]) -> object:
    return job.payload * 2


class LargeValuesTest(StoreTest):
    def test_each_way_to_enqueue_moves_only_what_does_not_fit(self) -> None:
        fits = 512 << 10
        queue, texts = quorate.Queue("big", self.with_store()), ["x" * (fits - 2), "y" * (fits - 1)]
        ids = [*map(queue.enqueue, texts), *queue.enqueue_many(texts)]
        self.assertEqual([len(queue.status(it).details["inputs"]) for it in ids], [0, 1, 0, 1])
        self.assertTrue([job.payload for job in queue.jobs()] == texts * 2)
        [batch] = {queue.enqueue_batch(texts, join=queue, join_payload=LARGE, key="k") for _ in range(2)}
        with queue.worker(lambda job: job.payload):
            self.assertTrue([queue.wait(it, TIMEOUT) for it in [*ids, batch]] == [*texts, *texts, LARGE])
        self.assertEqual([len(queue.outputs(it)) for it in ids], [0, 1, 0, 1])
        self.assertTrue([it.result for it in queue.results(batch)] == texts)

    def test_a_job_keeps_its_own_files(self) -> None:
        queue = quorate.Queue("big", self.with_store())

        @queue.worker
        async def handle(job: quorate.AsyncJob[str]) -> object:
            for name in "result.json", *map(str, range(len(job.inputs))):
                await job.attach(b"1", name)
            return [job.payload, len(job.inputs)]

        job_id = queue.enqueue(LARGE, inputs=[queue.upload(b"input")] * 15)
        with handle:
            self.assertTrue(queue.wait(job_id, TIMEOUT) == [LARGE, 15])

    def test_a_result_waits_for_a_full_store_and_its_handler_runs_once(self) -> None:
        queue = quorate.Queue("big", server := self.with_store())
        job_id = queue.enqueue(LARGE)
        api(server, "PUT", "/v1/blob-store", {"keep_ms": 3_600_000, "quota_bytes": 1})
        api(server, "POST", "/v1/blob-store/gc", {})
        with self.assertLogs("quorate", "WARNING") as logs, queue.worker(double):
            until(lambda: "quota" in str(logs.output))
            api(server, "PUT", "/v1/blob-store", {"keep_ms": 3_600_000})
            self.assertEqual(len(queue.wait(job_id, TIMEOUT)), 1_200_000)
        self.assertEqual(queue.status(job_id).attempts, 1)

    def test_a_missing_payload_does_not_hide_its_job(self) -> None:
        queue = quorate.Queue("big", self.with_store())
        queue.enqueue(LARGE)
        self.files()[0].unlink()
        [job] = queue.jobs()
        self.assertRaisesRegex(quorate.NotFound, "blob", lambda: job.payload)

    def test_a_worker_needs_no_further_role_and_a_reader_learns_which_it_lacks(self) -> None:
        roles = "producer", "worker", "reader"
        table = '[{0}]\ntokens = ["sha256:{1}"]\n{0} = ["big"]\n'
        tables = (table.format(role, hashlib.sha256(role.encode() * 8).hexdigest()) for role in roles)
        (self.dir / "roles.toml").write_text("".join(tables))
        server, _ = self.dev("--roles-file", "roles.toml", "--blobs", self.store.as_uri())
        producer, worker, reader = (quorate.Queue("big", server, token=role * 8) for role in roles)
        with worker.worker(double):
            self.assertEqual(len(reader.wait(producer.enqueue("x" * 300_000), TIMEOUT)), 600_000)
        self.assertRaisesRegex(quorate.Rejected, "blob store.*role producer", reader.enqueue, LARGE)

    def run_django(self, server: str, size: int, count: int, status: str) -> str:
        (self.dir / "large.py").write_text(TASKS)
        backend = json.dumps({"OPTIONS": {"servers": server, "attempts": 2}})
        env = {"DJANGO_SETTINGS_MODULE": "django_shop.settings", "SHOP_BACKEND": backend, "PYTHONPATH": PATH}
        worker = self.python("-m", "django", "quorate_worker", **env)
        output = self.python("-c", PRODUCER, str(size), str(count), **env).finish()
        self.assertIn(f"{size} {status}", output)
        self.assertRegex(worker.output, f"finished.*{status}")
        return output

    def test_a_task_of_django_has_large_values_also_in_its_second_attempt(self) -> None:
        self.assertIn("1200000", self.run_django(self.with_store(), 600_000, 2, "SUCCESSFUL"))

    def test_without_a_store_django_signals_the_failure(self) -> None:
        self.assertIn("QUORATE_BLOBS", self.run_django(self.dev()[0], 1, 600_000, "FAILED"))

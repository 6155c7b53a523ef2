"""The causes of failed jobs, the filter that selects them, and the retention of dead jobs."""

import asyncio
from datetime import datetime, timedelta, timezone
from typing import Any
from unittest import TestCase
from unittest.mock import AsyncMock, Mock, patch

from support import Test, api

import quorate
from quorate._client import Client
from quorate._exceptions import failure
from quorate._json import from_json
from quorate._status import job_status

SHORTENED = {
    "id": "j1",
    "state": "delayed",
    "attempts": [],
    "attempt_count": 3,
    "last_error": "OSError: down",
    "dead_reason": "",
    "progress": None,
    "outputs": [],
    "waiting": [],
}


class CausesTest(Test):
    def setUp(self) -> None:
        super().setUp()
        self.server, _ = self.dev()
        self.queue = quorate.Queue("q", self.server)

    def fail_job(self, queue: str, order: str, error: str, retry: bool = False) -> str:
        job_id = quorate.Queue(queue, self.server).enqueue({"order": order}, labels={"shop": "north"})
        [lease] = api(self.server, "POST", f"/v1/queues/{queue}/leases", {"worker": "w"})["leases"]
        api(self.server, "POST", f"/v1/leases/{lease['lease_id']}/fail", {"error": error, "retry": retry})
        return job_id

    def test_one_filter_lists_retries_and_cancels(self) -> None:
        self.assertEqual(list(self.queue.causes()), [])
        self.queue.configure(backoff=(600, 600))
        dead = self.fail_job("q", "A-1", "TimeoutError: after 10 s")
        retrying = self.fail_job("q", "A-2", "TimeoutError: after 20 s", retry=True)
        other = self.fail_job("q", "B & 3", "KeyError: 'sku'")
        timeouts, keys = self.queue.causes()
        self.assertEqual((self.queue.causes()[0], self.queue.causes()[1:]), (timeouts, [keys]))
        self.assertEqual((timeouts.text, timeouts.dead, timeouts.retrying), ("TimeoutError: after # s", 1, 1))
        self.assertEqual((keys.example_job_id, keys.jobs), (other, 1))
        self.assertEqual([job.id for job in self.queue.jobs(cause=timeouts)], [dead, retrying])
        self.assertEqual([job.id for job in self.queue.jobs("dead", error_contains="Timeout")], [dead])
        [job] = self.queue.jobs(payload_contains="B & 3")
        self.assertEqual(job.id, other)
        self.assertEqual(self.queue.redrive(cause=timeouts.id), 2)
        self.assertEqual(self.queue.cancel_jobs(payload_contains="A-1"), 1)
        # A label alone selects all states too.
        self.assertEqual(self.queue.cancel_jobs(label="shop=north"), 2)
        self.assertRaisesRegex(TypeError, "a state or a filter", self.queue.cancel_jobs, cause=None)
        self.assertRaisesRegex(TypeError, "no filter 'error'", self.queue.jobs, error="x")

    def test_dead_letters_return_to_their_origin_with_asyncio(self) -> None:
        for name in "mail", "refunds", "scans":
            quorate.Queue(name, self.server).configure(dead_letter="q")
            self.fail_job(name, name, "down")

        async def operate(queue: quorate.AsyncQueue) -> None:
            self.assertTrue((await queue.info()).is_dead_letter_queue)
            self.assertEqual({cause.origin for cause in await queue.causes()}, {"mail", "refunds", "scans"})
            self.assertEqual([(job.origin, job.error) async for job in queue.jobs(origin="mail")], [("mail", "down")])
            self.assertEqual(await queue.cancel_jobs(origin="scans"), 1)
            self.assertEqual(await queue.redrive(to_origin=True), 2)

        asyncio.run(operate(quorate.AsyncQueue("q", self.server)))
        returned = quorate.Queue("refunds", self.server).jobs("ready")
        self.assertEqual([job.payload for job in returned], [{"order": "refunds"}])

    def test_the_retention_of_dead_jobs_is_the_one_that_was_set_last(self) -> None:
        job_id = self.fail_job("q", "A-1", "down")
        steps: list[tuple[Any, int]] = [
            ({"max_attempts": 3}, 14),
            ({"retention": {"completed": 3600}}, 14),
            ({"dead_retention": timedelta(days=30)}, 30),
            ({"retention": {"completed": 60}}, 30),
            ({"retention": {"dead": timedelta(days=2)}}, 2),
            ({"dead_retention": timedelta(days=14)}, 14),
        ]
        for changes, days in steps:
            self.queue.configure(**changes)
            removed_at = self.queue.status(job_id).removed_at
            assert removed_at
            self.assertEqual(round((removed_at - datetime.now(timezone.utc)) / timedelta(days=1)), days, changes)
            self.assertEqual(self.queue.info().dead_removed_at, removed_at)

    def test_a_new_queue_keeps_the_default_for_dead_jobs_next_to_another_retention(self) -> None:
        self.queue.configure(retention={"completed": 3600})
        self.assertEqual(self.queue.info().settings["retention_ms"]["dead"], 14 * 86_400_000)


class WithoutServerTest(TestCase):
    def pages(self, *pages: dict[str, Any]) -> Any:
        tokens = ["more"] * (len(pages) - 1) + [None]
        bodies = [page | {"next_page_token": token} for page, token in zip(pages, tokens, strict=True)]
        return patch.object(Client, "call", AsyncMock(side_effect=[Mock(body=body) for body in bodies]))

    def test_empty_and_short_pages_are_followed(self) -> None:
        queue = quorate.Queue("q")
        cause = {"id": "c", "text": "down", "origin": None, "dead": 1, "retrying": 2, "dead_letters": 0}
        cause |= {"example_job_id": "j1", "example_error": "down"}
        early, late = (
            cause | dict.fromkeys(("first_at", "last_at"), f"{year}-01-01T00:00:00Z") for year in (2030, 2031)
        )
        with self.pages(*({"items": items, "other_jobs": 1} for items in ([late], [], [early]))):
            causes = queue.causes()
        [merged] = causes
        self.assertEqual((merged.jobs, merged.first_at.year, merged.last_at.year), (6, 2030, 2031))
        self.assertEqual(causes.other_jobs, 3)
        with self.pages({"items": []}, {"items": [SHORTENED]}):
            self.assertEqual([job.id for job in queue.jobs(cause="c")], ["j1"])
        for action in queue.redrive, queue.cancel_jobs:
            with self.pages({"count": 1}, {"count": 0}, {"count": 2}):
                self.assertEqual(action(cause="c"), 3)

    def test_a_shortened_job_has_its_attempts_and_its_error(self) -> None:
        status = asyncio.run(job_status(Mock(), SHORTENED))
        self.assertEqual((status.attempts, status.error), (3, "OSError: down"))

    def test_an_error_begins_with_the_type_and_the_message(self) -> None:
        without_text = quorate.Dead()
        without_text.__cause__ = KeyError("sku")
        for error, text in [
            (ValueError("no name"), "ValueError: no name"),
            (SyntaxError("bad", ("rules.py", 3, 1, "x y")), "SyntaxError: bad"),
            (without_text, "KeyError: 'sku'"),
        ]:
            self.assertEqual(from_json(failure(error).body)["error"], text)

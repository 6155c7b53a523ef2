"""The asyncio classes: handlers on the loop of the application, cancellation, and a loop that is blocked."""

import asyncio
import contextvars
import inspect
import sys
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from support import TIMEOUT, Test, api, free_addresses, until

import quorate


class AsyncioTest(Test, unittest.IsolatedAsyncioTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.server, self.elections = self.dev()
        self.queue = quorate.AsyncQueue("q", self.server)
        self.election = quorate.AsyncElection("e", self.elections)

    def outcomes(self, job_id: str) -> list[str]:
        return [attempt["outcome"] for attempt in api(self.server, "GET", f"/v1/jobs/{job_id}")["attempts"]]

    def candidates(self) -> list[str]:
        return [candidate["id"] for candidate in api(self.elections, "GET", "/v1/elections/e")["candidates"]]

    def test_the_async_classes_mirror_the_blocking_ones(self) -> None:
        def methods(kind: type) -> dict[str, list[tuple[str, object]]]:
            functions = inspect.getmembers(kind, inspect.isfunction)
            parameters = {name: inspect.signature(it).parameters for name, it in functions if not name.startswith("_")}
            return {name: [(it.name, it.default) for it in found.values()] for name, found in parameters.items()}

        for name in "Queue", "Election", "Guard", "Job":
            self.assertEqual(methods(getattr(quorate, name)), methods(getattr(quorate, f"Async{name}")))

    async def test_handlers_share_the_loop_and_the_context_of_the_application(self) -> None:
        variable = contextvars.ContextVar[str]("variable")
        variable.set("of the application")
        loop, started, all_started = asyncio.get_running_loop(), [], asyncio.Event()

        @self.queue.worker(slots=50)
        async def work(job: quorate.AsyncJob[int]) -> list[object]:
            started.append(job.id)
            if len(started) == 50:
                all_started.set()
            await all_started.wait()
            await job.save_checkpoint(job.payload)
            return [job.checkpoint, asyncio.get_running_loop() is loop, variable.get()]

        async with work:
            ids = await self.queue.enqueue_many(range(50))
            results = await asyncio.gather(*(self.queue.wait(job_id, TIMEOUT) for job_id in ids))
        self.assertEqual(results, [[number, True, "of the application"] for number in range(50)])

    async def test_each_kind_of_handler_runs_in_each_kind_of_block(self) -> None:
        async def on_loop(job: quorate.AsyncJob) -> str:
            return type(job).__name__

        async with self.queue.worker(lambda job: type(job).__name__):
            self.assertEqual(await self.queue.wait(await self.queue.enqueue(1), TIMEOUT), "Job")
        queue = quorate.Queue("q", self.server)
        with queue.worker(on_loop):
            self.assertEqual(queue.wait(queue.enqueue(1), TIMEOUT), "AsyncJob")
        with queue.worker(lambda job: on_loop(job)), self.assertRaisesRegex(quorate.JobFailed, "async def"):
            queue.wait(queue.enqueue(1, max_attempts=1), TIMEOUT)

    async def test_waiting_needs_no_thread_of_the_pool_and_can_be_cancelled(self) -> None:
        closed = ThreadPoolExecutor()
        closed.shutdown()
        asyncio.get_running_loop().set_default_executor(closed)
        job_id = await self.queue.enqueue(1)
        waits = [asyncio.create_task(self.queue.wait(job_id)) for _ in range(20)]
        await asyncio.sleep(0.2)
        self.assertEqual((await self.queue.status(await self.queue.enqueue(2))).payload, 2)
        for wait in waits:
            wait.cancel()
        await asyncio.wait(waits)
        self.assertTrue(all(wait.cancelled() for wait in waits))
        self.assertEqual((await self.queue.status(job_id)).payload, 1)

    async def test_requests_fail_over_and_end_at_their_timeout(self) -> None:
        lossy, hanging = (
            self.proxy(self.server, lambda *_: False),
            self.proxy(self.server, lambda *_: bool(time.sleep(3))),
        )
        await quorate.AsyncQueue("q", [*free_addresses(1), lossy, hanging, self.server], timeout=4).enqueue(1)
        self.assertEqual([job.payload async for job in self.queue.jobs()], [1])
        with self.assertRaisesRegex(quorate.OutcomeUnknown, "timed out"):
            await quorate.AsyncQueue("q", hanging, timeout=0.5).enqueue(2)

    def test_one_queue_serves_several_loops(self) -> None:
        first = asyncio.run(self.queue.enqueue(1))
        self.assertEqual(asyncio.run(self.queue.status(first)).state, "ready")

    async def test_a_blocked_loop_costs_neither_a_job_nor_a_leadership(self) -> None:
        @self.queue.worker(lease=2)
        async def work(job: quorate.AsyncJob) -> bool:
            time.sleep(3)  # noqa: ASYNC251
            await job.sleep(0)
            return guard.valid

        async with await self.election.campaign(ttl=2) as guard, work:
            job_id = await self.queue.enqueue(1)
            self.assertTrue(await self.queue.wait(job_id, TIMEOUT))
        self.assertEqual(self.outcomes(job_id), ["completed"])
        self.assertIsNone(await self.election.leader())

    async def test_a_handler_is_cancelled_when_it_must_stop(self) -> None:
        started, reasons = asyncio.Queue[str](), []

        @self.queue.worker(grace=0)
        async def work(job: quorate.AsyncJob) -> None:
            started.put_nowait(job.id)
            try:
                await asyncio.sleep(10 * TIMEOUT)
            finally:
                with self.assertRaises(quorate.Cancelled) as cancelled:
                    job.check()
                reasons.append(cancelled.exception.reason)

        async with work:
            await self.queue.enqueue("cancelled")
            await self.queue.cancel(await started.get())
            with self.assertRaisesRegex(quorate.JobFailed, "dead: timeout$"):
                await self.queue.wait(await self.queue.enqueue("slow", timeout=0.2, max_attempts=1), TIMEOUT)
            last = await self.queue.enqueue("running")
            while await started.get() != last:
                pass
        self.assertEqual((reasons, self.outcomes(last)), (["cancelled", "revoked", "shutdown"], ["released"]))

    async def test_a_cancellation_ends_the_grace_but_waits_for_the_outcomes(self) -> None:
        started = asyncio.Event()

        async def work(_: quorate.AsyncJob) -> None:
            started.set()
            try:
                await asyncio.sleep(10 * TIMEOUT)
            finally:
                await asyncio.sleep(0.3)

        async def serve() -> None:
            async with self.queue.worker(grace=10 * TIMEOUT)(work):
                await started.wait()

        job_id, task = await self.queue.enqueue(1), asyncio.create_task(serve())
        await started.wait()
        await asyncio.sleep(0.1)
        self.assertEqual(self.outcomes(job_id), [None])
        task.cancel()
        await asyncio.wait([task], timeout=TIMEOUT)
        self.assertEqual((task.cancelled(), self.outcomes(job_id)), (True, ["released"]))

    def test_ctrl_c_in_a_handler_ends_the_program_and_returns_all_jobs(self) -> None:
        started = []

        @self.queue.worker(slots=8, grace=0)
        async def work(job: quorate.AsyncJob) -> None:
            started.append(job.id)
            if len(started) == 8:
                raise KeyboardInterrupt
            await asyncio.sleep(10 * TIMEOUT)

        async def serve() -> None:
            async with work:
                await asyncio.sleep(TIMEOUT)

        ids = quorate.Queue("q", self.server).enqueue_many(range(8), max_attempts=1)
        self.assertRaises(KeyboardInterrupt, asyncio.run, serve())
        self.assertEqual({outcome for job_id in ids for outcome in self.outcomes(job_id)}, {"released"})

    async def test_a_cancelled_campaign_leaves_the_election(self) -> None:
        async with await self.election.campaign("a") as guard:
            follower = asyncio.create_task(self.election.campaign("b", ttl=600))
            while len(self.candidates()) < 2:
                await asyncio.sleep(0.02)
            follower.cancel()
            await asyncio.wait([follower])
            self.assertTrue(follower.cancelled())
            await asyncio.to_thread(until, lambda: self.candidates() == ["a"])
            sleeper = asyncio.create_task(guard.sleep(10 * TIMEOUT))
            api(self.elections, "POST", "/v1/elections/e/revoke", {"reason": "test"})
            await asyncio.wait_for(sleeper, TIMEOUT)
            self.assertRaisesRegex(quorate.LeadershipLost, "revoked", guard.check)

    async def test_a_test_can_create_a_guard(self) -> None:
        with quorate.Guard.for_test(7) as guard:
            self.assertEqual((guard.valid, guard.fencing_token), (True, 7))
        self.assertRaisesRegex(quorate.LeadershipLost, "closed", guard.check)
        async with quorate.AsyncGuard.for_test(valid_for=0.05) as brief:
            await brief.sleep(10 * TIMEOUT)
            self.assertRaisesRegex(quorate.LeadershipLost, "expired", brief.check)

    @unittest.skipIf(sys.version_info < (3, 11), "Python has no TaskGroup")
    async def test_exceptions_steer_the_job_from_within_a_task_group(self) -> None:
        errors = {"dead": quorate.Dead("no"), "retry": quorate.Retry(delay=600), "bug": KeyError("bug")}

        async def part(name: str) -> None:
            if name in errors:
                raise errors[name]
            await asyncio.sleep(10 * TIMEOUT)

        @self.queue.worker(slots=5, grace=0)
        async def work(job: quorate.AsyncJob[list[str]]) -> None:
            new_group: Any = getattr(asyncio, "TaskGroup", None)
            async with new_group() as outer, new_group() as inner:
                for group, name in zip([inner, outer], job.payload, strict=True):
                    group.create_task(part(name))

        payloads = [["retry", "dead"], ["retry", "retry"], ["retry", "long"], ["retry", "bug"], ["long", "long"]]
        ids = await self.queue.enqueue_many(payloads, max_attempts=1)
        async with work:
            await asyncio.to_thread(until, lambda: all(any(self.outcomes(job_id)) for job_id in ids[:4]))
        jobs = [await self.queue.status(job_id) for job_id in ids]
        self.assertEqual([job.state for job in jobs], ["dead", "delayed", "delayed", "dead", "ready"])
        self.assertEqual(jobs[0].error, "no")
        self.assertIn("KeyError: 'bug'", jobs[3].error)

"""The spans of handlers, and the trace context that jobs carry through a real server."""

import asyncio
import re
import threading
from typing import Any

from opentelemetry import trace
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from support import TIMEOUT, Test, api, until
from test_docs import blocks

import quorate
from quorate.opentelemetry import Tracing


class TracingTest(Test):
    def setUp(self) -> None:
        super().setUp()
        self.exporter, provider = InMemorySpanExporter(), TracerProvider()
        provider.add_span_processor(SimpleSpanProcessor(self.exporter))
        self.tracer, self.hooks = provider.get_tracer("test"), [Tracing(provider)]
        self.server, _ = self.dev()
        self.queue = quorate.Queue("mail", self.server, hooks=self.hooks)

    def spans(self, name: str = "process mail") -> list[Any]:
        return [span for span in self.exporter.get_finished_spans() if span.name == name]

    def assert_is_child(self, child: ReadableSpan, parent: Any) -> None:
        assert child.parent
        context = parent.get_span_context()
        self.assertEqual((child.parent.trace_id, child.parent.span_id), (context.trace_id, context.span_id))

    def outcomes(self) -> list[tuple[str, str, str | None]]:
        return [
            (s.attributes["quorate.job.outcome"], s.status.status_code.name, s.status.description) for s in self.spans()
        ]

    def test_a_handler_continues_the_trace_of_its_producer(self) -> None:
        with self.tracer.start_as_current_span("request") as request:
            job_id = self.queue.enqueue(1)
        with self.queue.worker(lambda job: self.tracer.start_span("inner").end()):
            self.queue.wait(job_id, TIMEOUT)
        [process], [inner] = self.spans(), self.spans("inner")
        self.assert_is_child(process, request)
        self.assert_is_child(inner, process)
        self.assertEqual([link.context.span_id for link in process.links], [request.get_span_context().span_id])
        self.assertEqual(process.kind, trace.SpanKind.CONSUMER)
        expected = {
            "messaging.system": "quorate",
            "messaging.operation.name": "process",
            "messaging.operation.type": "process",
            "messaging.destination.name": "mail",
            "messaging.message.id": job_id,
            "quorate.job.attempt": 1,
            "quorate.job.outcome": "completed",
        }
        self.assertEqual(dict(process.attributes), expected)

    def test_concurrent_async_handlers_have_their_own_contexts(self) -> None:
        queue, started = quorate.AsyncQueue("mail", self.server, hooks=self.hooks), set()

        @queue.worker(slots=3)
        async def handle(job: quorate.AsyncJob) -> int:
            started.add(job.id)
            while len(started) < 3:
                await asyncio.sleep(0.01)
            return trace.get_current_span().get_span_context().trace_id

        async def produce() -> None:
            with self.tracer.start_as_current_span("request") as request:
                self.assertEqual(await queue.wait(await queue.enqueue(1), TIMEOUT), request.get_span_context().trace_id)

        async def main() -> None:
            untraced = await queue.enqueue(1)
            with self.tracer.start_as_current_span("start"):
                await handle.__aenter__()
            try:
                await asyncio.gather(produce(), produce())
            finally:
                await handle.__aexit__()
            [span] = [span for span in self.spans() if span.attributes["messaging.message.id"] == untraced]
            self.assertEqual((span.parent, span.links), (None, ()))

        asyncio.run(main())

    def test_a_batch_and_its_join_belong_to_the_trace(self) -> None:
        with self.tracer.start_as_current_span("request") as request:
            self.queue.enqueue_batch([1, 2], join=self.queue)
        with self.queue.worker(lambda job: None):
            until(lambda: len(self.spans()) == 3)
        for span in self.spans():
            self.assert_is_child(span, request)

    def test_a_stage_names_its_pipeline(self) -> None:
        api(self.server, "PUT", "/v1/pipelines/post", {"stages": [{"name": "send", "queue": "mail"}]})
        run = api(self.server, "POST", "/v1/pipelines/post/runs", {"items": [{"payload": 1}]})
        with self.queue.worker(lambda job: None):
            [span] = until(self.spans)
        names = [span.attributes[f"quorate.{name}"] for name in ("pipeline", "run", "stage")]
        self.assertEqual(names, ["post", run["id"], "send"])

    def test_only_an_attempt_that_counts_as_failed_is_an_error(self) -> None:
        errors = [quorate.Retry(delay=0), OSError("no route"), quorate.Dead("no address")]

        def handle(job: quorate.Job) -> None:
            raise errors[job.attempt - 1]

        with self.queue.worker(handle), self.assertRaises(quorate.JobFailed):
            self.queue.wait(self.queue.enqueue(1), TIMEOUT)
        expected = [("released", "UNSET", None), ("failed", "ERROR", "no route"), ("failed", "ERROR", "no address")]
        self.assertEqual(self.outcomes(), expected)
        self.assertEqual([len(span.events) for span in self.spans()], [0, 1, 1])

    def test_a_time_limit_fails_an_attempt_and_a_shutdown_releases_it(self) -> None:
        started = threading.Event()

        def blocking(job: quorate.Job) -> None:
            started.set()
            job.sleep(TIMEOUT)

        async def on_loop(job: quorate.AsyncJob) -> None:
            started.set()
            await asyncio.sleep(TIMEOUT)

        for handler in (blocking, on_loop):
            with self.queue.worker(grace=0)(handler):
                self.queue.enqueue(1, timeout=1, max_attempts=1)
                until(self.spans)
                started.clear()
                job_id = self.queue.enqueue(2)
                self.assertTrue(started.wait(TIMEOUT))
            self.queue.cancel(job_id)
            self.assertEqual(self.outcomes(), [("failed", "ERROR", "revoked"), ("released", "UNSET", None)])
            self.exporter.clear()

    def test_a_trace_that_is_not_sampled_has_no_span(self) -> None:
        with trace.use_span(trace.NonRecordingSpan(trace.SpanContext(7, 8, is_remote=True))):
            job_id = self.queue.enqueue(1)
        with self.queue.worker(lambda job: trace.get_current_span().get_span_context().trace_id):
            self.assertEqual(self.queue.wait(job_id, TIMEOUT), 7)
        self.assertEqual(self.spans(), [])

    def test_the_example_of_the_documentation(self) -> None:
        [code] = [code for code in blocks("docs/python-tools.md", "python") if code.startswith("# traced.py")]
        output = self.python("-c", code, QUORATE_SERVERS=self.server).finish()
        self.assertEqual(re.findall(r'"name": "(.+)"', output), ["process mail", "sign up"])
        self.assertEqual(len(set(re.findall(r'"trace_id": "(.+)"', output))), 1)
        self.assertIn('"mail.to": "ada@example.com"', output)

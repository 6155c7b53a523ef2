"""Connects the traces of producers and handlers with OpenTelemetry: `Queue("mail", hooks=[Tracing()])`.

The spans have the names and attributes of those that `quorate work` exports.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from opentelemetry import trace
from opentelemetry.context import Context
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from ._errors import Cancelled, Retry
from ._exceptions import text_of, verdict_now
from ._hooks import Enqueue, Hook
from ._job import BaseJob

__all__ = ["Tracing"]

# Jobs store only this format, whichever propagators the application has chosen.
_W3C = TraceContextTextMapPropagator()


class Tracing(Hook):
    """Passes the current trace context with each enqueue, and runs each handler in the span `process QUEUE`.

    The default is the global provider, which the application can also set later.
    """

    def __init__(self, tracer_provider: trace.TracerProvider | None = None) -> None:
        self._tracer = trace.get_tracer("quorate", tracer_provider=tracer_provider)

    @contextmanager
    def enqueue(self, request: Enqueue) -> Iterator[None]:
        _W3C.inject(request.headers)
        yield

    @contextmanager
    def handle(self, job: BaseJob[Any]) -> Iterator[None]:
        # A job without a context starts a trace, and does not join the one in which its worker has started.
        parent = _W3C.extract({"traceparent": job.traceparent} if job.traceparent else {}, Context())
        creation = trace.get_current_span(parent).get_span_context()
        with self._tracer.start_as_current_span(
            f"process {job.queue}",
            context=parent,
            kind=trace.SpanKind.CONSUMER,
            attributes=_attributes(job),
            links=[trace.Link(creation)] if creation.is_valid else [],
            record_exception=False,
            set_status_on_exception=False,
        ) as span:
            try:
                yield
            except BaseException as error:
                _record_error(span, job, error)
                raise
            span.set_attribute("quorate.job.outcome", "completed")


def _attributes(job: BaseJob[Any]) -> dict[str, str | int]:
    attributes: dict[str, str | int] = {
        "messaging.system": "quorate",
        "messaging.operation.name": "process",
        "messaging.operation.type": "process",
        "messaging.destination.name": job.queue,
        "messaging.message.id": job.id,
        "quorate.job.attempt": job.attempt,
    }
    if stage := job._running and job._running[1].grant.get("stage"):
        attributes |= {
            "quorate.pipeline": stage["pipeline"],
            "quorate.run": stage["run"],
            "quorate.stage": stage["name"],
        }
    return attributes


def _record_error(span: trace.Span, job: BaseJob[Any], error: BaseException) -> None:
    verdict = verdict_now(error, job._lease, job._is_stopping())
    if isinstance(verdict, Retry) or (isinstance(verdict, Cancelled) and verdict.reason != "revoked"):
        span.set_attribute("quorate.job.outcome", "released")
    else:
        span.set_attributes({"quorate.job.outcome": "failed", "error.type": type(error).__qualname__})
        span.set_status(trace.StatusCode.ERROR, text_of(error) or job._lease.reason() or type(error).__qualname__)
        # This converts the exception to a text, and an error of that must not replace it.
        with suppress(Exception):
            span.record_exception(error)

"""Connects the traces of producers and handlers with OpenTelemetry: `Queue("mail", hooks=[Tracing()])`.

The spans have the names and attributes of those that `quorate work` exports.
"""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from opentelemetry import trace
from opentelemetry.context import Context
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from ._attempt import limited
from ._errors import Cancelled, Dead, Retry
from ._exceptions import leaves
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
    if _is_release(job, list(leaves(error))):
        span.set_attribute("quorate.job.outcome", "released")
    else:
        span.set_attributes({"quorate.job.outcome": "failed", "error.type": type(error).__qualname__})
        span.set_status(trace.StatusCode.ERROR, limited(str(error) or job._lease.reason() or type(error).__qualname__))
        span.record_exception(error)


def _is_release(job: BaseJob[Any], errors: list[BaseException]) -> bool:
    """Returns whether the attempt does not count as failed, in the order of `Handler._steered`."""
    if any(isinstance(error, Dead) for error in errors):
        return False
    for error in errors:
        if isinstance(error, Cancelled):
            return error.reason != "revoked"
        if isinstance(error, asyncio.CancelledError) and job._lease.reason():
            return job._lease.reason() != "revoked"
    return all(isinstance(error, Retry) for error in errors)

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
__all__ = ['Tracing']
_W3C = TraceContextTextMapPropagator()

class Tracing(Hook):
    """Passes the current trace context with each enqueue, and runs each handler in the span `process QUEUE`.

    The default is the global provider, which the application can also set later.
    """

    def __init__(self, tracer_provider: trace.TracerProvider | None=None) -> None:
        self._tracer = trace.get_tracer('quorate', tracer_provider=tracer_provider)

    @contextmanager
    def enqueue(self, request: Enqueue) -> Iterator[None]:
        ...

    @contextmanager
    def handle(self, job: BaseJob[Any]) -> Iterator[None]:
        ...

def _attributes(job: BaseJob[Any]) -> dict[str, str | int]:
    ...

def _record_error(span: trace.Span, job: BaseJob[Any], error: BaseException) -> None:
    ...

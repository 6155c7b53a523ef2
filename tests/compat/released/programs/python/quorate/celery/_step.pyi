"""Connects the gate to the start, the event loop and the shutdown of a worker whose broker is Quorate."""
import logging
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any
from celery import bootsteps
from celery.concurrency.prefork import TaskPool as Prefork
from celery.exceptions import WorkerTerminate
from celery.worker import state
from celery.worker.consumer import Consumer
from celery.worker.request import Request
from .._client import log
from .._time import now
from ._gate import Gate, is_cold, is_warm
from ._inbox import FLUSH_SECONDS
TICK_SECONDS = 0.25
START_SECONDS = 10.0
NOTICE_SECONDS = 1.0

def install() -> None:
    ...

class Step(bootsteps.StartStopStep):
    label = 'Quorate'
    requires = ('celery.worker.consumer.tasks:Tasks',)

    def __init__(self, consumer: Any, **options: Any) -> None:
        self.enabled = consumer.conninfo.transport.driver_name == 'quorate'
        if not self.enabled:
            return
        self._consumer = consumer
        self._gate: Gate | None = None
        self._has_ended = threading.Event()
        consumer.on_task_request = partial(self._submit, consumer.on_task_request)
        consumer.loop = partial(self._loop, consumer.loop)
        name = 'call_soon_ack' if hasattr(consumer, 'call_soon_ack') else 'call_soon'
        setattr(consumer, name, partial(self._call_soon, getattr(consumer, name)))
        logging.getLogger('celery.worker.consumer.tasks').addFilter(_is_true)

    def start(self, consumer: Any) -> None:
        ...

    def stop(self, consumer: Any) -> None:
        ...

    def shutdown(self, consumer: Any) -> None:
        ...

    def _most(self) -> int:
        ...

    def _submit(self, original: Callable[[Any], None], request: Any) -> None:
        ...

    def _call_soon(self, original: Callable[..., Any], function: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        ...

    def _tick(self, gate: Gate) -> None:
        ...

    def _deferred(self) -> Iterator[Any]:
        ...

    def _loop(self, original: Callable[..., None], *args: Any) -> None:
        ...

    def _turns(self) -> Iterator[None]:
        ...

    def _drain(self, gate: Gate) -> None:
        ...

def _is_true(record: logging.LogRecord) -> bool:
    ...

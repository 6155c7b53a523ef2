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

# The interval of the checks for a shutdown, which the pool solo does not see during a task, and for a larger pool.
TICK_SECONDS = 0.25
# The time for which a warm shutdown waits until the pool starts a task. This covers the replacement of a process.
START_SECONDS = 10.0
# The time after which a warm shutdown explains that it waits for the cluster.
NOTICE_SECONDS = 1.0


def install() -> None:
    """Adds the step to the workers that this process creates from now on."""
    steps: Any = Consumer.Blueprint.default_steps
    if (name := f"{__name__}:Step") not in steps:
        steps.append(name)


class Step(bootsteps.StartStopStep):
    label = "Quorate"
    requires = ("celery.worker.consumer.tasks:Tasks",)

    def __init__(self, consumer: Any, **options: Any) -> None:
        self.enabled = consumer.conninfo.transport.driver_name == "quorate"
        if not self.enabled:
            return
        self._consumer = consumer
        self._gate: Gate | None = None
        self._has_ended = threading.Event()
        consumer.on_task_request = partial(self._submit, consumer.on_task_request)
        consumer.loop = partial(self._loop, consumer.loop)
        name = "call_soon_ack" if hasattr(consumer, "call_soon_ack") else "call_soon"
        setattr(consumer, name, partial(self._call_soon, getattr(consumer, name)))
        logging.getLogger("celery.worker.consumer.tasks").addFilter(_is_true)

    def start(self, consumer: Any) -> None:
        """Runs for each connection."""
        inbox = consumer.task_consumer.channel.inbox
        inbox.needs_keeper = not isinstance(consumer.pool, Prefork)
        if not self._gate:
            most = self._most if consumer.app.conf.get("worker_disable_prefetch") else None
            self._gate = Gate(consumer.pool, inbox, most)
            threading.Thread(target=self._tick, args=[self._gate], name="quorate-gate", daemon=True).start()
        self._gate.open(inbox)

    def stop(self, consumer: Any) -> None:
        if self._gate:
            self._gate.close(self._deferred())

    def shutdown(self, consumer: Any) -> None:
        """Runs after the pool has stopped."""
        self._has_ended.set()
        if gate := self._gate:
            self.stop(consumer)
            gate.withdraw()
            end = now() + FLUSH_SECONDS
            while gate.undecided() and (is_warm() or now() < end):
                time.sleep(TICK_SECONDS)
            gate.give_back()

    def _most(self) -> int:
        """The autoscaler adds processes only for tasks that the worker has received."""
        assert self._gate
        autoscaler = getattr(self._consumer.controller, "autoscaler", None)
        return int(autoscaler.max_concurrency) if autoscaler else self._gate.pool.size

    def _submit(self, original: Callable[[Any], None], request: Any) -> None:
        """A custom strategy can pass an object of its own."""
        (self._gate.submit if self._gate and isinstance(request, Request) else original)(request)

    def _call_soon(self, original: Callable[..., Any], function: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        """Celery leaves acknowledgments to the event loop, which does not run while a shutdown waits for tasks."""
        if self._gate and getattr(function, "__name__", None) in ("ack_log_error", "reject_log_error"):
            return self._gate.acknowledge(partial(function, *args, **kwargs))
        return original(function, *args, **kwargs)

    def _tick(self, gate: Gate) -> None:
        while not self._has_ended.wait(TICK_SECONDS):
            if gate.is_open and is_warm():
                self.stop(self._consumer)
            gate.send_acknowledgments()
            gate.wake()

    def _deferred(self) -> Iterator[Any]:
        """Yields the requests that wait for a rate limit or an ETA."""
        consumer = self._consumer
        for bucket in filter(None, list(consumer.task_buckets.values())):
            yield from (request for request, _ in list(bucket.contents) if isinstance(request, Request))
        for timer in list(consumer.timer.schedule.queue):
            if timer.entry.fun in (consumer.apply_eta_task, consumer._limit_post_eta):
                # A green timer stays in the queue while it runs, which reserves the request.
                request = timer.entry.args[0]
                if isinstance(request, Request) and request not in state.reserved_requests:
                    yield request

    def _loop(self, original: Callable[..., None], *args: Any) -> None:
        """Celery closes the pool before it calls `stop`, so a shutdown must begin here."""
        assert self._gate
        try:
            original(*args)
        except SystemExit as reason:
            if not isinstance(reason, WorkerTerminate):
                self.stop(self._consumer)
                self._drain(self._gate)
            raise
        finally:
            self.stop(self._consumer)
            self._gate.withdraw()

    def _turns(self) -> Iterator[None]:
        """Runs one more turn of the event loop for each item."""
        hub, connection = self._consumer.hub, self._consumer.connection
        while not hub:
            with suppress(TimeoutError):
                connection.drain_events(timeout=TICK_SECONDS)
            yield
        # Older versions of Celery have reset the loop by now.
        if not hub.readers:
            connection.register_with_event_loop(hub)
            self._consumer.pool.register_with_event_loop(hub)
        connection.transport.wake()
        yield from hub.create_loop()

    def _drain(self, gate: Gate) -> None:
        """Continues the event loop until the tasks that have a slot have started, however long an outage lasts."""
        start, has_warned = now(), False
        end, turns = start + START_SECONDS, self._turns()
        while not gate.is_empty() and now() < end:
            if is_cold():
                raise WorkerTerminate(state.should_terminate)
            try:
                next(turns)
            except Exception as error:
                # Celery would connect again, and forget the shutdown. `shutdown` enqueues the remaining tasks.
                return log.warning("the event loop has failed during the shutdown: %r", error)
            if claims := gate.undecided():
                end = now() + START_SECONDS
                if not has_warned and now() > start + NOTICE_SECONDS:
                    has_warned = True
                    log.warning(
                        "the shutdown waits until the cluster confirms the acknowledgment of %s; "
                        "SIGQUIT ends the wait, and can lose these tasks",
                        ", ".join(claim.request.humaninfo() for claim in claims),
                    )


def _is_true(record: logging.LogRecord) -> bool:
    """Hides Celery's claim that `worker_disable_prefetch` has no effect with this transport."""
    return not ("disable_prefetch" in str(record.msg) and "quorate" in record.getMessage())

"""The two measurements, which are the same for each library. Each prints a line with the jobs per second."""

import os
import threading
import time
from collections.abc import Callable

BROKER = os.environ["BENCH_BROKER"]
JOBS = int(os.environ["BENCH_JOBS"])
SLOTS = 8

_lock = threading.Lock()
_remaining = set(range(JOBS))
_start = 0.0


def produce(enqueue: Callable[[dict[str, int]], object]) -> None:
    """Enqueues all jobs, one after the other. The first one opens the connection, and is not measured."""
    enqueue({"number": 0})
    start = time.perf_counter()
    for number in range(1, JOBS):
        enqueue({"number": number})
    _report(start)


def handle(payload: dict[str, int]) -> None:
    """Measures from the first job to the last, so that the start of the worker does not count."""
    global _start
    with _lock:
        _start = _start or time.perf_counter()
        _remaining.discard(payload["number"])
        if not _remaining:
            _report(_start)


def _report(start: float) -> None:
    # Celery redirects `print` to its log.
    os.write(1, f"jobs per second: {(JOBS - 1) / (time.perf_counter() - start)}\n".encode())

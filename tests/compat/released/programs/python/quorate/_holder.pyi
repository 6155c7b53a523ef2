"""Holds the leases of one queue: requests them, renews them, and records their outcomes.

One thread requests jobs while slots are free, and sends the outcomes of earlier jobs in the same request. A second one
sends the outcomes that cannot wait for that. Both end while the queue is idle, if its `Session` waits for it. None of
them runs code of the application, so a blocked handler or event loop costs no lease.
"""
import math
import os
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from functools import partial
from typing import Any
from ._attempt import RETRY_SECONDS, Attempt, Outcome
from ._client import Client, Outage, Response, default_name, log, new_key, segment
from ._errors import OverQuota, QuorateError, Rejected
from ._io import run
from ._json import to_json
from ._keeper import keeper
from ._options import Resources, Schedule
from ._outcomes import LEASES_MAX, Ended, first_request, lists, settle
from ._session import Member, join
from ._settings import set_schedule
from ._slots import Slots
from ._time import now
POLL_SECONDS = 1.0
LONG_POLLS_MAX = 4
WOKEN_SECONDS = 0.001
OUTCOME_SECONDS = 1.0
CANCEL_SECONDS = 3.0

@dataclass(frozen=True)
class Options:
    """The arguments of `Queue.worker`. The client blocks."""
    client: Client
    queue: str
    lease: float | None = None
    grace: float = 5.0
    name: str | None = None
    provides: Resources | None = None
    schedules: Sequence[Schedule] = ()
    needs_keeper: bool = True
    temporary: float | None = None

class Holder:
    """One run of a worker. It calls `begin` for each lease, which must not block, and expects one `settle` for each."""

    def __init__(self, options: Options, slots: Slots, begin: Callable[[Attempt], None], on_error: Callable[[], None] | None=None) -> None:
        self._on_error = on_error
        self._options, self._client, self._slots, self._begin = (options, options.client, slots, begin)
        self._name = options.name or default_name()
        self._path = f'queues/{segment(options.queue)}/leases'
        self._request = {'worker': self._name, 'lease_ms': options.lease and round(options.lease * 1000), 'provides': dict(options.provides or {})}
        if options.temporary:
            self._request['temporary_ms'] = round(options.temporary * 1000)
        self._schedules = list(options.schedules)
        self._opening_timeout = self._client.renewal_timeout(2 * (options.lease or math.inf))
        self._opening: tuple[object, str | None] | None = None
        self._used_session: str | None = None
        self._member: Member | None = None
        self._outage, self._is_accepted = (Outage(f'queue {options.queue}'), False)
        self.process = os.getpid()
        self.error: BaseException | None = None
        self.has_requested = threading.Event()
        self.stopping = threading.Event()
        self._stopped = threading.Event()
        self._attempts: set[Attempt] = set()
        self._ended: list[Ended] = []
        self._requests_soon = False
        self._is_polling = self._is_settling = False
        self._grace_ends = math.inf
        self._must_settle = threading.Condition(slots.lock)

    def start(self) -> None:
        ...

    def wait_for_first_request(self) -> None:
        ...

    def spawn(self, task: Callable[[], None]) -> None:
        ...

    def _run(self, task: Callable[[], None]) -> None:
        ...

    def _fail(self, error: BaseException) -> None:
        ...

    def settle(self, attempt: Attempt, outcome: Outcome) -> None:
        ...

    def stop(self) -> None:
        ...

    def shut_down(self) -> None:
        ...

    def end_grace(self, moment: float=-math.inf) -> None:
        ...

    def _cancel_all(self) -> None:
        ...

    def _held(self) -> list[Attempt]:
        ...

    def _expect_request(self, is_soon: bool) -> None:
        ...

    def _wake(self) -> None:
        ...

    def _poll(self) -> None:
        ...

    def _poll_until_empty(self) -> bool:
        ...

    def _pause_after(self, error: QuorateError) -> None:
        ...

    def _store_schedules(self) -> None:
        ...

    def _lease_jobs(self, had_jobs: bool, is_woken: bool) -> bool | None:
        ...

    def _request_jobs(self, session: str | None, count: int, wait: float, ended: list[Ended]) -> Response:
        ...

    def _open_session(self, request: object) -> Response:
        ...

    def _take_ended(self) -> list[Ended]:
        ...

    def _settle_alone(self) -> None:
        ...

    def _conclude(self, ended: list[Ended], items: list[Mapping[str, Any]]) -> None:
        ...

    def _repeat(self, attempt: Attempt, outcome: Outcome) -> None:
        ...

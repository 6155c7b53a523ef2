"""What the holders of one worker share, however many queues it has: a session, its heartbeats, and a wait for jobs."""
import math
import os
import sys
import threading
from collections.abc import Callable, Hashable, Mapping
from functools import partial
from typing import NamedTuple
from ._attempt import Attempt
from ._boards import Renewal
from ._client import Client, log, segment
from ._errors import QuorateError
from ._io import run
from ._json import to_json
from ._keeper import keeper
from ._time import now
from ._watch import Watch
HEARTBEAT_SECONDS = 1.0
FIRST_REQUESTS_MAX = 4
SESSION_LEASES_MAX = 10000
_sessions: dict[Hashable, 'Session'] = {}
if sys.platform != 'win32':
    os.register_at_fork(after_in_child=_sessions.clear)

class Member(NamedTuple):
    """A holder. `fail` stops it with the error of a shared thread."""
    fail: Callable[[BaseException], None]
    needs_keeper: bool
    is_temporary: bool

def join(client: Client, worker: str, provides: Mapping[str, object], member: Member) -> 'Session':
    ...

class Session:
    """`id` is the session for new leases. Others remain if several holders have opened one at the same time."""

    def __init__(self, key: Hashable, client: Client, worker: str, provides: Mapping[str, object]) -> None:
        self._key, self.client = (key, client)
        self._path = f'workers/{segment(worker)}/heartbeat'
        self.id: str | None = None
        self.watch = Watch(client, lambda: {'worker': worker, 'session': self.id, 'provides': provides}, self._spawn)
        self.first_requests = threading.Semaphore(FIRST_REQUESTS_MAX)
        self.lasting_queues = 0
        self._ended = threading.Event()
        self._changed = threading.Condition()
        self._members: list[Member] = []
        self._held: dict[str, dict[str, Attempt]] = {}
        self._confirmed: dict[str, float] = {}
        self._interval = HEARTBEAT_SECONDS

    def add(self, member: Member) -> bool:
        ...

    def leave(self, member: Member) -> None:
        ...

    def expire(self, session: str | None) -> None:
        ...

    def hold(self, session: str, sent: float, attempts: list[Attempt]) -> None:
        ...

    def drop(self, attempts: list[Attempt]) -> None:
        ...

    def heartbeat(self, session: str) -> None:
        ...

    def _inform_keeper(self) -> None:
        ...

    def _attempts(self) -> list[Attempt]:
        ...

    def _keep_alive(self) -> None:
        ...

    def _report_progress(self) -> None:
        ...

    def _spawn(self, task: Callable[[], None]) -> None:
        ...

def _request(session: str, held: Mapping[str, Attempt]) -> dict[str, object]:
    ...

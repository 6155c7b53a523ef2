"""One leadership of this process, and the session behind it."""
import math
import threading
from typing import TYPE_CHECKING, Any
from ._client import Client, Outage, Response, log, segment
from ._errors import LeadershipLost, QuorateError
from ._io import BLOCKING, ON_LOOP, run
from ._lease import Lease
from ._time import Duration, now
from ._time import seconds as to_seconds
if TYPE_CHECKING:
    from typing_extensions import Self
RENEWAL_SECONDS = 1.0
RETRY_SECONDS = 0.1
TRANSFERRED = 'it is being transferred'

class Candidacy:
    """The requests of one session. All but the one that closes it end at the time `cutoff` at the latest."""

    def __init__(self, client: Client, election: str, candidate: str, ttl: float, cutoff: float) -> None:
        self._client, self.election, self._ttl, self._cutoff = (client, election, ttl, cutoff)
        self.interval = min(ttl / 4, RENEWAL_SECONDS)
        self._timeout = client.renewal_timeout(ttl)
        self._path = f'elections/{segment(election)}/candidates/{segment(candidate)}'
        self._session = ''

    async def open(self) -> 'Candidacy':
        ...

    def pass_to_thread(self) -> None:
        ...

    async def _call(self, method: str, path: str, body: object=None, wait: float=0) -> Response:
        ...

    async def join(self, priority: int, metadata: str) -> None:
        ...

    async def renew(self) -> tuple[Any, float]:
        ...

    async def wait_for_change(self, revision: int, wait: float) -> None:
        ...

    def close(self) -> None:
        ...

class BaseGuard:
    """What `Guard` and `AsyncGuard` have in common."""

    def __init__(self, candidacy: Candidacy | None, fencing_token: int, until: float) -> None:
        self.fencing_token = fencing_token
        'A number that is higher than that of every earlier leadership of the election.'
        self._candidacy = candidacy
        self._lease: Lease[str] = Lease(until, 'its lease has expired', 'it belongs to the parent of this process')
        self._closed = threading.Event()
        if candidacy:
            candidacy.pass_to_thread()
            name = f'quorate-{candidacy.election}'
            threading.Thread(target=self._renew, args=[candidacy], name=name, daemon=True).start()

    @classmethod
    def for_test(cls, fencing_token: int=1, valid_for: Duration=math.inf) -> 'Self':
        ...

    @property
    def valid(self) -> bool:
        ...

    @property
    def valid_for(self) -> float:
        ...

    def check(self) -> None:
        ...

    def _end(self) -> Candidacy | None:
        ...

    def _renew(self, candidacy: Candidacy) -> None:
        ...

class Guard(BaseGuard):
    """One leadership of this process, which a thread renews. Once it is invalid, it stays invalid.

    Use it in a `with` statement, whose end lets the next candidate lead.
    """

    def sleep(self, seconds: Duration) -> None:
        ...

    def close(self) -> None:
        ...

    def __enter__(self) -> 'Self':
        ...

    def __exit__(self, *_: object) -> None:
        ...

class AsyncGuard(BaseGuard):
    """A `Guard` for `async with`. A thread renews it, also while the event loop is blocked."""

    async def sleep(self, seconds: Duration) -> None:
        ...

    async def close(self) -> None:
        ...

    async def __aenter__(self) -> 'Self':
        ...

    async def __aexit__(self, *_: object) -> None:
        ...

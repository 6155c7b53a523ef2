"""Leader election. Each campaign has its own session, so that no late request of an earlier one affects it."""
import asyncio
import ssl
from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar, TypeVar
from ._client import Client, Outage, cutoff_for, default_name, segment
from ._errors import QuorateError, Rejected, Unavailable
from ._guard import RETRY_SECONDS, AsyncGuard, BaseGuard, Candidacy, Guard
from ._io import BLOCKING, ON_LOOP, Io, run
from ._time import Duration, end_of, now, seconds
AnyGuard = TypeVar('AnyGuard', bound=BaseGuard)
CLOSE_SECONDS = 0.5

@dataclass(frozen=True)
class Leader:
    """The leader of an election. Its token is 0 if it holds a Lease in Kubernetes without Quorate."""
    id: str
    metadata: str
    fencing_token: int

class BaseElection:
    """What `Election` and `AsyncElection` have in common."""
    _io: ClassVar[Io] = BLOCKING

    def __init__(self, name: str, servers: str | Sequence[str] | None=None, *, token: str | None=None, ssl_context: ssl.SSLContext | None=None, timeout: Duration=10.0) -> None:
        self.name = name
        self._client = Client.create(servers, 7071, token, ssl_context, timeout, self._io)

    async def _leader(self) -> Leader | None:
        ...

    async def _campaign(self, guard: type[AnyGuard], candidate: str | None, ttl: Duration, priority: int, metadata: str, timeout: Duration | None) -> AnyGuard:
        ...

class Election(BaseElection):
    """A named election, which is created by its first candidate. Threads can share this object.

    `servers` is a list of addresses, or one text with commas. The default is QUORATE_SERVERS, or localhost:7071.
    `timeout` limits each request with its retries. Each duration is a number of seconds or a `timedelta`.
    """

    def leader(self) -> Leader | None:
        ...

    def campaign(self, candidate: str | None=None, *, ttl: Duration=10.0, priority: int=0, metadata: str='', timeout: Duration | None=None) -> Guard:
        ...

class AsyncElection(BaseElection):
    """Has the arguments and methods of `Election`, which describes them. A cancelled campaign leaves the election."""
    _io = ON_LOOP

    async def leader(self) -> Leader | None:
        ...

    async def campaign(self, candidate: str | None=None, *, ttl: Duration=10.0, priority: int=0, metadata: str='', timeout: Duration | None=None) -> AsyncGuard:
        ...

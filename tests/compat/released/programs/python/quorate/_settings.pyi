"""The requests of an operator about a queue and its schedules."""
from collections.abc import Mapping
from typing import Any, Literal, TypedDict
from ._client import Client, segment
from ._errors import NotFound
from ._options import Schedule
from ._status import QueueStatus
from ._time import Duration, milliseconds
_DURATIONS = ('lease', 'stall', 'timeout', 'retention', 'ageing')

class QueueSettings(TypedDict, total=False):
    """The keyword arguments of `Queue.configure`. docs/queues.md describes them, and docs/sharing.md the last seven."""
    lease: Duration
    stall: Duration
    timeout: Duration
    max_attempts: int
    backoff: tuple[Duration, Duration]
    'The first and the longest delay after a failed attempt.'
    retention: Duration | Mapping[Literal['completed', 'dead', 'cancelled'], Duration]
    max_jobs: int
    max_bytes: int
    order: Literal['fifo', 'deadline']
    ageing: Duration
    dead_letter: str | None
    concurrency: Mapping[str, Any]
    rate: Mapping[str, Any]
    fairness: Any
    max_jobs_per_key: int | None
    max_bytes_per_key: int | None
    quarantine: Mapping[str, Any] | None
    speculation: Mapping[str, Any] | None

def _field(name: str, value: Any) -> tuple[str, object]:
    ...

async def info(client: Client, queue: str) -> QueueStatus:
    ...

async def configure(client: Client, queue: str, changes: QueueSettings) -> None:
    ...

async def control(client: Client, queue: str, action: str) -> Any:
    ...

async def purge(client: Client, queue: str) -> int:
    ...

async def redrive(client: Client, queue: str, limit: int | None, older_than: Duration, **filters: str | int | None) -> int:
    ...

async def set_schedule(client: Client, queue: str, schedule: Schedule) -> None:
    ...

async def delete_schedule(client: Client, name: str) -> None:
    ...

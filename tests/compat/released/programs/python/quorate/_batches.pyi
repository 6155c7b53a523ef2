"""The requests of a producer about batches."""
from collections.abc import Iterator, Sequence
from contextlib import suppress
from ._client import Client, new_key, segment
from ._errors import QuorateError
from ._hooks import Enqueue, Hook
from ._io import BLOCKING, run
from ._jobs import hooked, send
from ._json import to_json
from ._large import encode_job
from ._options import NewJob, document
from ._status import BatchStatus
JOBS_MAX = 1000000
REQUEST_JOBS_MAX = 1000
REQUEST_BYTES_MAX = 512 * 1024
CANCEL_SECONDS = 1.0

async def enqueue(client: Client, hooks: Sequence[Hook], queue: str, jobs: list[NewJob], join: tuple[str, NewJob] | None, on_dead: str, key: str | None) -> str:
    ...

async def _create(client: Client, hooks: Sequence[Hook], request: Enqueue, join: tuple[str, NewJob] | None, body: dict[str, object]) -> str:
    ...

def _bodies(jobs: list[bytes], batch_id: str) -> Iterator[bytes]:
    ...

def _abandon(client: Client, batch_id: str) -> None:
    ...

async def status(client: Client, batch_id: str) -> BatchStatus:
    ...

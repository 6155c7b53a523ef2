"""One lease of a job, from its grant to its outcome, and the requests that its handler can send."""
import math
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, NamedTuple
from ._client import Client, Outage, cutoff_for, new_key
from ._errors import Cancelled, CancelReason, OverQuota, QuorateError, Rejected
from ._io import run
from ._json import from_json, payload_text, to_json
from ._keeper import keeper
from ._lease import Lease
from ._time import now
VALID_PART = 0.99
LEASE_MIN = 0.5
RETRY_SECONDS = 0.5
ERROR_BYTES = 2048

class Outcome(NamedTuple):
    """A settlement: `complete`, `fail` or `release`, with the JSON of its fields."""
    kind: str
    body: bytes

    @classmethod
    def of(cls, kind: str, **fields: object) -> 'Outcome':
        ...

    @classmethod
    def unstorable(cls, reason: object) -> 'Outcome':
        ...
COMPLETE = Outcome.of('complete')
RELEASE = Outcome.of('release')

def limited(text: str) -> str:
    ...

class _KeptLease(Lease[CancelReason]):
    """Does not expire while the keeper renews it."""

    def __init__(self, lease_id: str, sent: float, valid: float) -> None:
        super().__init__(sent + valid, 'expired', 'forked')
        self._lease_id, self._valid = (lease_id, valid)

    @property
    def until(self) -> float:
        ...

class Attempt:
    """`grant` is the lease as the API returns it, and the item `index` of `response`. `sent` is from its request."""

    def __init__(self, grant: Mapping[str, Any], session: str, sent: float, response: bytes, index: int) -> None:
        self.grant, self.session = (grant, session)
        self._response, self._index = (response, index)
        self.job_id: str = grant['job_id']
        self.lease_id: str = grant['lease_id']
        self.seconds: float = grant['deadline_ms'] / 1000 or LEASE_MIN
        self.lease: Lease[CancelReason] = _KeptLease(self.lease_id, sent, self.seconds * VALID_PART)
        if not grant['deadline_ms']:
            self.lease.end('expired')
        self.progress: dict[str, object] | None = None
        self._reported: object = None
        self.on_settled: Callable[[QuorateError | None], None] | None = None

    def __reduce__(self) -> tuple[Any, ...]:
        ...

    def renewed(self, sent: float) -> None:
        ...

    def settled(self, error: QuorateError | None) -> None:
        ...

    def payload_text(self) -> str:
        ...

    def report_progress(self, client: Client) -> None:
        ...

    async def save_checkpoint(self, client: Client, data: object) -> None:
        ...

def _decode_again(session: str, response: bytes, index: int) -> Attempt:
    ...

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

# The part of a lease that its holder may use, because clocks can differ in their rates by 1%.
VALID_PART = 0.99
# The shortest lease that the queue grants.
LEASE_MIN = 0.5
# The pause after a request that has failed.
RETRY_SECONDS = 0.5
# The queue stores this many bytes of an error, and twice as many of its traceback.
ERROR_BYTES = 2048


class Outcome(NamedTuple):
    """A settlement: `complete`, `fail` or `release`, with the JSON of its fields."""

    kind: str
    body: bytes

    @classmethod
    def of(cls, kind: str, **fields: object) -> "Outcome":
        return cls(kind, to_json(fields))

    @classmethod
    def unstorable(cls, reason: object) -> "Outcome":
        """Another attempt would repeat the effects of the handler, and fail in the same way."""
        return cls.of("fail", error=limited(f"the result cannot be stored: {reason}"), retry=False)


COMPLETE = Outcome.of("complete")
RELEASE = Outcome.of("release")


def limited(text: str) -> str:
    """Returns a text of limited length that is valid in UTF-8."""
    return text[:ERROR_BYTES].encode(errors="replace").decode()


class _KeptLease(Lease[CancelReason]):
    """Does not expire while the keeper renews it."""

    def __init__(self, lease_id: str, sent: float, valid: float) -> None:
        super().__init__(sent + valid, "expired", "forked")
        self._lease_id, self._valid = lease_id, valid

    @property
    def until(self) -> float:
        if self._until - now() < self._valid / 2:
            self.extend(keeper.renewed(self._lease_id) + self._valid)
        return self._until


class Attempt:
    """`grant` is the lease as the API returns it, and the item `index` of `response`. `sent` is from its request."""

    def __init__(self, grant: Mapping[str, Any], session: str, sent: float, response: bytes, index: int) -> None:
        self.grant, self.session = grant, session
        self._response, self._index = response, index
        self.job_id: str = grant["job_id"]
        self.lease_id: str = grant["lease_id"]
        self.seconds: float = grant["deadline_ms"] / 1000 or LEASE_MIN
        self.lease: Lease[CancelReason] = _KeptLease(self.lease_id, sent, self.seconds * VALID_PART)
        if not grant["deadline_ms"]:
            # A stored response does not state the duration, so the lease is released without a run of the handler.
            self.lease.end("expired")
        self.progress: dict[str, object] | None = None
        self._reported: object = None
        # Receives None when the outcome is recorded, or the error with which the cluster has rejected it.
        self.on_settled: Callable[[QuorateError | None], None] | None = None

    def __reduce__(self) -> tuple[Any, ...]:
        """The copy has no valid lease. It decodes the response again, because pickle cannot nest as deeply as JSON."""
        return _decode_again, (self.session, self._response, self._index)

    def renewed(self, sent: float) -> None:
        self.lease.extend(sent + self.seconds * VALID_PART)

    def settled(self, error: QuorateError | None) -> None:
        if self.on_settled:
            self.on_settled(error)

    def payload_text(self) -> str:
        return payload_text(self._response, self._index)

    def report_progress(self, client: Client) -> None:
        """Sends the latest report unless it has been sent. `client` blocks."""
        if (progress := self.progress) is not self._reported:
            with suppress(QuorateError):
                run(client.call("POST", f"leases/{self.lease_id}/progress", progress))
                self._reported = progress

    async def save_checkpoint(self, client: Client, data: object) -> None:
        if self.lease.is_forked:
            raise Cancelled("forked")
        # With the idempotency key, a late copy cannot replace a newer checkpoint.
        path, body, key = f"leases/{self.lease_id}/checkpoint", to_json({"data": data}), new_key()
        outage = Outage(f"the checkpoint of job {self.job_id}")
        while True:
            try:
                # A handler that is cancelled by a shutdown can still save a last checkpoint.
                cutoff = cutoff_for(now() + self.lease.remaining())
                # An outage ends the retries with the lease.
                await client.call("POST", path, body, key=key, retried_for=self.seconds, cutoff=cutoff)
                return outage.succeeded()
            except QuorateError as error:
                if error.code in ("lease_expired", "stale_fencing_token", "already_settled", "not_found"):
                    self.lease.end("revoked")
                elif isinstance(error, (Rejected, OverQuota)) and error.code != "unauthenticated":
                    raise
                else:
                    outage.failed(error)
            await client.io.sleep(min(RETRY_SECONDS, self.lease.remaining()))
            if reason := self.lease.reason():
                raise Cancelled(reason)


def _decode_again(session: str, response: bytes, index: int) -> Attempt:
    return Attempt(from_json(response)["leases"][index], session, -math.inf, response, index)

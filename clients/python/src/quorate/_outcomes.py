"""The requests that record the outcomes of attempts."""

import threading

from ._attempt import RETRY_SECONDS, Attempt, Outcome, limited
from ._client import Client, Outage, log
from ._errors import QuorateError, Rejected
from ._io import run

# The limits of one request: its leases or outcomes, and the bytes of several outcomes.
LEASES_MAX = 1000
OUTCOME_BYTES_MAX = 256 * 1024

Ended = tuple[Attempt, Outcome]


def first_request(ended: list[Ended]) -> tuple[list[Ended], list[Ended]]:
    """Returns the outcomes that fit into one request, and the others."""
    count, size = 0, 0
    for _, outcome in ended[:LEASES_MAX]:
        size += len(outcome.body)
        if count and size > OUTCOME_BYTES_MAX:
            break
        count += 1
    return ended[:count], ended[count:]


def lists(ended: list[Ended]) -> bytes:
    """Returns the members `complete`, `fail` and `release` of a request."""
    kinds: dict[str, list[bytes]] = {}
    for attempt, (kind, body) in ended:
        fields = b"}" if body == b"{}" else b"," + body[1:]
        kinds.setdefault(kind, []).append(b'{"lease_id":"%s"%s' % (attempt.lease_id.encode(), fields))
    return b",".join(b'"%s":[%s]' % (kind.encode(), b",".join(items)) for kind, items in kinds.items())


def settle(client: Client, attempt: Attempt, outcome: Outcome, stopped: threading.Event) -> None:
    """Repeats one outcome until it is recorded or rejected, or the worker has stopped."""
    outage = Outage(f"the outcome of job {attempt.job_id}")
    while not stopped.is_set():
        try:
            run(client.call("POST", f"leases/{attempt.lease_id}/{outcome.kind}", outcome.body))
        except QuorateError as error:
            if error.code in ("too_large", "invalid_argument"):
                log.error("the outcome of job %s cannot be stored: %s", attempt.job_id, error)
                is_result = outcome.kind == "complete"
                outcome = Outcome.unstorable(error) if is_result else Outcome.of("fail", error=limited(str(error)))
            elif isinstance(error, Rejected) and error.code != "unauthenticated":
                log.warning("the outcome of job %s is not recorded: %s", attempt.job_id, error)
                return attempt.settled(error)
            else:
                outage.failed(error)
            stopped.wait(RETRY_SECONDS)
        else:
            return attempt.settled(None)

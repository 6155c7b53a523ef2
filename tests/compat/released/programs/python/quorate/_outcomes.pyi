"""The requests that record the outcomes of attempts."""
import threading
from ._attempt import RETRY_SECONDS, Attempt, Outcome, limited
from ._client import Client, Outage, log
from ._errors import QuorateError, Rejected
from ._io import run
LEASES_MAX = 1000
OUTCOME_BYTES_MAX = 256 * 1024
Ended = tuple[Attempt, Outcome]

def first_request(ended: list[Ended]) -> tuple[list[Ended], list[Ended]]:
    ...

def lists(ended: list[Ended]) -> bytes:
    ...

def settle(client: Client, attempt: Attempt, outcome: Outcome, stopped: threading.Event) -> None:
    ...

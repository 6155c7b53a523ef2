"""Applies commands to delayed tasks, which wait in the cluster and not in a worker.

The sender of a command does this. It therefore happens once, blocks no worker, and a revocation needs no running one.
"""
import threading
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any
from kombu import compression, serialization
from kombu.transport import virtual
from kombu.utils.functional import maybe_list
from .._attempt import Attempt, Outcome
from .._client import Client, log
from .._errors import Rejected
from .._io import run
from ._messages import receive, send
if TYPE_CHECKING:
    from ._transport import Transport
QUEUES, REVOKED = ('quorate_queues', 'quorate_revoked')
SEARCHES_MAX = 20
SCHEDULED_MAX = 10000
TIMER_PRIORITY = 6

class _Question(threading.local):
    """The latest command of a thread, which then waits for the replies, and the queues that these have covered."""
    command: Mapping[str, Any] = {}
    queues: set[str]
_question = _Question()

def on_command(transport: 'Transport', message: Mapping[str, Any]) -> None:
    ...

def on_task(headers: dict[str, Any]) -> None:
    ...

def on_reply(client: Client, message: Any, reply: Any) -> None:
    ...

def _ids(command: Mapping[str, Any], argument: str) -> set[str]:
    ...

def _request(task: Any, worker: str) -> dict[str, Any]:
    ...

async def _revoke(transport: 'Transport', ids: set[str]) -> None:
    ...

async def _search(client: Client, is_wanted: Callable[[str], bool], ids: set[str] | None) -> AsyncIterator[tuple[Any, dict[str, Any]]]:
    ...

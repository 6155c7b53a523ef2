"""The queues of the result backend `rpc://`.

Each thread has its own backend and queue. It declares, polls and consumes that queue on different connections, and its
results can outlive it. A mailbox therefore belongs to the backend, which each `AsyncResult` refers to.
"""
import os
import re
import sys
import threading
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary, WeakValueDictionary, ref
from ._apps import all_apps
from ._broadcasts import address_of
from ._mailbox import Mailbox
if TYPE_CHECKING:
    from ._transport import Transport
SECONDS = 300.0
MESSAGES_PER_TASK = 4
_MODULE = 'celery.backends.rpc'
_NAME = re.compile('[0-9a-f]{8}-[0-9a-f]{4}-[35][0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}')
_mailboxes: WeakValueDictionary[tuple[str, str], Mailbox] = WeakValueDictionary()
_threads: WeakKeyDictionary[Any, ref[threading.Event]] = WeakKeyDictionary()

class _Thread(threading.local):
    """`owner` ends with the thread. It stands in for a backend that only a task has."""

    def __init__(self) -> None:
        self.owner = threading.Event()
_thread = _Thread()

def is_result_queue(queue: str) -> bool:
    ...

def mailbox_for(transport: 'Transport', queue: str) -> Mailbox:
    ...

def _backend_of(app: Any) -> Any:
    ...

def _stop_drainers() -> None:
    ...

def _forget_queues() -> None:
    ...
if hasattr(os, 'register_at_fork'):
    os.register_at_fork(after_in_child=_forget_queues)

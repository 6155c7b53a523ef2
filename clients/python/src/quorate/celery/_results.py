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

# Results outlast an outage, or a suspended client, for this time.
SECONDS = 300.0
# A task can also report its start, a retry or its progress.
MESSAGES_PER_TASK = 4
_MODULE = "celery.backends.rpc"
# Celery derives this UUID from the thread, so it has the version 3 or 5.
_NAME = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-[35][0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}")

_mailboxes: WeakValueDictionary[tuple[str, str], Mailbox] = WeakValueDictionary()
# The green thread of each backend that has one.
_threads: WeakKeyDictionary[Any, ref[threading.Event]] = WeakKeyDictionary()


class _Thread(threading.local):
    """`owner` ends with the thread. It stands in for a backend that only a task has."""

    def __init__(self) -> None:
        self.owner = threading.Event()


_thread = _Thread()


def is_result_queue(queue: str) -> bool:
    return _MODULE in sys.modules and bool(_NAME.fullmatch(queue))


def mailbox_for(transport: "Transport", queue: str) -> Mailbox:
    """Rarely sends a request, although Celery declares the queue for each task."""
    address = address_of(transport.settings, "", queue)
    key = transport.apps.url, address
    backends = filter(None, map(_backend_of, all_apps()))
    # A new thread can get the name of one that has ended.
    owner = next((backend for backend in backends if vars(backend).get("oid") == queue), None)
    mailbox = _mailboxes.get(key)
    if not (mailbox and (mailbox.share(owner) if owner else mailbox.is_open)):
        mailbox = Mailbox(transport.cluster, transport.settings, address, SECONDS, owner or _thread.owner)
        _mailboxes[key] = mailbox
    if owner and owner not in _threads and hasattr(owner.result_consumer.drainer, "_g"):
        _threads[owner] = ref(_thread.owner)
        _stop_drainers()
    if owner and hasattr(sys, "getrefcount"):
        # Celery has no list of the results that the application holds. Those that it has dropped must cost no memory.
        mailbox.expect(MESSAGES_PER_TASK * sys.getrefcount(owner))
    mailbox.restore()
    return mailbox


def _backend_of(app: Any) -> Any:
    """Returns the backend of this thread if that is `rpc://`, without creating one."""
    backend = getattr(app, "_backend_cache", None) or getattr(app._local, "backend", None)
    return backend if isinstance(backend, getattr(sys.modules.get(_MODULE), "RPCBackend", ())) else None


def _stop_drainers() -> None:
    """With gevent, a backend has a greenlet that never ends, so each request of a web server would leave a queue."""
    for backend, thread in list(_threads.items()):
        consumer = backend.result_consumer
        drainer = consumer.drainer
        if not thread() and drainer._started.is_set() and not any(any(it.values()) for it in backend._pending_results):
            # A later `get` starts the new one, and one that is about to return must not report a shutdown.
            consumer.drainer, drainer._ensure_not_shut_down = type(drainer)(consumer), lambda: None
            drainer._g.kill()


def _forget_queues() -> None:
    """Celery leaves a forked child the name of its parent's queue, so each would get the results of the other."""
    for app in all_apps() if _mailboxes else ():
        if _backend_of(app):
            app._backend_cache = None
            for name in "backend", "oid":
                vars(app._local).pop(name, None)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget_queues)

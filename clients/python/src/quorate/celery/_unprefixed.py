"""Warns of tasks in the queues without the prefix of the application, to which a producer of 0.1.1 sends them."""

import threading
import time
import weakref

from .._client import Client, log
from .._errors import QuorateError
from .._io import run

# During an update, the first such task can arrive long after the start of the worker.
CHECK_SECONDS = 30.0


class Unprefixed:
    """Only reads, so it creates no queue. One thread checks all queues, and ends with this object."""

    def __init__(self) -> None:
        self._seen: set[str] = set()
        self._watched: dict[str, tuple[Client, str]] = {}

    def watch(self, client: Client, queue: str, own: str) -> None:
        """Warns once, as soon as `queue` has tasks. `own` is the queue that the consumer uses instead."""
        if queue in self._seen:
            return
        if not self._seen:
            threading.Thread(target=_repeat, args=[weakref.ref(self)], name="quorate-unprefixed", daemon=True).start()
        self._seen.add(queue)
        if not _check(client, queue, own):
            self._watched[queue] = client, own

    def check(self) -> None:
        for queue, (client, own) in list(self._watched.items()):
            if _check(client, queue, own):
                del self._watched[queue]


def _repeat(reference: "weakref.ref[Unprefixed]") -> None:
    while True:
        time.sleep(CHECK_SECONDS)
        if not (unprefixed := reference()):
            return
        unprefixed.check()
        del unprefixed


def _check(client: Client, queue: str, own: str) -> bool:
    """Returns whether the queue needs no further check."""
    try:
        counts = run(client.call("GET", f"queues/{queue}", one_round=True)).body["counts"]
    except QuorateError as error:
        # Each denied request is an entry in the audit log.
        return error.code == "forbidden"
    if not (counts["ready"] or counts["delayed"]):
        return False
    log.warning(
        "the queue %s has %d ready and %d delayed tasks that this worker does not take, because its prefix or virtual "
        "host selects the queue %s. A producer of Quorate 0.1.1 ignores these settings. If all these tasks belong to "
        "this application, set consume_unprefixed in broker_transport_options to True, and otherwise to False",
        *(queue, counts["ready"], counts["delayed"], own),
    )
    return True

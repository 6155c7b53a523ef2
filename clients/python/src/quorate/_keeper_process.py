"""The program of the keeper, which sends the renewals that its parent has not sent in time."""

import os
import pickle
import sys
import threading
import time
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Any

from ._boards import Boards, Renewal
from ._client import Client, log
from ._errors import QuorateError
from ._io import run
from ._time import now

# The pause between two looks at the renewals. It is a fifth of the shortest lease.
TICK_SECONDS = 0.1
# A renewal is late after this many periods.
LATE = 4 / 3


def main(parent: int) -> None:
    """The standard output is the shared file, and the standard input ends with the parent."""
    sender = _Sender(Boards(sys.stdout.fileno()), parent)
    reader = threading.Thread(target=os.read, args=[sys.stdin.fileno(), 1], daemon=True)
    reader.start()
    # A child that an extension has forked can keep the input open.
    while reader.is_alive() and (sys.platform == "win32" or os.getppid() == parent):
        sender.send_late()
        time.sleep(TICK_SECONDS)
    os._exit(0)


def _is_stopped(process: int) -> bool:
    """Whether Linux reports that a signal has stopped the process. Its jobs should then go to other workers."""
    with suppress(OSError):
        return Path(f"/proc/{process}/stat").read_bytes().rpartition(b") ")[2].startswith(b"T")
    return False


@lru_cache(16)
def _client(pickled: bytes) -> Client:
    client: Client = pickle.loads(pickled)
    return client


class _Sender:
    def __init__(self, boards: Boards, parent: int) -> None:
        self._boards, self._parent = boards, parent
        self._lock = threading.Lock()
        # The last attempt of each owner, and the last success of each lease.
        self._tried: dict[int, float] = {}
        self._renewed: dict[str, float] = {}
        self._has_warned = False
        boards.renewed.write({})

    def send_late(self) -> None:
        owners, clients = self._boards.renewals.read() or {}, self._boards.clients.read() or {}
        self._tried = {owner: self._tried.get(owner, 0.0) for owner in owners}
        for owner, renewals in owners.items():
            tried = self._tried[owner]
            late = [it for it in renewals if now() >= max(it.confirmed + LATE * it.period, tried + it.period)]
            if late and owner in clients and not _is_stopped(self._parent):
                self._tried[owner] = now()
                for renewal in renewals:
                    threading.Thread(target=self._send, args=[clients[owner], renewal], daemon=True).start()

    def _send(self, pickled: bytes, renewal: Renewal) -> None:
        client = _client(pickled)
        try:
            timeout = client.renewal_timeout(4 * renewal.period)
            response, sent, _ = run(client.call("POST", renewal.path, renewal.request, timeout=timeout))
        except QuorateError as error:
            # The parent reports the errors that it has too.
            if client.servers.is_incomplete_copy and not self._has_warned:
                self._has_warned = True
                advice = (
                    "if a handler blocks the interpreter, replace ssl_context with QUORATE_SERVERS_CA, _CERT and _KEY"
                )
                log.warning("the process that renews leases has failed to do so: %s; %s", error, advice)
            return
        with self._lock:
            for lease_id in response.get("live", ()):
                self._renewed[lease_id] = max(sent, self._renewed.get(lease_id, sent))
            self._renewed = {it: self._renewed[it] for it in self._held() if it in self._renewed}
            self._boards.renewed.write(self._renewed)

    def _held(self) -> list[str]:
        owners = self._boards.renewals.read() or {}
        lists: list[Any] = [it.request.get("leases", ()) for renewals in owners.values() for it in renewals]
        return [lease_id for leases in lists for lease_id in leases]

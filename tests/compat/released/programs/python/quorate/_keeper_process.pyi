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
TICK_SECONDS = 0.1
LATE = 4 / 3

def main(parent: int) -> None:
    ...

def _is_stopped(process: int) -> bool:
    ...

@lru_cache(16)
def _client(pickled: bytes) -> Client:
    ...

class _Sender:

    def __init__(self, boards: Boards, parent: int) -> None:
        self._boards, self._parent = (boards, parent)
        self._lock = threading.Lock()
        self._tried: dict[int, float] = {}
        self._renewed: dict[str, float] = {}
        self._has_warned = False
        boards.renewed.write({})

    def send_late(self) -> None:
        ...

    def _send(self, pickled: bytes, renewal: Renewal) -> None:
        ...

    def _held(self) -> list[str]:
        ...

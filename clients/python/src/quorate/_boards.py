"""The memory that a process shares with its keeper. Unlike a pipe, it needs no thread to read it."""

import mmap
import pickle
import struct
import time
import zlib
from collections.abc import Mapping
from typing import Generic, NamedTuple, TypeVar

T = TypeVar("T")

# This is room for more than 300,000 leases. Only the pages that are in use take memory.
BOARD_BYTES = 8 << 20
FILE_BYTES = 3 * BOARD_BYTES
# A reader waits about this many milliseconds for a write to end.
READS_MAX = 100

_HEADER = struct.Struct("II")


class Renewal(NamedTuple):
    """A request that must be sent every `period` seconds. `confirmed` is the start of the last successful one."""

    path: str
    request: Mapping[str, object]
    period: float
    confirmed: float


class Board(Generic[T]):
    """A value with one writer. A checksum replaces a lock, which a blocked or killed writer would keep."""

    def __init__(self, memory: mmap.mmap, index: int) -> None:
        self._memory, self._start = memory, index * BOARD_BYTES
        self._last: tuple[tuple[int, int], T | None] = (0, 0), None

    def write(self, value: T) -> None:
        data = pickle.dumps(value)
        data = _HEADER.pack(len(data), zlib.crc32(data)) + data
        if len(data) > BOARD_BYTES:
            raise ValueError("this process holds too many leases; use fewer slots, or more processes")
        # No other thread runs during one assignment.
        self._memory[self._start : self._start + len(data)] = data

    def read(self) -> T | None:
        """Returns None before the first write."""
        start = self._start + _HEADER.size
        for _ in range(READS_MAX):
            size, checksum = _HEADER.unpack(self._memory[self._start : start])
            if (size, checksum) == self._last[0]:
                break
            if size and zlib.crc32(data := self._memory[start : start + size]) == checksum:
                self._last = (size, checksum), pickle.loads(data)
                break
            time.sleep(0.001)
        return self._last[1]


class Boards:
    """`file` is the descriptor of a file of `FILE_BYTES`. The keeper writes `renewed`, and its parent the others."""

    def __init__(self, file: int) -> None:
        self.memory = mmap.mmap(file, FILE_BYTES)
        # The pickled client and the renewals of each owner.
        self.clients: Board[dict[int, bytes]] = Board(self.memory, 0)
        self.renewals: Board[dict[int, list[Renewal]]] = Board(self.memory, 1)
        # For each lease, the start of the last heartbeat with which the keeper has renewed it.
        self.renewed: Board[dict[str, float]] = Board(self.memory, 2)

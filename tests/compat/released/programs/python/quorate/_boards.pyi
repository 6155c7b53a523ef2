"""The memory that a process shares with its keeper. Unlike a pipe, it needs no thread to read it."""
import mmap
import pickle
import struct
import time
import zlib
from collections.abc import Mapping
from typing import Generic, NamedTuple, TypeVar
T = TypeVar('T')
BOARD_BYTES = 8 << 20
FILE_BYTES = 3 * BOARD_BYTES
READS_MAX = 100
_HEADER = struct.Struct('II')

class Renewal(NamedTuple):
    """A request that must be sent every `period` seconds. `confirmed` is the start of the last successful one."""
    path: str
    request: Mapping[str, object]
    period: float
    confirmed: float

class Board(Generic[T]):
    """A value with one writer. A checksum replaces a lock, which a blocked or killed writer would keep."""

    def __init__(self, memory: mmap.mmap, index: int) -> None:
        self._memory, self._start = (memory, index * BOARD_BYTES)
        self._last: tuple[tuple[int, int], T | None] = ((0, 0), None)

    def write(self, value: T) -> None:
        ...

    def read(self) -> T | None:
        ...

class Boards:
    """`file` is the descriptor of a file of `FILE_BYTES`. The keeper writes `renewed`, and its parent the others."""

    def __init__(self, file: int) -> None:
        self.memory = mmap.mmap(file, FILE_BYTES)
        self.clients: Board[dict[int, bytes]] = Board(self.memory, 0)
        self.renewals: Board[dict[int, list[Renewal]]] = Board(self.memory, 1)
        self.renewed: Board[dict[str, float]] = Board(self.memory, 2)

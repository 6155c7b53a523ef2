"""The part of HTTP/1.1 that a client of Quorate needs, because the standard library has no client for asyncio."""
import re
import socket
import ssl
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import BinaryIO, NamedTuple, TypeVar
from ._io import Io
T = TypeVar('T')
HEAD_BYTES_MAX = 64 * 1024
BLOCK_BYTES = 1024 * 1024
_STATUS = re.compile(b'HTTP/1\\.([01]) (\\d{3})')
_FRAMING = re.compile(b'\\r\\n(content-length|transfer-encoding|connection):[ \\t]*([^\\r]*)')
_CONTROL = re.compile('[\\x00-\\x1f\\x7f]')

class Upload(NamedTuple):
    """A body in a file, which each attempt reads from its beginning."""
    file: BinaryIO
    size: int

class Request(NamedTuple):
    method: str
    path: str
    headers: str
    body: bytes | Upload | None
    into: BinaryIO | None = None

class FileError(Exception):
    """A local file has failed, so another server cannot help. The cause is the `OSError`."""

def header_lines(headers: Mapping[str, str]) -> str:
    ...

class Connection:
    """A connection with one request at a time. A failure raises `OSError`, and leaves it unusable."""

    def __init__(self, io: Io, sock: socket.socket) -> None:
        self._io, self._socket = (io, sock)
        self._tls: ssl.SSLObject | None = None
        self._incoming, self._outgoing = (ssl.MemoryBIO(), ssl.MemoryBIO())
        self._buffer = b''
        self._timeout = 0.0
        self.stays_open = True

    @classmethod
    async def open(cls, io: Io, host: str, port: int, tls: ssl.SSLContext | None, timeout: float) -> 'Connection':
        ...

    def close(self) -> None:
        ...

    def is_open(self) -> bool:
        ...

    async def exchange(self, request: Request, own_headers: str, timeout: float) -> tuple[int, bytes]:
        ...

    async def _send_request(self, request: Request, own_headers: str) -> None:
        ...

    async def _read_head(self) -> tuple[int, dict[bytes, bytes]]:
        ...

    async def _read_until(self, end: bytes) -> bytes:
        ...

    async def _parts(self, length: int | None) -> AsyncIterator[bytes]:
        ...

    async def _chunks(self) -> AsyncIterator[bytes]:
        ...

    async def _save(self, parts: AsyncIterator[bytes], file: BinaryIO) -> None:
        ...

    async def _on_file(self, step: Callable[[], T]) -> T:
        ...

    async def _send(self, data: bytes) -> None:
        ...

    async def _receive(self) -> bytes:
        ...

    async def _with_tls(self, step: Callable[[], T]) -> T:
        ...

    async def _flush_tls(self) -> None:
        ...

def _number(text: bytes, base: int) -> int:
    ...

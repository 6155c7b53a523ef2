"""The part of HTTP/1.1 that a client of Quorate needs, because the standard library has no client for asyncio."""

import re
import socket
import ssl
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import BinaryIO, NamedTuple, TypeVar

from ._io import Io

T = TypeVar("T")

HEAD_BYTES_MAX = 64 * 1024
# The part of a file that is read or written at once.
BLOCK_BYTES = 1024 * 1024

_STATUS = re.compile(rb"HTTP/1\.([01]) (\d{3})")
_FRAMING = re.compile(rb"\r\n(content-length|transfer-encoding|connection):[ \t]*([^\r]*)")
_CONTROL = re.compile(r"[\x00-\x1f\x7f]")


class Upload(NamedTuple):
    """A body in a file, which each attempt reads from its beginning."""

    file: BinaryIO
    size: int


class Request(NamedTuple):
    method: str
    path: str
    # The result of `header_lines`.
    headers: str
    body: bytes | Upload | None
    # The file that receives the body of a successful response, from its beginning.
    into: BinaryIO | None = None


class FileError(Exception):
    """A local file has failed, so another server cannot help. The cause is the `OSError`."""


def header_lines(headers: Mapping[str, str]) -> str:
    for name, value in headers.items():
        if _CONTROL.search(name + value):
            raise ValueError(f"the header {name!r} contains a control character")
    return "".join(f"{name}: {value}\r\n" for name, value in headers.items())


class Connection:
    """A connection with one request at a time. A failure raises `OSError`, and leaves it unusable."""

    def __init__(self, io: Io, sock: socket.socket) -> None:
        self._io, self._socket = io, sock
        self._tls: ssl.SSLObject | None = None
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._buffer = b""
        self._timeout = 0.0
        self.stays_open = True

    @classmethod
    async def open(cls, io: Io, host: str, port: int, tls: ssl.SSLContext | None, timeout: float) -> "Connection":
        self = cls(io, await io.connect(host, port, timeout))
        try:
            self._timeout = timeout
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if tls:
                self._tls = tls.wrap_bio(self._incoming, self._outgoing, server_hostname=host)
                await self._with_tls(self._tls.do_handshake)
        except BaseException:
            self.close()
            raise
        return self

    def close(self) -> None:
        self._socket.close()

    def is_open(self) -> bool:
        """An idle connection is readable only if the server has closed it."""
        try:
            self._socket.setblocking(False)
            self._socket.recv(1, socket.MSG_PEEK)
        except OSError as error:
            return isinstance(error, BlockingIOError)
        return False

    async def exchange(self, request: Request, own_headers: str, timeout: float) -> tuple[int, bytes]:
        """Returns the status and the body of the response. `timeout` limits each wait for the server."""
        self._timeout = timeout
        try:
            await self._send_request(request, own_headers)
        except (BrokenPipeError, ConnectionResetError):
            # A server that rejects a request early can close the connection before it has read the body.
            self.stays_open = False
        status, framing = await self._read_head()
        length = _number(framing[b"content-length"], 10) if b"content-length" in framing else None
        if status in (204, 304):
            return status, b""
        is_chunked = b"chunked" in framing.get(b"transfer-encoding", b"")
        if request.into and status == 200:
            await self._save(self._chunks() if is_chunked else self._parts(length), request.into)
            return status, b"{}"
        if length == len(self._buffer) and not is_chunked:
            body, self._buffer = self._buffer, b""
            return status, body
        return status, b"".join([part async for part in (self._chunks() if is_chunked else self._parts(length))])

    async def _send_request(self, request: Request, own_headers: str) -> None:
        head, body = f"{request.method} {request.path} HTTP/1.1\r\n{own_headers}{request.headers}", request.body
        if body is None:
            return await self._send(f"{head}\r\n".encode())
        if isinstance(body, bytes):
            return await self._send(f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body)
        await self._send(f"{head}Content-Length: {body.size}\r\n\r\n".encode())
        await self._on_file(partial(body.file.seek, 0))
        left = body.size
        while left:
            block = await self._on_file(partial(body.file.read, min(left, BLOCK_BYTES)))
            if not block:
                raise FileError from OSError("the file has become shorter during its upload")
            await self._send(block)
            left -= len(block)

    async def _read_head(self) -> tuple[int, dict[bytes, bytes]]:
        """Returns the status, and the headers that delimit the body."""
        while True:
            head = await self._read_until(b"\r\n\r\n")
            if not (line := _STATUS.match(head)):
                raise OSError(f"the response is not HTTP: {head[:50]!r}")
            if (status := int(line[2])) >= 200:
                break
        framing = dict(_FRAMING.findall(head.lower()))
        if line[1] == b"0" or b"close" in framing.get(b"connection", b""):
            self.stays_open = False
        return status, framing

    async def _read_until(self, end: bytes) -> bytes:
        while (index := self._buffer.find(end)) < 0:
            if len(self._buffer) > HEAD_BYTES_MAX:
                raise OSError(f"the response is not HTTP: {self._buffer[:50]!r}")
            if not (data := await self._receive()):
                raise ConnectionResetError("the server has closed the connection")
            self._buffer += data
        text, self._buffer = self._buffer[:index], self._buffer[index + len(end) :]
        return text

    async def _parts(self, length: int | None) -> AsyncIterator[bytes]:
        """Yields this number of bytes, or all until the connection is closed."""
        while length != 0:
            if not (data := self._buffer or await self._receive()):
                self.stays_open = False
                if length is None:
                    return
                raise ConnectionResetError("the server has closed the connection during its response")
            part = data[:length]
            self._buffer, length = data[len(part) :], length and length - len(part)
            yield part

    async def _chunks(self) -> AsyncIterator[bytes]:
        while size := _number((await self._read_until(b"\r\n")).partition(b";")[0], 16):
            async for part in self._parts(size):
                yield part
            await self._read_until(b"\r\n")
        while await self._read_until(b"\r\n"):
            pass

    async def _save(self, parts: AsyncIterator[bytes], file: BinaryIO) -> None:
        await self._on_file(lambda: (file.seek(0), file.truncate()))
        block = bytearray()
        async for part in parts:
            block += part
            if len(block) >= BLOCK_BYTES:
                await self._on_file(partial(file.write, block))
                block = bytearray()
        await self._on_file(partial(file.write, block))

    async def _on_file(self, step: Callable[[], T]) -> T:
        try:
            return await self._io.offload(step)
        except OSError as error:
            raise FileError from error

    async def _send(self, data: bytes) -> None:
        if self._tls:
            await self._with_tls(partial(self._tls.write, data))
        else:
            await self._io.send(self._socket, data, self._timeout)

    async def _receive(self) -> bytes:
        """Returns no bytes if the server has closed the connection."""
        if not self._tls:
            return await self._io.receive(self._socket, self._timeout)
        with suppress(ssl.SSLZeroReturnError, ssl.SSLEOFError):
            return await self._with_tls(partial(self._tls.read, HEAD_BYTES_MAX))
        return b""

    async def _with_tls(self, step: Callable[[], T]) -> T:
        """Repeats a step of TLS until it has all that it needs from the server."""
        while True:
            try:
                result = step()
                break
            except ssl.SSLWantReadError:
                await self._flush_tls()
            if data := await self._io.receive(self._socket, self._timeout):
                self._incoming.write(data)
            else:
                self._incoming.write_eof()
        await self._flush_tls()
        return result

    async def _flush_tls(self) -> None:
        if self._outgoing.pending:
            await self._io.send(self._socket, self._outgoing.read(), self._timeout)


def _number(text: bytes, base: int) -> int:
    with suppress(ValueError):
        if (number := int(text, base)) >= 0:
            return number
    raise OSError(f"the response has the invalid length {text[:50]!r}")

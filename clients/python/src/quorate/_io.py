"""The two ways to wait: by blocking the thread, and on an event loop.

Each rule of the package is written once, as a coroutine over an `Io`. With `BLOCKING`, such a coroutine never suspends,
so `run` completes it without an event loop.
"""

import asyncio
import os
import socket
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import suppress
from typing import Any, TypeVar

T = TypeVar("T")

RECEIVE_BYTES = 64 * 1024


def run(operation: Awaitable[T]) -> T:
    """Completes an operation that waits only through `BLOCKING`."""
    try:
        operation.__await__().send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise RuntimeError("a blocking call has awaited something; use the asyncio classes and an async handler")


def iterate(items: AsyncIterator[T]) -> Iterator[T]:
    """Does for an iterator what `run` does for an operation."""
    with suppress(StopAsyncIteration):
        while True:
            yield run(anext(items))


class Io:
    """Waits by blocking the thread. `timeout` is in seconds, and raises `TimeoutError`."""

    def owner(self) -> object:
        """Returns a value that is equal for all callers that can share a socket."""
        return os.getpid()

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251 (blocking is the purpose)

    async def offload(self, step: Callable[[], T]) -> T:
        """Calls a function that blocks briefly, for example to read a file."""
        return step()

    async def join(self, task: Callable[[], object], timeout: float | None) -> None:
        """Runs a function in a thread of its own, and waits for at most `timeout`. The function then continues."""
        thread = threading.Thread(target=task, name="quorate", daemon=True)
        thread.start()
        thread.join(timeout)

    async def connect(self, host: str, port: int, timeout: float) -> socket.socket:
        return socket.create_connection((host, port), timeout)

    async def send(self, sock: socket.socket, data: bytes, timeout: float) -> None:
        if sock.gettimeout() != timeout:
            sock.settimeout(timeout)
        sock.sendall(data)

    async def receive(self, sock: socket.socket, timeout: float) -> bytes:
        if sock.gettimeout() != timeout:
            sock.settimeout(timeout)
        return sock.recv(RECEIVE_BYTES)


class LoopIo(Io):
    """Waits on the running event loop. Plain sockets need no loop to be closed, so a client needs no `close`."""

    def owner(self) -> object:
        return os.getpid(), id(asyncio.get_running_loop())

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def offload(self, step: Callable[[], T]) -> T:
        return await in_thread(step)

    async def join(self, task: Callable[[], object], timeout: float | None) -> None:
        await asyncio.wait([in_thread(task)], timeout=timeout)

    async def connect(self, host: str, port: int, timeout: float) -> socket.socket:
        def close_if_abandoned(connecting: "asyncio.Future[socket.socket]") -> None:
            if not connecting.cancelled() and not connecting.exception():
                connecting.result().close()

        # Names cannot be resolved without a thread.
        connecting = in_thread(lambda: socket.create_connection((host, port), timeout))
        try:
            sock = await asyncio.shield(connecting)
        except asyncio.CancelledError:
            connecting.add_done_callback(close_if_abandoned)
            raise
        sock.setblocking(False)
        return sock

    async def send(self, sock: socket.socket, data: bytes, timeout: float) -> None:
        await _within(timeout, sock, asyncio.get_running_loop().sock_sendall(sock, data))

    async def receive(self, sock: socket.socket, timeout: float) -> bytes:
        return await _within(timeout, sock, asyncio.get_running_loop().sock_recv(sock, RECEIVE_BYTES))


async def _within(timeout: float, sock: socket.socket, operation: Awaitable[T]) -> T:
    """Ends an operation by shutting its socket down, because `wait_for` can lose a cancellation before Python 3.12."""
    has_expired = False

    def expire() -> None:
        nonlocal has_expired
        has_expired = True
        with suppress(OSError):
            sock.shutdown(socket.SHUT_RDWR)

    timer = asyncio.get_running_loop().call_later(timeout, expire)
    try:
        result = await operation
        if result or not has_expired:
            return result
    except OSError:
        if not has_expired:
            raise
    finally:
        timer.cancel()
    raise TimeoutError("timed out")


def in_thread(function: Callable[[], T]) -> "asyncio.Future[T]":
    """Calls a function in a new thread. The application may have filled the default pool, which also delays an exit."""
    loop = asyncio.get_running_loop()
    future: asyncio.Future[T] = loop.create_future()

    def finish(setter: Callable[[Any], None], value: object) -> None:
        if not future.done():
            setter(value)

    def call() -> None:
        try:
            notify(loop, finish, future.set_result, function())
        except BaseException as error:
            notify(loop, finish, future.set_exception, error)

    threading.Thread(target=call, name="quorate", daemon=True).start()
    return future


def notify(loop: asyncio.AbstractEventLoop, callback: Callable[..., object], *arguments: object) -> None:
    """Schedules a call from any thread, unless the loop is closed."""
    with suppress(RuntimeError):
        loop.call_soon_threadsafe(callback, *arguments)


BLOCKING = Io()
ON_LOOP = LoopIo()

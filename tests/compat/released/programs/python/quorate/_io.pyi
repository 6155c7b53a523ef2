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
T = TypeVar('T')
RECEIVE_BYTES = 64 * 1024

def run(operation: Awaitable[T]) -> T:
    ...

def iterate(items: AsyncIterator[T]) -> Iterator[T]:
    ...

class Io:
    """Waits by blocking the thread. `timeout` is in seconds, and raises `TimeoutError`."""

    def owner(self) -> object:
        ...

    async def sleep(self, seconds: float) -> None:
        ...

    async def offload(self, step: Callable[[], T]) -> T:
        ...

    async def join(self, task: Callable[[], object], timeout: float | None) -> None:
        ...

    async def connect(self, host: str, port: int, timeout: float) -> socket.socket:
        ...

    async def send(self, sock: socket.socket, data: bytes, timeout: float) -> None:
        ...

    async def receive(self, sock: socket.socket, timeout: float) -> bytes:
        ...

class LoopIo(Io):
    """Waits on the running event loop. Plain sockets need no loop to be closed, so a client needs no `close`."""

    def owner(self) -> object:
        ...

    async def sleep(self, seconds: float) -> None:
        ...

    async def offload(self, step: Callable[[], T]) -> T:
        ...

    async def join(self, task: Callable[[], object], timeout: float | None) -> None:
        ...

    async def connect(self, host: str, port: int, timeout: float) -> socket.socket:
        ...

    async def send(self, sock: socket.socket, data: bytes, timeout: float) -> None:
        ...

    async def receive(self, sock: socket.socket, timeout: float) -> bytes:
        ...

async def _within(timeout: float, sock: socket.socket, operation: Awaitable[T]) -> T:
    ...

def in_thread(function: Callable[[], T]) -> 'asyncio.Future[T]':
    ...

def notify(loop: asyncio.AbstractEventLoop, callback: Callable[..., object], *arguments: object) -> None:
    ...
BLOCKING = Io()
ON_LOOP = LoopIo()

"""The responses that proxies send, and those of servers that do not speak HTTP."""

import asyncio
import socket
import threading
import time
import unittest
from contextlib import suppress

from support import TIMEOUT

import quorate

BODY = b'{"jobs":[{"id":"j1"}]}'
SIZED = b"HTTP/1.1 201 Created\r\ncontent-LENGTH: %d\r\n\r\n%s" % (len(BODY), BODY)
CHUNKS = b"5;a=b\r\n%s\r\n%x\r\n%s\r\n0\r\nTrailer: 1\r\n\r\n" % (BODY[:5], len(BODY) - 5, BODY[5:])


class HttpTest(unittest.TestCase):
    def enqueue(self, response: bytes, closes: bool = False, step: int = 1 << 20) -> tuple[list[str], int]:
        """Enqueues twice with each class. Returns the IDs, and the number of connections."""
        listener, connections = socket.create_server(("127.0.0.1", 0)), []

        def answer(connection: socket.socket) -> None:
            with connection, suppress(OSError):
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                while connection.recv(4096):
                    for start in range(0, len(response), step):
                        connection.sendall(response[start : start + step])
                        time.sleep(0.001)
                    if closes:
                        return

        def accept() -> None:
            with suppress(OSError):
                while True:
                    connections.append(listener.accept()[0])
                    threading.Thread(target=answer, args=connections[-1:], daemon=True).start()

        async def twice() -> list[str]:
            return [await on_loop.enqueue(1), await on_loop.enqueue(2)]

        with listener:
            threading.Thread(target=accept, daemon=True).start()
            address, timeout = f"127.0.0.1:{listener.getsockname()[1]}", TIMEOUT if BODY[-6:] in response else 0.3
            blocking = quorate.Queue("q", address, timeout=timeout)
            on_loop = quorate.AsyncQueue("q", address, timeout=timeout)
            return [blocking.enqueue(1), blocking.enqueue(2), *asyncio.run(twice())], len(connections)

    def test_each_way_to_delimit_a_body_works_in_pieces_of_any_size(self) -> None:
        for response, closes in [
            (SIZED, False),
            (b"HTTP/1.1 100 Continue\r\n\r\n" + SIZED, False),
            (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n" + CHUNKS, False),
            (SIZED.replace(b"Created", b"Created\r\nConnection: Close"), True),
            (b"HTTP/1.0 200 OK\r\n\r\n" + BODY, True),
        ]:
            for step in 1, 7, 1000:
                with self.subTest(response=response, step=step):
                    self.assertEqual(self.enqueue(response, closes, step), (["j1"] * 4, 4 if closes else 2))

    def test_a_broken_response_is_an_unknown_outcome(self) -> None:
        for response, error in [
            (SIZED[:-1], "during its response"),
            (b"SSH-2.0\r\n\r\n", "not HTTP"),
            (b"x" * 100_000, "not HTTP"),
            (b"HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n", "invalid length"),
            (b"HTTP/1.1 502 Bad Gateway\r\nContent-Length: 2\r\n\r\nno", "status 502"),
        ]:
            self.assertRaisesRegex(quorate.OutcomeUnknown, error, self.enqueue, response, True)

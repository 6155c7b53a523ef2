"""Proxies in front of the peer ports, which delay or cut the traffic between two sites."""

import asyncio
import threading
import time
from contextlib import ExitStack, closing, suppress

from support import free_address

# The delay between the sites in seconds, in each direction.
DELAY = 0.05
# The limits on the data in flight on one connection.
CHUNK_BYTES, CHUNKS = 1 << 16, 1024
# The last field of a `HelloRequest` that opens a connection for Raft.
PURPOSE_RAFT = b"\x18\x01"


def site_of(node: int) -> str:
    """Returns the site of a node ID in the manual. The ID of a node that joins again is 100 higher."""
    return "west" if node % 100 > 10 else "east"


def sender_of(hello: bytes) -> int:
    """Returns `from.node_id` of an encoded `HelloRequest`. Both are first fields, and their varints have one byte."""
    assert hello[0] == 0x0A and hello[2] == 0x08 and hello[3] < 0x80, hello
    return hello[3]


class Network:
    """While `is_cut` is set, nothing passes between the sites, not even the data in flight."""

    def __init__(self, stack: ExitStack) -> None:
        self.stack, self.is_cut, self.loop = stack, False, asyncio.new_event_loop()
        # Whether the sites only exchange their states, and no entries.
        self.blocks_log = False
        # The loop has only weak references to its tasks.
        self.tasks: set[object] = set()
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def expose(self, site: str, target: str) -> str:
        """Returns the address at which all nodes reach a peer port of this site."""

        async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            self.tasks.add(asyncio.current_task())
            with closing(writer), suppress(OSError, EOFError):
                length = await reader.readexactly(4)
                hello = await reader.readexactly(int.from_bytes(length))
                delay = 0 if site_of(sender_of(hello)) == site else DELAY
                if delay and self.blocks_log and hello.endswith(PURPOSE_RAFT):
                    raise ConnectionRefusedError
                # This is the handshake of TCP.
                await asyncio.sleep(2 * delay)
                responses, requests = await asyncio.open_connection(*target.split(":"))
                await asyncio.gather(
                    self.carry(length + hello, reader, requests, delay), self.carry(b"", responses, writer, delay)
                )
            self.tasks.remove(asyncio.current_task())

        address = free_address(self.stack)
        asyncio.run_coroutine_threadsafe(asyncio.start_server(accept, *address.split(":")), self.loop).result()
        return address

    async def carry(
        self, first: bytes, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, delay: float
    ) -> None:
        in_flight: asyncio.Queue[tuple[float, bytes] | None] = asyncio.Queue(CHUNKS)
        in_flight.put_nowait((time.monotonic() + delay, first))

        async def receive() -> None:
            with suppress(OSError):
                while data := await reader.read(CHUNK_BYTES):
                    await in_flight.put((time.monotonic() + delay, data))
            await in_flight.put(None)

        receiving = asyncio.create_task(receive())
        with closing(writer), suppress(OSError):
            while chunk := await in_flight.get():
                await asyncio.sleep(chunk[0] - time.monotonic())
                if delay and self.is_cut:
                    break
                writer.write(chunk[1])
                await writer.drain()
        receiving.cancel()

"""Shows what other processes do with the files of a directory."""

import ctypes
import os
import select
import struct
from contextlib import ExitStack
from pathlib import Path

OPEN, CREATE, IS_DIRECTORY = 0x20, 0x100, 0x4000_0000
EVENT = struct.Struct("iIII")


class Watch:
    """Records the events of the mask in a directory and its present subdirectories, until the stack is closed."""

    def __init__(self, stack: ExitStack, root: Path, mask: int) -> None:
        libc = ctypes.CDLL(None, use_errno=True)
        self.fd = libc.inotify_init1(os.O_CLOEXEC)
        assert self.fd >= 0, os.strerror(ctypes.get_errno())
        stack.callback(os.close, self.fd)
        for directory, _, _ in os.walk(root):
            assert libc.inotify_add_watch(self.fd, os.fsencode(directory), mask) >= 0, os.strerror(ctypes.get_errno())

    def files(self) -> set[str]:
        """Returns the names of the files that have had an event since the last call."""
        names = set()
        while select.select([self.fd], [], [], 0)[0]:
            data = os.read(self.fd, 1 << 16)
            while data:
                _, mask, _, length = EVENT.unpack_from(data)
                if not mask & IS_DIRECTORY:
                    names.add(data[EVENT.size :][:length].rstrip(b"\0").decode())
                data = data[EVENT.size + length :]
        return names

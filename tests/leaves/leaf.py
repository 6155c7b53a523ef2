"""What the comparison needs to know about a kind of server."""

import json
from abc import ABC, abstractmethod
from collections.abc import Container, Iterator, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any
from urllib.parse import urlencode

from items import Item
from support import free_address, send, spawn, until


@dataclass
class Request:
    path: str
    parameters: dict[str, Any]
    method: str = "GET"


class Leaf(ABC):
    """A running server with some items."""

    example: Path
    # The pointers to the members that may differ. `*` matches any token.
    ignored: Sequence[str]
    # The parameters that the root adds, each with the member that differs if the request lacks the parameter.
    unasked: Sequence[tuple[str, str]]
    # The pointers to the members that the root must not return.
    dropped: Sequence[str] = ()
    # The member with the elements of a page.
    elements: str
    # Requests that the server rejects with a 4xx status.
    mistakes: Sequence[Request]
    # Requests that the root cannot answer correctly.
    refused: Sequence[Request]
    # The mergers that a newcomer would guess, each with a request for which it is right.
    guesses: Sequence[tuple[object, Request]] = ()

    def __init__(self, stack: ExitStack, directory: Path, items: list[Item]) -> None:
        directory.mkdir()
        self.stack, self.directory, self.address = stack, directory, free_address(stack)
        self.url = f"http://{self.address}"
        self.start(items)

    def launch(self, command: Sequence[object], health: str) -> None:
        log = self.directory / "log"
        self.process = spawn(self.stack, command, log)

        def is_ready() -> bool:
            assert self.process.poll() is None, f"the server has exited:\n{log.read_text()[-2000:]}"
            with suppress(OSError):
                return send(self.address, f"GET {health}")[0] == 200
            return False

        until(f"the server of {self.directory} is ready", is_ready)

    @classmethod
    def ignored_with(cls, parameters: Container[str]) -> list[str]:
        return [*cls.ignored, *(pointer for name, pointer in cls.unasked if name not in parameters)]

    @abstractmethod
    def start(self, items: list[Item]) -> None:
        """Starts the server with the settings of the example, and returns when it has the items."""

    @staticmethod
    @abstractmethod
    def generate(random: Random) -> Request:
        """Returns a valid request."""

    @staticmethod
    @abstractmethod
    def walks() -> Iterator[list[Request]]:
        """Yields lists of pages, each of which covers all items."""

    @staticmethod
    def call(address: str, request: Request) -> tuple[int, Any]:
        """Returns the status and the document of the response."""
        status, body = send(address, f"GET {request.path}?{urlencode(request.parameters, doseq=True)}")
        return status, json.loads(body)


def some(random: Random, share: float, **choices: Sequence[object]) -> dict[str, Any]:
    """Returns about this share of the parameters, each with one of its values."""
    return {name: random.choice(values) for name, values in choices.items() if random.random() < share}

"""Checks one limit: a request at it is accepted, and those beyond it get an error."""

import itertools
import json
import struct
from collections.abc import Callable, Mapping

from node import MIB, Node
from support import run

INVALID, LARGE, QUOTA = "invalid_argument", "too_large", "over_quota"
OUT_OF_RANGE = "grpc-status: 11"
# Far more than a busy host needs, and far less than quadratic work on a large body takes.
REFUSAL_SECONDS_MAX = 3

# A method with a path, a body, and headers.
Request = tuple[str, object] | tuple[str, object, Mapping[str, str]]
Make = Callable[[int], Request]


class Checks:
    """The checks of one node."""

    def __init__(self, node: Node) -> None:
        self.node, self.count, self.slowest = node, 0, (0.0, "")
        self.failures: list[str] = []

    def refusal(self, subject: str, request: Request) -> str:
        """Sends a request. Returns the code of its error, or its status."""
        line, body, *headers = request
        status, text = self.node.send(line, body, *headers)
        if status >= 400:
            self.slowest = max(self.slowest, (self.node.waited, subject))
            if self.node.waited > REFUSAL_SECONDS_MAX:
                self.failures.append(f"{subject}: refused after {self.node.waited:.1f} s")
        self.detail = text[:300].decode(errors="replace")
        return "accepted" if status < 400 else json.loads(text)["code"] if text else str(status)

    def expect(self, subject: str, request: Request, *codes: str) -> None:
        if (code := self.refusal(subject, request)) not in codes:
            self.failures.append(f"{subject}: {code} instead of {' or '.join(codes)}: {self.detail}")

    def number(self, subject: str, limit: int, make: Make) -> None:
        """Checks the limit of a number."""
        self.count += 1
        self.expect(f"{subject} at {limit}", make(limit), "accepted")
        for size in (limit + 1, 2**40, 2**64 - 1, 2**64):
            self.expect(f"{subject} at {size}", make(size), INVALID)

    def size(self, subject: str, limit: int, code: str, make: Make, at_limit: str = "accepted") -> None:
        """Checks the limit of a length."""
        self.count += 1
        self.expect(f"{subject} at {limit}", make(limit), at_limit)
        self.expect(f"{subject} at {limit + 1}", make(limit + 1), code)
        size = limit
        while len(json.dumps(request := make(size := size * 3), default=bytes.hex)) < 16 * MIB:
            self.expect(f"{subject} at {size}", request, code, INVALID, LARGE, "414", "431")

    def message(self, method: str, limit: int) -> None:
        """Checks the limit of a gRPC message, which must be refused because of its header alone."""
        self.count += 1
        header = self.node.dir / "header"
        curl = ["curl", "--silent", "--include", "--http2-prior-knowledge", "--max-time", REFUSAL_SECONDS_MAX]
        curl += ["--noproxy", "*", "--header", "Content-Type: application/grpc", "--data-binary", f"@{header}"]
        for size in (limit, limit + 1, 2**32 - 1):
            header.write_bytes(struct.pack(">BI", 0, size))
            response = run(*curl, f"{self.node.url}/{method}")
            if (OUT_OF_RANGE in response) != (size > limit):
                self.failures.append(f"{method} at {size}: {response}")

    def fill(self, subject: str, limit: int, make: Make) -> None:
        """Checks the limit of a collection, to which each request adds one."""
        self.count += 1
        added = next(it for it in itertools.count() if it > limit or self.refusal(subject, make(it)) != "accepted")
        self.expect(f"{subject} at {added}", make(added), QUOTA)
        if added != limit:
            self.failures.append(f"{subject}: {added} instead of {limit}: {self.detail}")

    def fill_memory(self, subject: str, request: Request) -> None:
        """Checks that the quota of stored data is reached before the cap on the memory."""
        self.count += 1
        while self.refusal(subject, request) == "accepted":
            pass
        self.expect(subject, request, QUOTA)

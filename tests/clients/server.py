"""A `quorate dev` on loopback, and requests to its three APIs."""

import json
import os
import re
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

# Ends the wait for a server that hangs.
WAIT_SECONDS_MAX = 120
NAMES = {"Quorate work queue": "queue", "Quorate leader election": "election", "Quorate scatter/gather": "scatter"}
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


@dataclass(frozen=True)
class Api:
    """One of the three APIs."""

    url: str

    def send(self, method: str, path: str, body: bytes | None, content_type: str) -> tuple[int, Any]:
        """Returns the status and the JSON of the response."""
        request = urllib.request.Request(self.url + path, body, {"Content-Type": content_type}, method=method)
        try:
            with OPENER.open(request, timeout=WAIT_SECONDS_MAX) as response:
                return response.status, json.load(response)
        except urllib.error.HTTPError as error:
            with error:
                return error.code, json.load(error)

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Returns the JSON of a response that must be successful."""
        text = None if method == "GET" else json.dumps(body).encode()
        status, response = self.send(method, path, text, "application/json")
        assert status < 300, f"{method} {path} {body}: {response}"
        return response

    def document(self) -> Any:
        """Returns the OpenAPI document."""
        return self.call("GET", "/openapi.json")


@contextmanager
def serve(quorate: str) -> Iterator[dict[str, Api]]:
    """Runs the server, and yields its APIs as `queue`, `election` and `scatter`."""
    with tempfile.TemporaryDirectory() as directory, open(log := Path(directory, "log"), "w") as output:
        command = [quorate, "dev", "--listen=127.0.0.1:0", "--ops-listen=127.0.0.1:0"]
        server = subprocess.Popen(command, env={"PATH": os.defpath}, stdout=output, stderr=output)
        try:
            deadline = time.monotonic() + WAIT_SECONDS_MAX
            while len(urls := re.findall(r"^  API +(http://127\.0\.0\.1:\d+) ", log.read_text(), re.MULTILINE)) < 3:
                assert server.poll() is None and time.monotonic() < deadline, log.read_text()
                time.sleep(0.05)
            yield {NAMES[api.document()["info"]["title"]]: api for api in map(Api, urls)}
        finally:
            server.kill()
            server.wait()

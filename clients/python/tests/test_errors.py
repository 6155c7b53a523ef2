"""Tests that exceptions have the reason and the hints of an error document, and name a server that is too old."""

import json
import threading
import unittest
from http.server import BaseHTTPRequestHandler, HTTPServer

import quorate
from quorate._client import _error_of

PROBLEM = {"outcome": "rejected", "code": "not_found", "detail": "there is no GET /v1/queues/q"}


class ErrorTest(unittest.TestCase):
    def test_an_exception_has_the_reason_and_the_hints(self) -> None:
        hint = {"text": "run `quorate why`", "command": ["why"], "on_cluster": True, "added_later": 1}
        error = _error_of({**PROBLEM, "reason": "no_such_route", "hints": [hint]})
        self.assertIsInstance(error, quorate.NotFound)
        self.assertEqual(error.reason, "no_such_route")
        self.assertEqual(error.hints, (quorate.Hint("run `quorate why`", ("why",), on_cluster=True),))

    def test_a_server_that_is_too_old_must_be_upgraded(self) -> None:
        class Handler(BaseHTTPRequestHandler):
            def respond(self) -> None:
                self.rfile.read(int(self.headers["Content-Length"] or 0))
                paths.append(self.path)
                is_info = self.path == "/v1/info"
                self.send_response_only(200 if is_info else 404)
                self.end_headers()
                self.wfile.write(json.dumps({"version": version} if is_info else PROBLEM).encode())

            do_GET = do_POST = respond

        server = HTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        address = f"127.0.0.1:{server.server_port}"
        queue = quorate.Queue("q", address)

        version, paths = "0.1.2", list[str]()
        advice = "runs Quorate 0.1.2.*; upgrade the server"
        self.assertRaisesRegex(quorate.Rejected, advice, quorate.FanOut("f", address).query, shard="west")
        self.assertEqual(paths, ["/v1/info"])
        self.assertRaisesRegex(quorate.Rejected, advice, lambda: list(queue.jobs()))

        version, paths = "0.10.0", []
        for _ in range(2):
            self.assertRaises(quorate.NotFound, queue.info)
        self.assertEqual(paths.count("/v1/info"), 1)

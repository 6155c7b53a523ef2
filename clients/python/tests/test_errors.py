"""Tests that exceptions have the reason and the hints of an error document."""

import unittest

import quorate
from quorate._client import _error_of
from quorate._errors import reason_of

PROBLEM = {"outcome": "rejected", "code": "not_found", "detail": "there is no GET /v1/queues/q"}


class ErrorTest(unittest.TestCase):
    def test_an_exception_has_the_reason_and_the_hints(self) -> None:
        hint = {"text": "run `quorate why`", "command": ["why"], "on_cluster": True, "added_later": 1}
        error = _error_of({**PROBLEM, "reason": "no_such_route", "hints": [hint]})
        self.assertIsInstance(error, quorate.NotFound)
        self.assertEqual(error.reason, "no_such_route")
        self.assertEqual(error.hints, (quorate.Hint("run `quorate why`", ("why",), on_cluster=True),))

    def test_the_reason_of_an_old_server_is_read_from_its_text(self) -> None:
        error = _error_of(PROBLEM)
        self.assertEqual((error.reason, error.hints), (None, ()))
        self.assertEqual(reason_of(error, "/v1/queues/q"), "no_such_route")
        self.assertIsNone(reason_of(error, "/v1/jobs/j"))

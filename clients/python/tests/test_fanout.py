"""Queries to a real root, whose shards are HTTP servers in this process."""

import asyncio
import re
import threading
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from support import QUORATE, TIMEOUT, Test, api, free_addresses, is_ready, until
from test_docs import blocks

import quorate
from quorate import Answer, FanOut


@dataclass
class Total:
    value: int


class FanOutTest(Test):
    def setUp(self) -> None:
        super().setUp()
        self.root, ops, self.closed = free_addresses(3)
        self.start(QUORATE, "serve", "scatter-gather", "--listen", self.root, "--ops-listen", ops)
        self.calls: list[tuple[str, Any, bytes]] = []
        self.leaves = self.start_leaves()
        until(lambda: is_ready(ops))

    def start_leaves(self) -> str:
        """The path of a request selects the behavior: `fail`, `hang`, `text`, `plain`, or a number for the response."""
        calls, ended = self.calls, threading.Event()

        class Leaf(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                name = self.path.partition("?")[0].strip("/")
                body = self.rfile.read(int(self.headers["Content-Length"] or 0))
                calls.append((self.path.strip("/"), self.headers, body))
                if name == "hang":
                    ended.wait()
                with suppress(OSError):
                    self.send_response_only(500 if name == "fail" else 200)
                    self.send_header("Content-Type", "application/json" if name.isdigit() else "text/plain")
                    self.end_headers()
                    text = b'{"value":41}\n' if name == "plain" else b"\xff text"
                    self.wfile.write(f'{{"value":{name}}}'.encode() if name.isdigit() else text)

        server = ThreadingHTTPServer(("127.0.0.1", 0), Leaf)
        threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        for cleanup in (server.server_close, server.shutdown, ended.set):
            self.addCleanup(cleanup)
        return f"127.0.0.1:{server.server_port}"

    def define(self, west: str = "41", name: str = "add", **fields: object) -> FanOut:
        """Defines the shards `east`, which responds with 1, and `west`."""
        replica = f"http://{self.closed}" if west == "down" else f"http://{self.leaves}/{west}"
        shards = [
            {"id": "east", "replicas": [f"http://{self.leaves}/1"], "range": ["", "m,é"]},
            {"id": "west", "replicas": [replica], "range": ["m,é", ""]},
        ]
        usual = {"merge": {"sum": {"pointer": "/value"}}, "timeout_ms": 60_000}
        api(self.root, "PUT", f"/v1/fanouts/{name}", {"shards": shards} | usual | fields)
        return FanOut(name, self.root)

    def test_the_leaves_receive_the_body_and_the_headers(self) -> None:
        add = self.define()
        self.assertEqual(add.query(Total(7), headers={"X-Tenant": "a"}), Answer({"value": 42}, True, []))
        _, headers, body = self.calls[-1]
        self.assertEqual(
            (headers["X-Tenant"], headers["Content-Type"], body), ("a", "application/json", b'{"value":7}')
        )
        add.query(b"a,b", headers={"content-type": "text/csv"})
        self.assertEqual((self.calls[-1][1].get_all("Content-Type"), self.calls[-1][2]), (["text/csv"], b"a,b"))
        add.query()
        self.assertEqual((self.calls[-1][1]["Content-Type"], self.calls[-1][2]), (None, b""))

    def test_results_have_types(self) -> None:
        self.assertEqual(self.define().query(result_type=Total).result, Total(42))
        with self.assertRaisesRegex(ValueError, "the result of fan-out add has the wrong type"):
            self.define().query(result_type=list[int])
        self.assertEqual(self.define("text", merge="first").query(key="z").result, b"\xff text")

    def test_json_that_is_labelled_as_text_is_json(self) -> None:
        first = self.define("plain", merge="first")
        self.assertEqual(first.query(key="z").result, {"value": 41})
        self.assertEqual(first.query(key="z", result_type=Total).result, Total(41))
        self.assertEqual(first.query(key="z", result_type=bytes).result, b'{"value":41}\n')

    def test_keys_and_ranges_select_shards(self) -> None:
        add = self.define()
        selections: list[tuple[dict[str, Any], int]] = [
            ({"key": ""}, 1),
            ({"key": "m,a"}, 1),
            ({"key": "m,é\r\n%"}, 41),
            ({"key": ["a"] * 63 + ["z"]}, 42),
            ({"range": ("a", "m,é")}, 1),
            ({"range": ("m,é", None)}, 41),
            ({"range": ("a", "z")}, 42),
        ]
        for selection, value in selections:
            self.assertEqual(add.query(**selection), Answer({"value": value}, True, []), selection)

    def test_ids_select_shards(self) -> None:
        add = self.define()
        self.assertEqual(add.query(shard="west"), Answer({"value": 41}, True, []))
        self.assertEqual(add.query(shard=["west", "east", "west"]).result, {"value": 42})
        with self.assertRaisesRegex(quorate.Rejected, "north"):
            add.query(shard="north")

    def test_the_leaves_receive_the_parameters(self) -> None:
        answer = self.define().query(shard="east", params={"q": "a b&é", "id": [1, 2.5], "open": True})
        self.assertEqual((self.calls[0][0], answer.warnings), ("1?q=a%20b%26%C3%A9&id=1&id=2.5&open=true", []))

    def test_each_answer_has_its_warnings_and_the_first_of_a_kind_is_logged(self) -> None:
        add = self.define(request={"path": "/"})
        with self.assertLogs("quorate", "WARNING") as logs:
            answers = [add.query(params={"status": "open"}) for _ in range(2)]
        for answer in answers:
            [warning] = answer.warnings
            self.assertEqual((answer.complete, warning.code), (True, "ignored_parameters"))
            self.assertIn("status", warning.detail)
        [line] = logs.output
        self.assertIn("fan-out add: ignored_parameters", line)

    def test_a_partial_answer_names_the_missing_shard_with_each_status(self) -> None:
        for status in (200, 206, 504):
            answer = self.define("down", policy="deadline", partial_status=status).query()
            [shard] = answer.missing
            self.assertEqual((answer.result, answer.complete), ({"value": 1}, False))
            self.assertEqual((shard.id, shard.outcome, shard.reason), ("west", "failed", "connect"))
            self.assertIn("refused", shard.detail)

    def test_the_deadline_and_the_policy_leave_a_slow_shard_out(self) -> None:
        late = self.define("hang", policy="deadline").query(deadline=timedelta(seconds=2))
        self.assertEqual(late, Answer({"value": 1}, False, [quorate.MissingShard("west", "timed_out", "deadline", "")]))
        self.assertLessEqual(int(self.calls[0][1]["Quorate-Deadline-Ms"]), 2000)
        [shard] = self.define("hang", policy={"first": 1}).query().missing
        self.assertEqual((shard.id, shard.outcome), ("west", "unneeded"))

    def test_an_inner_node_with_a_partial_answer_is_missing(self) -> None:
        self.define("down", "inner", policy="deadline")
        shards = [{"id": "rack", "replicas": [f"http://{self.root}/v1/fanouts/inner/query"]}]
        answer = self.define(shards=shards, leaves="nodes", policy="deadline").query()
        self.assertEqual(answer, Answer({"value": 1}, False, [quorate.MissingShard("rack", "partial", "", "")]))

    def test_too_few_shards_are_named_and_not_retried(self) -> None:
        add = FanOut("add", [self.root] * 2, idempotent=True)
        cases: list[tuple[str, dict[str, Any], type[Exception], str]] = [
            ("fail", {"retry": {"attempts_max": 1}}, quorate.InsufficientShards, "shard west: status"),
            ("hang", {"timeout_ms": 1000}, quorate.InsufficientShards, "shard west: deadline"),
            ("fail", {"idempotent": False}, quorate.OutcomeUnknown, "shard west: status"),
        ]
        for west, fields, error, text in cases:
            self.define(west, **fields)
            with self.assertRaisesRegex(error, text):
                add.query(key="z")
            self.assertEqual([call[0] for call in self.calls], [west])
            self.calls.clear()

    def test_a_query_that_a_leaf_has_executed_has_an_unknown_outcome(self) -> None:
        with self.assertRaises(quorate.OutcomeUnknown) as caught:
            self.define("fail").query()
        self.assertIsInstance(caught.exception, quorate.InsufficientShards)
        with self.assertRaises(quorate.OutcomeUnknown) as caught:
            self.define("fail", idempotent=False).query()
        self.assertNotIsInstance(caught.exception, quorate.Unavailable)
        self.assertEqual(caught.exception.code, "insufficient_shards")
        with self.assertRaises(quorate.InsufficientShards):
            self.define("down").query(shard="west")

    def test_only_an_idempotent_query_is_repeated_after_its_response_is_lost(self) -> None:
        self.define()
        servers = [self.closed, self.proxy(self.root, lambda *_: False), self.root]
        add = FanOut("add", servers)
        with self.assertRaisesRegex(quorate.OutcomeUnknown, "may have been executed"):
            add.query(key="a")
        self.assertEqual(len(self.calls), 1)
        self.assertTrue(add.query(key="a").complete)
        self.calls.clear()
        self.assertTrue(FanOut("add", servers, idempotent=True).query(key="a").complete)
        self.assertEqual(len(self.calls), 2)

    def test_a_root_that_hangs_costs_one_query(self) -> None:
        self.define()
        ended = threading.Event()
        add = FanOut("add", [self.proxy(self.root, lambda *_: ended.wait(TIMEOUT)), self.root])
        self.addCleanup(ended.set)
        with self.assertRaisesRegex(quorate.OutcomeUnknown, "timed out"):
            add.query(deadline=0.2)
        self.assertTrue(add.query().complete)

    def test_wrong_addresses_and_names(self) -> None:
        with self.assertRaisesRegex(quorate.Unavailable, f"cannot connect to http://{self.closed}"):
            FanOut("add", self.closed, timeout=0.2).query()
        with self.assertRaisesRegex(quorate.NotFound, "absent"):
            FanOut("absent", self.root).query()
        with self.assertRaisesRegex(quorate.NotFound, "different ports"):
            FanOut("add", self.dev()[0]).query()
        with self.assertRaisesRegex(quorate.OutcomeUnknown, "check that it is a server of Quorate"):
            FanOut("add", self.leaves).query()

    def test_invalid_arguments_reach_no_shard(self) -> None:
        add = self.define()
        cases: list[tuple[dict[str, Any], str]] = [
            ({"key": []}, "0 keys; pass 1 to 64"),
            ({"key": ["a"] * 65}, "65 keys"),
            ({"key": 7}, "use a str"),
            ({"key": "a", "range": ("a", "b")}, "only one"),
            ({"key": "a", "shard": "east"}, "both key and shard"),
            ({"shard": []}, "0 shards"),
            ({"shard": 0}, "a shard has the type int"),
            ({"params": "a=1"}, "params has the type str"),
            ({"params": {"a": None}}, "the parameter a is None"),
            ({"params": {"a": []}}, "at least one"),
            ({"range": "am"}, "not a pair"),
            ({"deadline": 0}, "out of range"),
            ({"deadline": "1s"}, "number of seconds"),
            ({"headers": {"Content-Length": "1"}}, "remove it"),
            ({"headers": {"X": "a\r\nb"}}, "control character"),
            ({"result_type": set}, "cannot have the type set"),
        ]
        for arguments, text in cases:
            with self.assertRaisesRegex((TypeError, ValueError), re.escape(text)):
                add.query(**arguments)
        self.assertEqual(self.calls, [])

    def test_async_queries_run_together_and_can_be_cancelled(self) -> None:
        self.define("hang")
        add = quorate.AsyncFanOut("add", [self.closed, self.root])

        async def main() -> None:
            hanging = asyncio.create_task(add.query(key="z", deadline=30))
            answers = await asyncio.gather(*(add.query(range=("a", "b"), result_type=Total) for _ in range(3)))
            self.assertEqual(answers, [Answer(Total(1), True, [])] * 3)
            self.assertTrue(hanging.cancel())
            with self.assertRaises(asyncio.CancelledError):
                await hanging

        asyncio.run(main())

    def test_the_example_of_the_documentation(self) -> None:
        [code] = [code for code in blocks("docs/python-tools.md", "python") if code.startswith("# total.py")]
        self.define("down", policy="deadline")
        output = self.python("-c", code, QUORATE_SERVERS=self.root).finish()
        self.assertEqual(output, "{'value': 1} is partial\nwest failed connect\n")

"""The three forms of the messages of Celery."""

import os
import queue
import threading
import uuid
from typing import Any

from kombu import Connection
from stores import StoreTest
from support import QUORATE, TIMEOUT, api, until

import quorate
import quorate.celery

# A parser of JSON would not restore these spaces, digits and escapes.
TEXT = '{"a" :1.50,\n"\\u00e9é": "\\"\\"\\""}'


class MessagesTest(StoreTest):
    def simple(self, server: str, **options: object) -> Any:
        connection = Connection(f"quorate://{server}", transport_options=options)
        self.addCleanup(connection.release)
        return connection.SimpleQueue("big")

    def check_arrival(self, simple: Any, body: str | bytes, **headers: object) -> None:
        headers["trace"] = uuid.uuid4().hex
        content_type = "application/json" if isinstance(body, str) else "application/data"
        # A producer would encode a text, unless it comes from a serializer.
        prepared = simple.channel.prepare_message(body, 0, content_type, "utf-8", dict(headers))
        simple.channel.basic_publish(prepared, "", "big")
        message = simple.get_nowait()
        message.ack()
        sent = body.encode() if isinstance(body, str) else body
        self.assertTrue((message.body, message.headers, message.content_type) == (sent, headers, content_type))

    def test_without_a_store_a_body_counts_with_its_own_size(self) -> None:
        simple = self.simple(self.dev()[0])
        for body in "", TEXT, b"\xff\n", TEXT * (520_000 // len(TEXT.encode())), os.urandom(520_000):
            self.check_arrival(simple, body)
        for size in 530_000, 20_000_000:
            with self.assertRaisesRegex(quorate.Rejected, "too large.*QUORATE_BLOBS") as caught:
                simple.put("x" * size)
            self.assertEqual(caught.exception.code, "too_large")

    def test_large_bodies_and_headers_arrive_unchanged(self) -> None:
        simple = self.simple(self.with_store())
        self.check_arrival(simple, TEXT * 30_000)
        self.check_arrival(simple, os.urandom(5_000_000))
        self.check_arrival(simple, "", stamps="é\n" * 300_000)
        self.assertEqual(len(self.files()), 3)

    def test_the_cleanup_deletes_a_file_only_after_its_job(self) -> None:
        simple = self.simple(server := self.with_store())
        api(server, "PUT", "/v1/blob-store", {"keep_ms": 1000})
        simple.channel.connection.client.Producer().publish("x" * 600_000, routing_key="other")
        simple.put("y" * 600_000)
        self.assertEqual(len(self.files()), 2)
        quorate.Queue("other", server).purge()
        self.start(QUORATE, "queue", "delete", "other", "--yes", "--servers", server).finish()
        until(lambda: api(server, "POST", "/v1/blob-store/gc", {}) and len(self.files()) < 2)
        self.assertEqual(set(simple.get_nowait().payload), {"y"})

    def test_the_retries_of_each_form_add_one_job(self) -> None:
        server, retries = self.with_store(), list[str]()

        def deliver(path: str, body: bytes) -> bool:
            """Loses the confirmations until kombu tries again."""
            return not (path.endswith("/jobs") and b'"jobs":' in body) or bool(retries)

        simple, bodies = self.simple(self.proxy(server, deliver), timeout=1), ["x", '"' * 200_000, "x" * 600_000]
        for body in bodies:
            retries.clear()
            simple.put(
                body, declare=[simple.queue], retry=True, retry_policy={"errback": lambda *_: retries.append("again")}
            )
            self.assertTrue(retries)
        direct = self.simple(server)
        self.assertTrue([direct.get_nowait().payload for _ in bodies] == bodies)
        self.assertRaises(queue.Empty, direct.get_nowait)

    def test_a_store_that_hangs_costs_no_attempt_and_lets_other_messages_pass(self) -> None:
        server, repaired = self.with_store(), threading.Event()
        self.addCleanup(repaired.set)
        for body in "x" * 600_000, "small":
            self.simple(server, max_attempts=1).put(body)
        proxy = self.proxy(server, lambda path, _: "/blobs/" not in path or repaired.wait(TIMEOUT))
        simple = self.simple(proxy, timeout=2)
        with self.assertLogs("quorate", "WARNING") as logs:
            self.assertEqual(simple.get(timeout=TIMEOUT).payload, "small")
        self.assertIn("blob store", str(logs.output))
        simple.close()
        repaired.set()
        self.assertEqual(len(self.simple(server).get(timeout=TIMEOUT).payload), 600_000)

    def test_a_missing_or_damaged_file_costs_an_attempt(self) -> None:
        simple = self.simple(server := self.with_store(), max_attempts=1)
        for body in "x" * 600_000, "y" * 600_000, "small":
            simple.put(body)
        missing, damaged = self.files()
        missing.unlink()
        damaged.write_bytes(damaged.read_bytes()[:-1] + b"z")
        self.assertEqual(simple.get(timeout=TIMEOUT).payload, "small")
        until(lambda: quorate.Queue("big", server).info().counts["dead"] == 2)

    def test_each_form_is_used_up_to_the_limit_of_a_job(self) -> None:
        simple = self.simple(server := self.with_store())
        simple.put("", serializer="json")
        [empty] = quorate.Queue("big", server).jobs()
        simple.clear()
        largest = (512 << 10) - len(quorate._json.to_json(empty.payload))
        sizes = [largest, largest + 1, 512 << 10]
        for size in sizes:
            simple.put("x" * size, serializer="json")
        jobs = list(quorate.Queue("big", server).jobs(state="ready"))
        self.assertEqual([len(job.details["inputs"]) for job in jobs][::2], [0, 1])
        self.assertIn("body", jobs[0].payload)
        self.assertEqual([len(simple.get_nowait().payload) for _ in sizes], sizes)

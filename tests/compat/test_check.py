"""Proves the comparisons on changed copies of the release and on small documents, and the rules of intended.toml."""

import shutil
import tempfile
import unittest
from pathlib import Path

import intended
import openapi
from check import RELEASED, openapi_breaks, proto_breaks

GET_QUEUE = "  rpc GetQueue(GetQueueRequest) returns (Queue);"
# A text, its replacement, and a part of the message, or None if the change must pass.
OPENAPI_CHANGES = [
    ('"/v1/batches"', '"/v1/groups"', "work queue: POST /v1/batches: is missing"),
    ('"/v1/elections"', '"/v1/votes"', "leader election: GET /v1/elections: is missing"),
    ('"/v1/fanouts"', '"/v1/queries"', "scatter/gather: GET /v1/fanouts: is missing"),
    ('"dedupe_key"', '"unique_key"', ".dedupe_key: is missing"),
    ('"page_size"', '"size"', "query:page_size: is missing"),
    ('"201"', '"202"', "POST /v1/batches 201: is missing"),
    ('"application/problem+json"', '"text/plain"', "4XX application/problem+json: is missing"),
    ('NewItem"', 'ItemSpec"', "schema NewItem: is missing"),
    ('"operationId": "transfer"', '"operationId": "hand_over"', "/v1/cluster/transfer"),
    ('"default": 30000,', '"title": "30000",', ".lease_ms: lost the default 30000"),
    ('"paths": {', '"paths": {"/v1/new": {"get": {"responses": {}}},', None),
]
PROTO_CHANGES = [
    ("service Queues {", 'option csharp_namespace = "New"; service Queues {', "csharp_namespace"),
    (GET_QUEUE, "", 'queue.proto: Previously present RPC "GetQueue"'),
    ("string queue = 1;", "string queue = 901;", 'field "1" with name "queue"'),
    ("message GetQueueRequest {", "message GetQueueRequest { string new = 900;", None),
]

TEXT, NUMBER = {"type": "string"}, {"type": "integer"}
LIST = {"type": "array", "items": TEXT}


def record(*required, **fields):
    return {"type": "object", "properties": fields, "required": list(required)}


def tagged(tag, **fields):
    return record("kind", kind=TEXT | {"enum": [tag]}, **fields)


# A schema before and after a change, and whether that breaks it as a request and as a response.
SCHEMAS = [
    (record(a=TEXT), record(a=TEXT, b=TEXT), False, False),
    (record(a=TEXT), record(), True, True),
    (record(a=TEXT), record(a=NUMBER), True, True),
    (record(a=TEXT), record("a", a=TEXT), True, False),
    (record("a", a=TEXT), record(a=TEXT), False, True),
    (record(a=TEXT, b=TEXT), {"allOf": [record(a=TEXT), record(b=TEXT)]}, False, False),
    (record(), record() | {"additionalProperties": False}, True, False),
    (TEXT, {"type": ["string", "null"]}, False, True),
    ({"oneOf": [TEXT, {"type": "null"}]}, TEXT, True, False),
    (NUMBER, {"type": "number"}, False, True),
    (NUMBER | {"maximum": 9}, NUMBER | {"maximum": 8}, True, False),
    (NUMBER | {"maximum": 9}, NUMBER | {"maximum": 10}, False, False),
    (TEXT, TEXT | {"minLength": 1}, True, False),
    (TEXT, TEXT | {"pattern": "^a+$"}, True, False),
    (TEXT | {"pattern": "^a+$"}, TEXT | {"pattern": "^a$"}, True, False),
    (TEXT | {"pattern": "^a+$"}, TEXT | {"pattern": "^(a+)?$"}, False, False),
    (TEXT | {"pattern": "^a+$"}, TEXT | {"pattern": "^a+$|^b$"}, False, False),
    (NUMBER | {"default": 1}, NUMBER | {"default": 2}, True, True),
    ({"default": {"a": 1}}, {"default": {"a": 1, "b": 2}}, False, False),
    (TEXT | {"enum": ["a", "b"]}, TEXT | {"enum": ["a"]}, True, True),
    (TEXT | {"enum": ["a"]}, TEXT | {"enum": ["a", "b"]}, False, False),
    ({"type": "array", "items": TEXT}, {"type": "array", "items": NUMBER}, True, True),
    ({"oneOf": [LIST, TEXT]}, {"if": {"type": "array"}, "then": LIST, "else": TEXT}, False, False),
    ({"oneOf": [LIST, TEXT]}, {"if": {"type": "array"}, "then": LIST, "else": NUMBER}, True, True),
    ({"oneOf": [tagged("a")]}, {"oneOf": [tagged("b"), tagged("a")]}, False, False),
    ({"oneOf": [tagged("a", x=TEXT), tagged("b")]}, {"oneOf": [tagged("a"), tagged("b", x=TEXT)]}, True, True),
    (record(next={"$ref": "#/schema"}), record(next={"$ref": "#/schema"}, a=TEXT), False, False),
]


def document(schema):
    message = {"content": {"application/json": {"schema": {"$ref": "#/schema"}}}}
    return {"schema": schema, "paths": {"/": {"post": {"requestBody": message, "responses": {"200": message}}}}}


class Comparisons(unittest.TestCase):
    def test_each_finds_breaks_and_accepts_additions(self):
        current = shutil.copytree(RELEASED, Path(self.enterContext(tempfile.TemporaryDirectory()), "current"))
        for compare, file, changes in [
            (openapi_breaks, "openapi.json", OPENAPI_CHANGES),
            (proto_breaks, "proto/quorate/queue/v1/queue.proto", PROTO_CHANGES),
        ]:
            text = (RELEASED / file).read_text()
            for old, new, message in changes:
                with self.subTest(old=old, new=new):
                    self.assertTrue(old in text)
                    (current / file).write_text(text.replace(old, new))
                    found = compare(RELEASED, current)
                    if message:
                        self.assertIn(message, "\n".join(found))
                    else:
                        self.assertEqual(found, [])

    def test_requests_may_accept_more_and_responses_may_promise_more(self):
        for old, new, *expected in SCHEMAS:
            with self.subTest(old=old, new=new):
                found = "\n".join(openapi.breaks(document(old), document(new)))
                self.assertEqual(["POST / request" in found, "POST / 200" in found], expected, found)


class IntendedChanges(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def test_an_entry_excuses_only_its_breaks_and_must_excuse_one(self):
        breaks = ["GET /a.x: is missing", "PUT /a.x: is missing", "GET /a.y: is missing"]
        self.assertEqual(intended.unexcused(breaks, [{"message": "….x: is missing"}]), breaks[2:])
        found = intended.unexcused(breaks, [{"message": "GET /a"}])
        self.assertEqual(found, [*breaks, "this entry excuses nothing: GET /a"])

    def test_an_entry_needs_a_known_kind_and_a_reason(self):
        file = self.directory / "intended.toml"
        for text in "[[api]]\nmessage = 'a'", "[[api]]\nmessage = 'a'\nreason = ''", "[[apis]]":
            file.write_text(text)
            self.assertRaises(ValueError, intended.read, "api", file)

    def test_an_entry_for_an_example_must_change_it(self):
        (self.directory / "page.md").write_text("one two")
        entry = {"file": "page.md", "old": "two", "new": "three"}
        intended.edit(self.directory, [entry])
        self.assertEqual((self.directory / "page.md").read_text(), "one three")
        self.assertRaisesRegex(ValueError, "changes nothing", intended.edit, self.directory, [entry])

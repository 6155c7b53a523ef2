"""Proves each guard on changed copies of the snapshot of the release, and the rules for schemas on small documents."""

import os
import shutil
import tempfile
import unittest
from pathlib import Path

from programs import acceptance, commands, openapi, snapshot
from programs.guards import GUARDS

PROTO, ERRORS, QUEUE = "proto/quorate/queue/v1/queue.proto", "python/quorate/_errors.pyi", "python/quorate/_queue.pyi"
VALUES, SCHEMA = "chart/values.yaml", "chart/values.schema.json"
GET_QUEUE = "  rpc GetQueue(GetQueueRequest) returns (Queue);"
# For each guard: a file, a text in it, its replacement, and a part of the message, or None if the change must pass.
CHANGES = {
    "OpenAPI documents": [
        ("openapi.json", '"/v1/batches"', '"/v1/groups"', "POST /v1/batches: is missing"),
        ("openapi.json", '"dedupe_key"', '"unique_key"', ".dedupe_key: is missing"),
        ("openapi.json", '"page_size"', '"size"', "query:page_size: is missing"),
        ("openapi.json", '"201"', '"202"', "POST /v1/batches 201: is missing"),
        ("openapi.json", '"application/problem+json"', '"text/plain"', "4XX application/problem+json: is missing"),
        ("openapi.json", 'NewJob"', 'JobSpec"', None),
        ("openapi.json", 'NewItem"', 'ItemSpec"', "schema NewItem: is missing"),
        ("openapi.json", '"operationId": "transfer"', '"operationId": "transfer_leadership"', "/v1/cluster/transfer"),
        ("openapi.json", '"default": "fifo"', '"title": "fifo"', None),
        ("openapi.json", '"default": 30000,', '"title": "30000",', ".lease_ms: lost the default 30000"),
        ("openapi.json", '"paths": {', '"paths": {"/v1/new": {"get": {"responses": {}}},', None),
    ],
    ".proto files": [
        (PROTO, "service Queues {", 'option go_package = "new"; service Queues {', None),
        (PROTO, "service Queues {", 'option csharp_namespace = "New"; service Queues {', "csharp_namespace"),
        (PROTO, GET_QUEUE, "", 'RPC "GetQueue"'),
        (PROTO, "string queue = 1;", "string queue = 901;", 'field "1" with name "queue"'),
        (PROTO, "message GetQueueRequest {", "message GetQueueRequest { string new = 900;", None),
    ],
    "commands and flags": [
        ("help.txt", "\n  purge ", "\n    ", "quorate queue purge: is missing"),
        ("help.txt", "--slots <N>", "--threads <N>", "quorate work --slots: is missing"),
        ("help.txt", "[alias: --uid]", "", "quorate work --uid: is missing"),
        ("help.txt", "-o, --output", "    --output", "quorate -o: is missing"),
        ("help.txt", "--no-fetch-children\n", "--no-fetch-children <N>\n", "now needs a value"),
        ("help.txt", "[default: 5s]", "[default: 6s]", "quorate work --kill-grace: lost `default 5s`"),
        ("help.txt", "- yaml: ", "- toml: ", "lost `value yaml`"),
        ("help.txt", "[OPTIONS] [SUBJECT]", "[OPTIONS] <SUBJECT>", "quorate why: now needs argument 1"),
        ("help.txt", "work [OPTIONS]", "work [OPTIONS] --name <NAME>", "quorate work: now needs --name"),
        ("help.txt", "--slots <N>", "--threads <N>\n          [alias: --slots]", None),
        ("help.txt", "--queue <QUEUE> --url <URL>", "--queue <QUEUE>", None),
    ],
    "settings": [
        ("configuration.txt", "| `backup_keep`", "| `backups`", "backup_keep: is missing"),
        ("configuration.txt", "`RUST_LOG`", "`QUORATE_LOG`", "log: lost `variable RUST_LOG`"),
        ("configuration.txt", "`127.0.0.1:7272`", "`127.0.0.1:7000`", "lost `default 127.0.0.1:7272 in work-queue`"),
        ("configuration.txt", "| `backup_keep`", "| `new` | `QUORATE_NEW` |  | text |\n| `backup_keep`", None),
    ],
    "metrics": [
        ("metrics.txt", "| `quorate_queue_depth`", "| `quorate_queue_length`", "quorate_queue_depth: is missing"),
        ("metrics.txt", "_depth` | gauge", "_depth` | counter", "lost `gauge`"),
        ("metrics.txt", "`outcome`:", "`result`:", "lost `label outcome`"),
        ("metrics.txt", "ready, delayed,", "ready,", "lost `state=delayed`"),
        ("metrics.txt", "ready, delayed,", "ready, new, delayed,", None),
    ],
    "Python package": [
        (QUEUE, "def cancel(", "def abort(", "Queue.cancel"),
        ("python/quorate/_election.pyi", "priority: int", "rank: int", "Parameter was removed (priority)"),
        ("python/quorate/_options.pyi", "priority: int", "rank: int", "JobOptions.priority"),
        (QUEUE, "def cancel(self, job_id: str", "def cancel(self, job_id: str, why: str", "required (why)"),
        (ERRORS, "NotFound(Rejected)", "NotFound(QuorateError)", "quorate.NotFound: is no subclass of Rejected"),
        ("python/quorate/__init__.pyi", "'Retry', ", "", "quorate.Retry"),
        (QUEUE, "def cancel(self, job_id: str", 'def cancel(self, job_id: str, why: str = ""', None),
    ],
    "values of the chart": [
        (VALUES, "clusterDomain:", "domain:", "values.clusterDomain: is missing"),
        (VALUES, "size: 10Gi", "size: 20Gi", 'values.workQueue.storage.size: lost `default "10Gi"`'),
        (VALUES, "port: 6443", "port: 6444", "values.networkPolicy.egress: lost"),
        (VALUES, "leases: {}", "leases: []", "values.leases: lost"),
        (VALUES, "  days: 365", "  days: 365\n  new: 1", None),
        (SCHEMA, '"hasQuorate"', '"hasProgram"', "values.workers[].hasQuorate: is missing"),
        (SCHEMA, '"cpu", "keda"', '"cpu"', "autoscaling.by: lost the value keda"),
        (SCHEMA, '"minimum": 7', '"minimum": 8', "values.tls.days: has a stricter minimum"),
        (SCHEMA, '["integer", "null"]', '"integer"', "values.scatterGather.replicas: lost the type null"),
        (SCHEMA, '"image", "command"]', '"image", "command", "queue"]', "values.workers[].queue: is now required"),
        (SCHEMA, "(s3|gs|az)", "(s3|gs)", "values.blobs.url: has a stricter pattern"),
        (SCHEMA, '"propertyNames": {', '"propertyNames": {"minLength": 9, ', "leases[]: has a stricter minLength"),
        (SCHEMA, '"egress": {', '"egress": {"items": {"type": "string"}, ', "egress[]: lost the type any"),
        (SCHEMA, '"cpu", "keda"', '"cpu", "keda", "new"', None),
        (SCHEMA, '"global":', '"new": {"type": "string"}, "global":', None),
    ],
}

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


class Guards(unittest.TestCase):
    def test_each_guard_finds_breaks_and_accepts_additions(self):
        directory = self.enterContext(tempfile.TemporaryDirectory())
        released, current = snapshot.RELEASED, Path(directory, "current")
        shutil.copytree(released, current)
        for name, guard in GUARDS.items():
            for file, old, new, message in CHANGES[name]:
                with self.subTest(name, old=old, new=new):
                    text = (released / file).read_text()
                    self.assertTrue(old in text)
                    (current / file).write_text(text.replace(old, new))
                    found = guard(released, current)
                    (current / file).write_text(text)
                    if message:
                        self.assertIn(message, "\n".join(found))
                    else:
                        self.assertEqual(found, [])

    def test_requests_may_accept_more_and_responses_may_promise_more(self):
        for old, new, *expected in SCHEMAS:
            with self.subTest(old=old, new=new):
                found = "\n".join(openapi.breaks(document(old), document(new)))
                self.assertEqual(["POST / request" in found, "POST / 200" in found], expected, found)


@unittest.skipUnless("QUORATE" in os.environ, "tools/check-compat.sh names the binary")
class FlagsThatTheHelpLeavesOut(unittest.TestCase):
    """Changes the page of the release, so that the real program seems to have lost something."""

    def setUp(self) -> None:
        self.quorate = Path(os.environ["QUORATE"])
        self.page = commands.split_pages((snapshot.RELEASED / "help.txt").read_text())["quorate healthcheck"]

    def breaks(self, old: str, new: str) -> list[str]:
        self.assertIn(old, self.page)
        return acceptance.breaks(self.quorate, {"quorate healthcheck": self.page.replace(old, new)})

    def test_a_flag_that_is_not_shown_is_listed_and_accepted(self) -> None:
        self.assertNotIn("--backup-keep", snapshot.run([str(self.quorate), "healthcheck", "--help"]).stdout)
        listing = snapshot.help_pages(self.quorate, ["quorate", "healthcheck"], snapshot.listing_flag(self.quorate))
        self.assertIn("--backup-keep <N>", listing["quorate healthcheck"])
        self.assertEqual(self.breaks("--backup-keep", "--backup-keep"), [])

    def test_a_removed_flag_is_a_break(self) -> None:
        (found,) = self.breaks("--backup-keep <N>", "--backup-count <N>")
        self.assertIn("quorate healthcheck --backup-count: is rejected", found)

    def test_a_flag_that_no_longer_takes_a_value_is_a_break(self) -> None:
        (found,) = self.breaks("--access-log[=<BOOL>]", "--access-log <BOOL>")
        self.assertIn("quorate healthcheck --access-log: is rejected", found)

    def test_a_removed_command_is_a_break(self) -> None:
        (found,) = acceptance.breaks(self.quorate, {"quorate checkhealth": self.page})
        self.assertIn("quorate checkhealth --help: is rejected", found)

"""Proves that the OpenAPI documents have none of the forms that break generators. `generated.py` runs the generators."""

import os
import unittest
from collections import Counter

from server import serve

# The operations that change nothing, or store no response.
COMMON = {"put_log"}
CLUSTER = {"add", "promote", "remove", "replace", "snapshot", "transfer", "upgrade"}
WITHOUT_KEY = {
    "queue": {"clean_pipeline", "collect_blobs", "heartbeat", "prepare_upload", "progress", "put", "wait_for_work"},
    "election": {"check_token", "renew", "renew_session"},
}


def objects(value):
    """Yields each object in a JSON value."""
    if isinstance(value, dict):
        yield value
        value = list(value.values())
    if isinstance(value, list):
        for part in value:
            yield from objects(part)


def operations(document):
    for methods in document["paths"].values():
        yield from ((method, operation) for method, operation in methods.items() if method != "parameters")


class Documents(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        with serve(os.environ["QUORATE"]) as apis:
            cls.documents = {name: api.document() for name, api in apis.items()}

    def test_each_operation_has_its_own_id(self):
        for document in self.documents.values():
            counts = Counter(operation["operationId"] for _, operation in operations(document))
            self.assertEqual([name for name, count in counts.items() if count > 1], [])

    def test_each_reference_has_a_target_and_no_default(self):
        for document in self.documents.values():
            for reference in filter(lambda part: "$ref" in part, objects(document)):
                self.assertIn(
                    reference["$ref"].removeprefix("#/components/schemas/"), document["components"]["schemas"]
                )
                self.assertNotIn("default", reference)

    def test_no_schema_has_the_name_of_a_constructor_in_go(self):
        for document in self.documents.values():
            names = {name.replace("_", "") for name in document["components"]["schemas"]}
            self.assertEqual(names & {f"{prefix}{name}" for name in names for prefix in ("New", "Nullable")}, set())

    def test_no_alternative_is_an_array(self):
        for schema in objects(self.documents):
            self.assertNotIn("array", [alternative.get("type") for alternative in schema.get("oneOf", [])], schema)

    def test_an_alternative_refers_only_to_an_object_and_has_no_description(self):
        for document in self.documents.values():
            schemas = document["components"]["schemas"]
            for alternative in (each for schema in schemas.values() for each in schema.get("oneOf", [])):
                if "$ref" in alternative:
                    self.assertEqual(list(alternative), ["$ref"])
                    self.assertEqual(schemas[alternative["$ref"].rpartition("/")[2]].get("type"), "object")

    def test_null_is_never_next_to_a_reference_to_alternatives(self):
        for document in self.documents.values():
            schemas = document["components"]["schemas"]
            for alternatives in (schema.get("oneOf", []) for schema in objects(document)):
                if {"type": "null"} in alternatives:
                    names = [each["$ref"].rpartition("/")[2] for each in alternatives if "$ref" in each]
                    self.assertEqual([name for name in names if "oneOf" in schemas[name]], [])

    def test_a_client_that_sends_the_default_sets_no_quota(self):
        settings = self.documents["queue"]["components"]["schemas"]["QueueSettings"]
        self.assertEqual(settings["properties"]["max_bytes"]["default"], 2**53)

    def test_the_operations_that_store_their_response_declare_the_key(self):
        headers = {"queue": ["Idempotency-Key", "Idempotency-Key-Ttl"], "election": ["Idempotency-Key"]}
        for name, expected in headers.items():
            for method, operation in operations(self.documents[name]):
                has_key = method != "get" and operation["operationId"] not in COMMON | CLUSTER | WITHOUT_KEY[name]
                declared = [each["name"] for each in operation.get("parameters", []) if each["name"] in expected]
                self.assertEqual(declared, expected if has_key else [], operation["operationId"])

"""Proves that the values which Go and Java send for unset fields count as absent, in each request of the documents."""

import json
import os
import re
import unittest

from server import serve

JSON = "application/json"
ZERO_TIMES = ["0001-01-01T00:00:00Z", "0000-12-31T19:03:58-04:56"]
# Well-formed values for parameters and required fields. Other strings are `a`.
IDS = {name: f"{name[0]}10000000000000001" for name in ("batch", "job", "lease", "run", "session")}
TEXTS = IDS | {"id": "1", "Pointer": "/a", "SessionId": IDS["session"]}


class Samples:
    """Makes values for the schemas of a document."""

    def __init__(self, document):
        self.schemas = document["components"]["schemas"]

    def forms(self, schema):
        """Returns the alternatives of a schema without `null`. The title of each is the name of its schema."""
        if "$ref" in schema:
            name = schema["$ref"].rpartition("/")[2]
            return [{"title": name} | form for form in self.forms(self.schemas[name])]
        if "oneOf" in schema:
            return [form for part in schema["oneOf"] for form in self.forms(part)]
        types = schema.get("type", "any")
        return [schema | {"type": each} for each in ([types] if isinstance(types, str) else types) if each != "null"]

    def smallest(self, schema):
        form = self.forms(schema)[0]
        if form["type"] == "object":
            return {name: self.smallest(form["properties"][name]) for name in form.get("required", [])}
        if form["type"] == "string":
            return form.get("enum", [TEXTS.get(form.get("title"), "a")])[0]
        return {"array": [], "boolean": True}.get(form["type"], 1)

    def with_nulls(self, schema):
        """Yields a value for each object in a schema, in which all optional fields of that object are null."""
        for form in self.forms(schema):
            if form.get("items"):
                yield from ([value] for value in self.with_nulls(form["items"]))
            if isinstance(form.get("additionalProperties"), dict):
                yield from ({"a": value} for value in self.with_nulls(form["additionalProperties"]))
            if "properties" in form:
                # A policy needs any one of its fields.
                smallest = {"quorum": 1} if form.get("title") == "PolicyOptions" else self.smallest(form)
                yield dict.fromkeys(form["properties"]) | smallest
                for name, field in form["properties"].items():
                    yield from (smallest | {name: value} for value in self.with_nulls(field))


class UnsetFields(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.apis = cls.enterClassContext(serve(os.environ["QUORATE"]))
        cls.queue = cls.apis["queue"]

    def requests(self):
        """Yields the API, the method, a path and the bodies with nulls of each operation that takes JSON."""
        for api in self.apis.values():
            document = api.document()
            for template, methods in document["paths"].items():
                path = re.sub(r"\{(\w+)\}", lambda match: TEXTS.get(match[1], "a"), template)
                for method in methods.keys() - {"parameters"}:
                    content = methods[method].get("requestBody", {}).get("content", {})
                    if JSON in content:
                        yield api, method.upper(), path, list(Samples(document).with_nulls(content[JSON]["schema"]))

    def job(self, fields):
        """Enqueues a job, and returns the fields that do not depend on the time."""
        enqueued = self.queue.call("POST", "/v1/queues/q/jobs", fields)
        job = self.queue.call("GET", f"/v1/jobs/{enqueued['jobs'][0]['id']}")
        names = self.queue.document()["components"]["schemas"]["JobSpec"]["properties"]
        return {name: job[name] for name in [*names, "state"] if name in job}

    def test_each_optional_field_can_be_null(self):
        count = 0
        for api, method, path, bodies in self.requests():
            for body in bodies:
                count += 1
                # The error about the last field shows that all others were accepted, and nothing is executed.
                _, error = api.send(method, path, json.dumps(body | {"last": 1}).encode(), JSON)
                with self.subTest(path=path, body=body):
                    self.assertIn("unknown field `last`", error["detail"])
        self.assertGreater(count, 100)

    def test_another_content_type_is_refused(self):
        for api, method, path, _ in self.requests():
            self.assertEqual(api.send(method, path, b"{}", "text/plain")[0], 415, path)

    def test_null_settings_have_their_defaults(self):
        fanout = {"shards": [{"id": "0", "replicas": [self.queue.url]}], "merge": "first"}
        for name, path, schema, required in [
            ("queue", "/v1/queues/settings", "QueueSettings", {}),
            ("election", "/v1/elections/settings", "ElectionSettings", {}),
            ("scatter", "/v1/fanouts/settings", "FanoutSpec", fanout),
        ]:
            api = self.apis[name]
            nulls = dict.fromkeys(api.document()["components"]["schemas"][schema]["properties"])
            stored = [api.call("PUT", path, body) | {"as_of": None} for body in (nulls | required, required)]
            self.assertEqual(*stored)

    def test_unset_fields_do_not_change_a_job(self):
        nulls = dict.fromkeys(self.queue.document()["components"]["schemas"]["EnqueueRequest"]["properties"])
        times = [{"deadline": time, "not_before": time} for time in ZERO_TIMES]
        for job in {"payload": 1}, {"payload_base64": "AA=="}, {"jobs": [{"payload": 1}]}:
            for unset in nulls, *times:
                self.assertEqual(self.job(unset | job), self.job(job))
        self.assertEqual(self.job({"payload": 1, "jobs": []}), self.job({"payload": 1}))

    def test_the_unused_alternative_can_be_null(self):
        job = self.job({"payload": 1, "dedupe_key": "k", "dedupe": {"until": None, "window_ms": 60_000}})
        self.assertEqual(job["dedupe"], {"window_ms": 60_000})

    def test_a_deadline_in_the_past_still_applies(self):
        job = self.job({"payload": 1, "deadline": "1969-01-01T00:00:00Z"})
        self.assertEqual(job["deadline"], "1970-01-01T00:00:00.000Z")

    def test_a_body_of_null_is_absent(self):
        self.job({"payload": 1})
        self.queue.call("POST", "/v1/queues/q/redrive", None)

    def test_null_in_data_is_a_value(self):
        for value in None, {"labels": None, "list": [{"a": None}]}:
            self.queue.call("POST", "/v1/queues/data/jobs", {"payload": value})
            lease = self.queue.call("POST", "/v1/queues/data/leases", {"worker": "w"})["leases"][0]
            self.queue.call("POST", f"/v1/leases/{lease['lease_id']}/checkpoint", {"data": value})
            self.queue.call("POST", f"/v1/leases/{lease['lease_id']}/complete", {"result": value, "outputs": None})
            job = self.queue.call("GET", f"/v1/jobs/{lease['job_id']}")
            self.assertEqual([job["payload"], job["result"]], [value, value])

            page = {"limit": {"body": "/limit"}, "set": [{"body": "/a", "value": value}]}
            merge = {"top_k": {"pointer": "/hits", "score": "/score", "k": 1}, "sum": None}
            fanout = {"shards": [{"id": "0", "replicas": [self.queue.url]}], "merge": merge, "page": page}
            stored = self.apis["scatter"].call("PUT", "/v1/fanouts/data", fanout)
            self.assertEqual(stored["definition"]["page"]["set"], page["set"])

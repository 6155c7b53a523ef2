"""Creates the objects that the requests of schemathesis concern. Otherwise, most responses would be 404."""

import itertools
import re

import jsonschema_rs
import requests
import schemathesis
from schemathesis.core.failures import AcceptedNegativeData

ID = "[a-z]1[0-9a-f]{16}"
NAME = "[a-z0-9][a-z0-9._-]{0,127}"
NUMBERS = itertools.count()
SESSION = requests.Session()


def without_null_fields(value):
    if isinstance(value, dict):
        return {name: without_null_fields(field) for name, field in value.items() if field is not None}
    return [without_null_fields(element) for element in value] if isinstance(value, list) else value


def is_invalid_only_by_null_fields(case):
    content = case.operation.definition.raw.get("requestBody", {}).get("content", {})
    if "application/json" not in content or not isinstance(case.body, dict | None):
        return False
    components = case.operation.schema.raw_schema["components"]
    validator = jsonschema_rs.validator_for(content["application/json"]["schema"] | {"components": components})
    return not validator.is_valid(case.body) and validator.is_valid(without_null_fields(case.body or {}))


@schemathesis.hook
def filter_failure(context, failure, case, response):
    """A server ignores unknown headers. A field that is null counts as absent, also if its schema lacks that type."""
    if not isinstance(failure, AcceptedNegativeData):
        return True
    return "x-schemathesis-unknown-property" not in (case.headers or {}) and not is_invalid_only_by_null_fields(case)


@schemathesis.hook
def before_call(context, case, kwargs):
    api = case.operation.base_url.rstrip("/")
    new = f"test-{next(NUMBERS)}"
    parameters = case.path_parameters or {}
    fields = [values for values in (case.query, case.body) if isinstance(values, dict)]

    def call(method, path, body):
        response = SESSION.request(method, api + path, json=body)
        response.raise_for_status()
        return response.json()

    def is_valid(name, pattern):
        return name in parameters and re.fullmatch(pattern, str(parameters[name]))

    def batch():
        return call("POST", "/v1/batches", {"queue": new})["id"]

    def lease(**job):
        call("POST", f"/v1/queues/{new}/jobs", {"payload": 1, **job})
        return call("POST", f"/v1/queues/{new}/leases", {"worker": "w"})["leases"][0]

    def run(kind):
        call("PUT", f"/v1/pipelines/{new}", {"stages": [{"name": "s", "kind": kind, "queue": new}]})
        return call("POST", f"/v1/pipelines/{new}/runs", {"items": [{"payload": 1}]})["id"]

    def stage_lease(kind):
        run(kind)
        return call("POST", f"/v1/queues/{new}/leases", {"worker": "w"})["leases"][0]

    # Each request needs its own key, and the time of a key is only read if there is one.
    headers = case.headers or {}
    key = headers.get("Idempotency-Key", "valid" if "Idempotency-Key-Ttl" in headers else None)
    if isinstance(key, str) and 0 < len(key) <= 256:
        headers["Idempotency-Key"] = new
    for values in fields:
        # Nothing happens while the request waits.
        if type(values.get("wait_ms")) is int and 0 < values["wait_ms"] <= 60_000:
            values["wait_ms"] = 0
    wait = case.query.get("wait_ms") if isinstance(case.query, dict) else None
    if isinstance(wait, str) and re.fullmatch("[0-9]{1,5}", wait) and int(wait) <= 60_000:
        case.query["wait_ms"] = "0"
    # A random hash matches no file. `cli/tests/cli/blobs` tests correct and wrong ones.
    if isinstance(case.query, dict) and re.fullmatch("[0-9a-f]{64}", str(case.query.get("sha256"))):
        del case.query["sha256"]
    if case.method == "PUT":
        return
    if is_valid("batch", ID):
        parameters["batch"] = batch()
    if is_valid("job", ID) and case.path.endswith("/items"):
        parameters["job"] = stage_lease("join")["job_id"]
    elif is_valid("job", ID):
        dead = lease(batch=batch(), index=0)
        call("POST", f"/v1/leases/{dead['lease_id']}/fail", {"retry": False})
        parameters["job"] = dead["job_id"]
    if is_valid("lease", ID):
        parameters["lease"] = (stage_lease("map") if case.path.endswith("/emit") else lease())["lease_id"]
    if is_valid("pipeline", NAME):
        parameters["pipeline"] = new
        started = run("map")
        if is_valid("run", ID):
            parameters["run"] = started
        if case.method == "DELETE":
            call("POST", f"/v1/pipelines/{new}/runs/{started}/cancel", {})
    if is_valid("queue", NAME):
        if case.method == "DELETE":
            call("PUT", f"/v1/queues/{new}", {})
        else:
            call("POST", f"/v1/queues/{new}/jobs", {"payload": 1})
        parameters["queue"] = new
    if is_valid("schedule", NAME):
        call("PUT", f"/v1/schedules/{new}", {"cron": "@yearly", "queue": new, "job": {"payload": 1}})
        parameters["schedule"] = new
    if is_valid("session", ID):
        parameters["session"] = call("POST", "/v1/sessions", {"ttl_ms": 60_000})["session"]
    if is_valid("election", NAME):
        leader = call("PUT", f"/v1/elections/{new}/candidates/leader", {})
        parameters["election"] = new
        if is_valid("id", NAME):
            parameters["id"] = "leader"
        for values in fields:
            for name, pattern, value in (("session", ID, leader["session"]), ("to", NAME, "leader")):
                if re.fullmatch(pattern, str(values.get(name))):
                    values[name] = value
    if is_valid("fanout", NAME):
        shard = {"id": "0", "replicas": [api + "/v1/info"]}
        definition = {"shards": [shard], "merge": "concat", "request": {"method": "GET"}}
        call("PUT", f"/v1/fanouts/{new}", definition)
        parameters["fanout"] = new

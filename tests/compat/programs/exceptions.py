"""The changes since 0.1.2 without which generated clients do not work. None of them changes a request or a response."""

import re
from typing import Any

ELECTION, QUEUE, SCATTER = "Quorate leader election", "Quorate work queue", "Quorate scatter/gather"

# The route of the cluster has the ID `transfer` too.
RENAMED_OPERATIONS = {ELECTION: {("/v1/elections/{election}/transfer", "post"): "transfer_leadership"}}

# In Go, `NewJob` is the constructor of `Job`.
RENAMED_SCHEMAS = {
    QUEUE: {"NewBatch": "BatchSpec", "NewJob": "JobSpec", "NewRun": "RunSpec", "NewSchedule": "ScheduleSpec"},
}

# A client would send the default of `max_bytes`, which depends on the cluster. The others are next to a `$ref`.
SETTINGS = ["backoff", "concurrency", "fairness", "max_bytes", "order", "rate", "retention_ms"]
REMOVED_DEFAULTS = {
    QUEUE: {"Queue": SETTINGS, "QueueSettings": SETTINGS, "Rate": ["per_key"], "StageJob": ["requires"]},
    # An empty separator differs from none.
    SCATTER: {"ConcatOptions": ["separator"], "JsonOptions": ["arrays", "conflict"]},
}

# The message of buf about an option that was absent.
ADDED_OPTION = re.compile(
    r'File option "(go_package|java_package|java_outer_classname)" changed from "" to '
    r'|File option "java_multiple_files" changed from "false" to "true"'
)


def apply(title: str, document: dict[str, Any]) -> None:
    """Makes the permitted changes to an OpenAPI document, unless it has them. The old names remain for references."""
    schemas = document.get("components", {}).get("schemas", {})
    for (path, method), operation_id in RENAMED_OPERATIONS.get(title, {}).items():
        operation = document["paths"].get(path, {}).get(method, {})
        if operation.get("operationId") == "transfer":
            operation["operationId"] = operation_id
    for old, new in RENAMED_SCHEMAS.get(title, {}).items():
        if new in schemas:
            schemas.setdefault(old, schemas[new])
    for name, fields in REMOVED_DEFAULTS.get(title, {}).items():
        schema = schemas.get(name, {})
        for part in schema.get("allOf", [schema]):
            for field in fields:
                part.get("properties", {}).get(field, {}).pop("default", None)

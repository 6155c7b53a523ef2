"""The requests of an operator about a queue and its schedules."""

from collections.abc import Mapping
from typing import Any, Literal, TypedDict

from ._client import Client, segment
from ._errors import NotFound
from ._options import Schedule
from ._status import QueueStatus
from ._time import Duration, milliseconds

_DURATIONS = ("lease", "stall", "timeout", "retention", "ageing")


class QueueSettings(TypedDict, total=False):
    """The keyword arguments of `Queue.configure`. docs/queues.md describes them, and docs/sharing.md the last seven."""

    lease: Duration
    stall: Duration
    timeout: Duration
    max_attempts: int
    backoff: tuple[Duration, Duration]
    """The first and the longest delay after a failed attempt."""
    retention: Duration | Mapping[Literal["completed", "dead", "cancelled"], Duration]
    max_jobs: int
    max_bytes: int
    order: Literal["fifo", "deadline"]
    ageing: Duration
    dead_letter: str | None
    concurrency: Mapping[str, Any]
    rate: Mapping[str, Any]
    fairness: Any
    max_jobs_per_key: int | None
    max_bytes_per_key: int | None
    quarantine: Mapping[str, Any] | None
    speculation: Mapping[str, Any] | None


def _field(name: str, value: Any) -> tuple[str, object]:
    if name not in QueueSettings.__optional_keys__:
        raise TypeError(f"a queue has no setting {name!r}; it has {', '.join(QueueSettings.__annotations__)}")
    if name == "backoff":
        if not isinstance(value, (tuple, list)) or len(value) != 2:
            raise TypeError("the backoff is no pair; pass the first and the longest delay, such as (1, 300)")
        return name, {"initial_ms": milliseconds(value[0], name), "max_ms": milliseconds(value[1], name)}
    if name not in _DURATIONS:
        return name, value
    if isinstance(value, Mapping):
        return f"{name}_ms", {state: milliseconds(duration, name) for state, duration in value.items()}
    return f"{name}_ms", milliseconds(value, name)


async def info(client: Client, queue: str) -> QueueStatus:
    found = await client.get(f"queues/{segment(queue)}")
    known = QueueSettings.__optional_keys__
    settings = {name: value for name, value in found.items() if name.removesuffix("_ms") in known}
    return QueueStatus(found["paused"], found["counts"], [rule["detail"] for rule in found["waiting"]], settings)


async def configure(client: Client, queue: str, changes: QueueSettings) -> None:
    """Keeps the other settings, which a request alone would reset."""
    fields = dict(_field(name, value) for name, value in changes.items())
    try:
        settings = (await info(client, queue)).settings
    except NotFound:
        settings = {}
    retention, stored = fields.get("retention_ms"), settings.get("retention_ms")
    if isinstance(retention, dict) and stored:
        states = stored if isinstance(stored, dict) else dict.fromkeys(("completed", "dead", "cancelled"), stored)
        fields["retention_ms"] = states | retention
    await client.change("PUT", f"queues/{segment(queue)}", settings | fields)


async def control(client: Client, queue: str, action: str) -> Any:
    return await client.change("POST", f"queues/{segment(queue)}/{action}")


async def purge(client: Client, queue: str) -> int:
    return int((await control(client, queue, "purge"))["count"])


async def redrive(
    client: Client, queue: str, limit: int | None, older_than: Duration, **filters: str | int | None
) -> int:
    request, total = filters | {"older_than_ms": milliseconds(older_than, "age"), "page_token": ""}, 0
    while limit is None or total < limit:
        request["max"] = None if limit is None else limit - total
        page = await client.change("POST", f"queues/{segment(queue)}/redrive", request)
        total, request["page_token"] = total + page["count"], page["next_page_token"]
        if not page["next_page_token"]:
            break
    return total


async def set_schedule(client: Client, queue: str, schedule: Schedule) -> None:
    await client.call("PUT", f"schedules/{segment(schedule.name or queue)}", schedule._fields | {"queue": queue})


async def delete_schedule(client: Client, name: str) -> None:
    await client.change("DELETE", f"schedules/{segment(name)}")

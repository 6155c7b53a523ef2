"""The requests of an operator about a queue and its schedules."""

from collections.abc import Mapping
from typing import Any, Literal, TypedDict

from ._client import Client, segment
from ._errors import NotFound
from ._options import Schedule
from ._status import QueueStatus
from ._time import Duration, milliseconds, parse_instant

_DURATIONS = ("lease", "stall", "timeout", "retention", "dead_retention", "ageing")
_DAY_MS = 86_400_000
# The server takes this `dead_retention_ms` for unset, so that it applies only while `retention_ms` is one day.
_DEAD_RETENTION_UNSET_MS = 14 * _DAY_MS


class QueueSettings(TypedDict, total=False):
    """The keyword arguments of `Queue.configure`. docs/queues.md describes them, and docs/sharing.md the last seven."""

    lease: Duration
    stall: Duration
    timeout: Duration
    max_attempts: int
    backoff: tuple[Duration, Duration]
    """The first and the longest delay after a failed attempt."""
    retention: Duration | Mapping[Literal["completed", "dead", "cancelled"], Duration]
    dead_retention: Duration | None
    """The time for which dead jobs stay, in place of `retention`. None restores the default."""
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
    if name == "dead_retention" and value is None:
        return "dead_retention_ms", None
    if name not in _DURATIONS:
        return name, value
    if isinstance(value, Mapping):
        return f"{name}_ms", {state: milliseconds(duration, name) for state, duration in value.items()}
    return f"{name}_ms", milliseconds(value, name)


async def info(client: Client, queue: str) -> QueueStatus:
    found = await client.get(f"queues/{segment(queue)}")
    known = QueueSettings.__optional_keys__
    settings = {name: value for name, value in found.items() if name.removesuffix("_ms") in known}
    removed_at = found.get("dead_removed_at")
    return QueueStatus(
        paused=found["paused"],
        counts=found["counts"],
        waiting=[rule["detail"] for rule in found["waiting"]],
        settings=settings,
        dead_removed_at=parse_instant(removed_at) if removed_at else None,
        is_dead_letter_queue=found.get("is_dead_letter_queue", False),
        moved_to=found.get("moved_to"),
    )


async def configure(client: Client, queue: str, changes: QueueSettings) -> None:
    """Keeps the other settings, which a request alone would reset."""
    fields = dict(_field(name, value) for name, value in changes.items())
    try:
        settings = (await info(client, queue)).settings
    except NotFound:
        settings = {}
    await client.change("PUT", f"queues/{segment(queue)}", settings | fields | _retentions(settings, fields))


def _retentions(stored: Mapping[str, Any], changes: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the two settings of retention, as far as they must differ from the changes for these to take effect."""
    fields: dict[str, Any] = {}
    old = stored.get("retention_ms", _DAY_MS)
    retention = changes.get("retention_ms", old)
    dead_retention = changes.get("dead_retention_ms")
    if isinstance(changes.get("retention_ms"), dict):
        # The default for dead jobs ends with the retention of any state, which must not delete them earlier.
        has_default = not stored or stored.get("dead_retention_ms") == _DEAD_RETENTION_UNSET_MS
        if has_default and "dead" not in retention and dead_retention is None:
            dead_retention = _DEAD_RETENTION_UNSET_MS
        if "dead" in retention and stored.get("dead_retention_ms") and "dead_retention_ms" not in changes:
            fields["dead_retention_ms"] = None
        retention = fields["retention_ms"] = _by_state(old) | retention
    if dead_retention == _DEAD_RETENTION_UNSET_MS and _by_state(retention) != _by_state(_DAY_MS):
        fields["retention_ms"] = _by_state(retention) | {"dead": _DEAD_RETENTION_UNSET_MS}
    return fields


def _by_state(retention: int | dict[str, int]) -> dict[str, int]:
    return retention if isinstance(retention, dict) else dict.fromkeys(("completed", "dead", "cancelled"), retention)


async def control(client: Client, queue: str, action: str) -> Any:
    return await client.change("POST", f"queues/{segment(queue)}/{action}")


async def purge(client: Client, queue: str) -> int:
    return int((await control(client, queue, "purge"))["count"])


async def set_schedule(client: Client, queue: str, schedule: Schedule) -> None:
    await client.call("PUT", f"schedules/{segment(schedule.name or queue)}", schedule._fields | {"queue": queue})


async def delete_schedule(client: Client, name: str) -> None:
    await client.change("DELETE", f"schedules/{segment(name)}")

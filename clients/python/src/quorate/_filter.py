"""The filter of jobs, and the requests that list, retry and cancel the jobs that match."""

from collections.abc import AsyncIterator
from typing import Any, TypedDict

from ._causes import Cause
from ._client import SEARCH_SECONDS, Client, new_key, segment
from ._status import JobStatus, State, with_payload
from ._time import Duration, milliseconds

# The additional time for a request that cancels up to 10,000 jobs, each with its own write.
CANCEL_SECONDS = 60.0
# The states in which a job can be cancelled, in the order in which it passes them.
_CANCELLABLE: tuple[State, ...] = ("blocked", "delayed", "ready", "leased", "dead")


class JobFilter(TypedDict, total=False):
    """The keyword arguments that select jobs in `jobs`, `redrive` and `cancel_jobs`. A job must match all of them."""

    label: str | None
    """A label in the form `key=value`."""
    error_contains: str | None
    """A part of the last error, or of the reason why the job is dead."""
    cause: Cause | str | None
    """One of `Queue.causes`, or its ID."""
    payload_contains: str | None
    """A part of the payload. One in the blob store is not searched."""
    origin: str | None
    """The queue from which the job has moved here, for example as a dead letter."""


def members(filters: JobFilter) -> dict[str, str]:
    """Returns the filters as the API takes them. Unset ones are left out."""
    given = {}
    for name, value in filters.items():
        if name not in JobFilter.__optional_keys__:
            raise TypeError(f"there is no filter {name!r}; the filters are {', '.join(JobFilter.__annotations__)}")
        if name == "cause" and isinstance(value, Cause):
            given[name] = value.id
        elif isinstance(value, str):
            given[name] = value
        elif value is not None:
            raise TypeError(f"{name} is a {type(value).__name__}; use a str")
    return given


def _is_search(given: dict[str, str]) -> bool:
    return bool(given.keys() - {"label"})


async def jobs(client: Client, queue: str, state: State | None, given: dict[str, str]) -> AsyncIterator[JobStatus]:
    path = f"queues/{segment(queue)}/jobs"
    async for job in client.items(path, may_be_absent=True, is_search=_is_search(given), state=state, **given):
        yield await with_payload(client, job)


async def redrive(
    client: Client,
    queue: str,
    state: State | None,
    filters: JobFilter,
    *,
    older_than: Duration,
    limit: int | None,
    rate: int | None,
    to: str | None,
    to_origin: bool,
) -> int:
    path = f"queues/{segment(queue)}/redrive"
    request: dict[str, Any] = {**members(filters), "state": state, "rate": rate, "to": to, "page_token": ""}
    request["older_than_ms"] = milliseconds(older_than, "age")
    if to_origin:
        request["to_origin"] = True
    total = 0
    while limit is None or total < limit:
        request["max"] = None if limit is None else limit - total
        page = (await client.call("POST", path, request, key=new_key(), wait=SEARCH_SECONDS)).body
        total += page["count"]
        request["page_token"] = page["next_page_token"]
        if not page["next_page_token"]:
            break
    return total


async def cancel(client: Client, queue: str, state: State | None, filters: JobFilter) -> int:
    given = members(filters)
    if state is None and not given:
        raise TypeError("cancel_jobs needs a state or a filter; call purge to cancel all jobs that wait")
    # Without a state and a search, the server would select only the ready jobs.
    states = (state,) if state or _is_search(given) else _CANCELLABLE
    path = f"queues/{segment(queue)}/cancel"
    total = 0
    for selected in states:
        request: dict[str, Any] = {**given, "state": selected, "page_token": ""}
        while True:
            # The server stores no response for a key, and a repetition skips the jobs that are cancelled.
            page = (await client.call("POST", path, request, wait=CANCEL_SECONDS)).body
            total += page["count"]
            request["page_token"] = page["next_page_token"]
            if not page["next_page_token"]:
                break
    return total

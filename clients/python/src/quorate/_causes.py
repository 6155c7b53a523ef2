"""The failed jobs of a queue, grouped by their errors."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any, overload

from ._client import Client, segment
from ._time import parse_instant


@dataclass(frozen=True)
class Cause:
    """The failed jobs whose errors differ only in numbers and IDs. Pass it as `cause` to select them."""

    id: str
    text: str
    """The error, with `#` in place of numbers and IDs."""
    origin: str | None
    """For dead letters, the queue from which they came."""
    dead: int
    retrying: int
    """The number of jobs that wait for another attempt."""
    dead_letters: int
    """The number of jobs that wait in this queue because they have died in `origin`."""
    example_job_id: str
    example_error: str
    first_at: datetime
    last_at: datetime

    @property
    def jobs(self) -> int:
        """The number of all its jobs."""
        return self.dead + self.retrying + self.dead_letters


@dataclass(frozen=True)
class Causes:
    """The causes of a queue. Iterating and indexing use `items`."""

    items: list[Cause]
    """The causes, of which the first has the most jobs."""
    other_jobs: int
    """The number of failed jobs whose causes are not listed, because there are too many."""

    def __iter__(self) -> Iterator[Cause]:
        return iter(self.items)

    @overload
    def __getitem__(self, index: int) -> Cause: ...

    @overload
    def __getitem__(self, index: slice) -> list[Cause]: ...

    def __getitem__(self, index: int | slice) -> Cause | list[Cause]:
        return self.items[index]

    def __len__(self) -> int:
        return len(self.items)


def _cause(item: Mapping[str, Any]) -> Cause:
    return Cause(
        id=item["id"],
        text=item["text"],
        origin=item["origin"],
        dead=item["dead"],
        retrying=item["retrying"],
        dead_letters=item["dead_letters"],
        example_job_id=item["example_job_id"],
        example_error=item["example_error"],
        first_at=parse_instant(item["first_at"]),
        last_at=parse_instant(item["last_at"]),
    )


def _merged(cause: Cause, later: Cause) -> Cause:
    return replace(
        later if later.last_at >= cause.last_at else cause,
        dead=cause.dead + later.dead,
        retrying=cause.retrying + later.retrying,
        dead_letters=cause.dead_letters + later.dead_letters,
        first_at=min(cause.first_at, later.first_at),
    )


async def causes(client: Client, queue: str) -> Causes:
    """Each page covers a part of the jobs, so a cause can be on several."""
    found: dict[str, Cause] = {}
    other_jobs = 0
    async for page in client.pages(f"queues/{segment(queue)}/causes", {}, may_be_absent=True, is_search=True):
        other_jobs += page["other_jobs"]
        for cause in map(_cause, page["items"]):
            found[cause.id] = _merged(found[cause.id], cause) if cause.id in found else cause
    return Causes(sorted(found.values(), key=lambda cause: -cause.jobs), other_jobs)

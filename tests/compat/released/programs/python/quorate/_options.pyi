"""What a producer passes: jobs with their options, and schedules."""
from __future__ import annotations
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime, timedelta, timezone
from typing import TYPE_CHECKING, Any, Literal, TypedDict
from ._blobs import Blob
from ._json import pack
from ._time import Duration, instant, milliseconds, seconds
if TYPE_CHECKING:
    from typing_extensions import Unpack
Resources = Mapping[str, int | str | Sequence[str]]

class JobOptions(TypedDict, total=False):
    """The keyword arguments of `Queue.enqueue`. None means the default."""
    dedupe_key: str | None
    'If a job has this key already, no job is added, and the ID of that job is returned.'
    dedupe: Literal['begun', 'final'] | Duration | None
    'How long the key applies: until the job has begun, until it is final, or for a time. Default: while it is stored.'
    priority: int | None
    '0 (first) to 15. The default is 8.'
    delay: Duration | None
    not_before: datetime | None
    deadline: datetime | None
    'The job is dead unless its first attempt begins before this time.'
    max_attempts: int | None
    timeout: Duration | None
    'The time limit of each attempt. The default is the setting of the queue, and 0 means no limit.'
    depends_on: Sequence[str] | None
    'Up to 64 IDs of jobs and batches that must be completed first.'
    inputs: Sequence[Blob] | None
    labels: Mapping[str, str] | None
    concurrency_key: str | None
    fairness_key: str | None
    weight: int | None
    requires: Resources | None
    idempotent: bool | None

def _dedupe(dedupe: str | Duration) -> dict[str, object]:
    ...

def _after(delay: Duration) -> str | None:
    ...

def _inputs(files: Sequence[Blob]) -> list[Blob]:
    ...
_FIELDS: dict[str, tuple[str, Callable[[Any], object]]] = {'dedupe': ('dedupe', _dedupe), 'delay': ('not_before', _after), 'not_before': ('not_before', lambda moment: instant(moment, 'not_before')), 'deadline': ('deadline', lambda moment: instant(moment, 'deadline')), 'timeout': ('timeout_ms', lambda timeout: milliseconds(timeout, 'timeout')), 'inputs': ('inputs', _inputs), 'labels': ('labels', dict), 'requires': ('requires', dict)}

class NewJob:
    """A payload with its own options, for `Queue.enqueue_many` and `Queue.enqueue_batch`."""

    def __init__(self, payload: object, **options: Unpack[JobOptions]) -> None:
        if (unknown := (options.keys() - JobOptions.__optional_keys__)):
            raise TypeError(f"a job has no option {min(unknown)!r}; it has {', '.join(JobOptions.__annotations__)}")
        self.payload = payload
        self.options: JobOptions = options

def new_job(item: object, shared: JobOptions) -> NewJob:
    ...

def document(job: NewJob) -> dict[str, object]:
    ...

class Schedule:
    """Enqueues a job at each tick of a cron expression. The cluster does this, also while no Python process runs.

    `name` is unique in the cluster, and by default that of the queue. `timezone` is a name such as "Europe/Berlin".
    `missed` selects which ticks run if they are more than a minute late, and `overlap` what a tick does while the job
    of the last one is not final.
    """

    def __init__(self, cron: str, payload: object=None, *, name: str | None=None, timezone: str='UTC', missed: Literal['one', 'skip', 'all']='one', overlap: Literal['allow', 'hold', 'skip']='allow', **options: Unpack[JobOptions]) -> None:
        self.name = name
        job = document(NewJob(payload, **options))
        self._fields = {'cron': cron, 'timezone': str(timezone), 'missed': missed, 'overlap': overlap, 'job': job}

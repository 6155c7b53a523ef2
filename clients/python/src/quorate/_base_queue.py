"""What `Queue` and `AsyncQueue` have in common: their arguments, and their workers."""

import ssl
from collections.abc import Callable, Sequence
from typing import Any, ClassVar, TypeVar, overload

from ._client import Client
from ._holder import Options
from ._hooks import Hook
from ._io import BLOCKING, Io
from ._options import NewJob, Resources, Schedule, new_job
from ._time import Duration, seconds
from ._worker import Worker

Result = TypeVar("Result")


class BaseQueue:
    _io: ClassVar[Io] = BLOCKING

    def __init__(
        self,
        name: str,
        servers: str | Sequence[str] | None = None,
        *,
        token: str | None = None,
        ssl_context: ssl.SSLContext | None = None,
        timeout: Duration = 10.0,
        hooks: Sequence[Hook] = (),
    ) -> None:
        self.name = name
        self._client = Client.create(servers, 7072, token, ssl_context, timeout, self._io)
        self._hooks = tuple(hooks)
        if not all(isinstance(hook, Hook) for hook in self._hooks):
            raise TypeError("a hook has the wrong type; pass instances of subclasses of quorate.Hook")

    @overload
    def worker(self, handler: Callable[[Any], Result], /) -> Worker[Result]: ...

    @overload
    def worker(
        self,
        /,
        *,
        slots: int = 1,
        lease: Duration | None = None,
        grace: Duration = 5.0,
        name: str | None = None,
        provides: Resources | None = None,
        schedule: str | Schedule | Sequence[Schedule] = (),
    ) -> Callable[[Callable[[Any], Result]], Worker[Result]]: ...

    def worker(
        self,
        handler: Callable[[Any], Result] | None = None,
        /,
        *,
        slots: int = 1,
        lease: Duration | None = None,
        grace: Duration = 5.0,
        name: str | None = None,
        provides: Resources | None = None,
        schedule: str | Schedule | Sequence[Schedule] = (),
    ) -> Worker[Result] | Callable[[Callable[[Any], Result]], Worker[Result]]:
        """A decorator that turns a function into a `Worker` of this queue.

        A plain function receives a `Job` in a thread, and an async one an `AsyncJob` in a task. `slots` is the number
        of jobs that run at the same time. `lease` is the time after which another worker gets the job of one that has
        died, by default the setting of the queue. `grace` is the time for which running jobs can continue during a
        shutdown. The worker stores each `schedule` when it starts.
        """
        if not 1 <= slots <= 1000:
            raise ValueError("slots is out of range; use 1 to 1000")
        if handler is not None and not callable(handler):
            raise TypeError("worker takes only keyword arguments; write for example @queue.worker(slots=4)")
        lease, grace = None if lease is None else seconds(lease, "lease"), seconds(grace, "grace")
        options = Options(self._client.using(BLOCKING), self.name, lease, grace, name, provides, _schedules(schedule))

        def decorate(function: Callable[[Any], Result]) -> Worker[Result]:
            worker = Worker(function, options)
            worker._slots, worker._hooks = slots, self._hooks
            return worker

        return decorate if handler is None else decorate(handler)

    @staticmethod
    def _join(queue: "BaseQueue | str | None", payload: object) -> tuple[str, NewJob] | None:
        if queue is None and payload is not None:
            raise TypeError("join_payload needs join, which is the queue of the join job")
        if not isinstance(queue, (BaseQueue, str, type(None))):
            raise TypeError(f"join is a {type(queue).__name__}; pass the queue of the join job, or its name")
        return None if queue is None else (queue if isinstance(queue, str) else queue.name, new_job(payload, {}))


def _schedules(schedule: str | Schedule | Sequence[Schedule]) -> list[Schedule]:
    items: Sequence[Any] = schedule if isinstance(schedule, (list, tuple)) else [schedule]
    if not all(isinstance(item, (str, Schedule)) for item in items):
        raise TypeError('the schedule has the wrong type; use a cron expression such as "*/5 * * * *", or a Schedule')
    schedules = [Schedule(item) if isinstance(item, str) else item for item in items]
    if len({it.name for it in schedules}) < len(schedules):
        raise ValueError("two schedules have the same name; give each its own with Schedule(..., name=...)")
    return schedules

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
Result = TypeVar('Result')

class BaseQueue:
    _io: ClassVar[Io] = BLOCKING

    def __init__(self, name: str, servers: str | Sequence[str] | None=None, *, token: str | None=None, ssl_context: ssl.SSLContext | None=None, timeout: Duration=10.0, hooks: Sequence[Hook]=()) -> None:
        self.name = name
        self._client = Client.create(servers, 7072, token, ssl_context, timeout, self._io)
        self._hooks = tuple(hooks)
        if not all((isinstance(hook, Hook) for hook in self._hooks)):
            raise TypeError('a hook has the wrong type; pass instances of subclasses of quorate.Hook')

    @overload
    def worker(self, handler: Callable[[Any], Result], /) -> Worker[Result]:
        ...

    @overload
    def worker(self, /, *, slots: int=1, lease: Duration | None=None, grace: Duration=5.0, name: str | None=None, provides: Resources | None=None, schedule: str | Schedule | Sequence[Schedule]=()) -> Callable[[Callable[[Any], Result]], Worker[Result]]:
        ...

    def worker(self, handler: Callable[[Any], Result] | None=None, /, *, slots: int=1, lease: Duration | None=None, grace: Duration=5.0, name: str | None=None, provides: Resources | None=None, schedule: str | Schedule | Sequence[Schedule]=()) -> Worker[Result] | Callable[[Callable[[Any], Result]], Worker[Result]]:
        ...

    @staticmethod
    def _join(queue: 'BaseQueue | str | None', payload: object) -> tuple[str, NewJob] | None:
        ...

def _schedules(schedule: str | Schedule | Sequence[Schedule]) -> list[Schedule]:
    ...

"""Calls a handler for one attempt, and turns whatever it does into an outcome."""
import inspect
import os
import threading
from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager, AsyncExitStack, suppress
from typing import Any
from . import _blobs
from ._annotations import is_async, payload_reader
from ._attempt import Attempt, Outcome
from ._blobs import blobs_of
from ._client import Client, log
from ._errors import Cancelled, Dead, Retry, Unavailable
from ._exceptions import cancelled_at_end, exit_if_forked, failure, outcome_of, verdict_of
from ._hooks import Hook
from ._io import BLOCKING, ON_LOOP
from ._job import AsyncJob, BaseJob, Job
from ._json import pack, to_json, unpack
from ._large import ALWAYS_FITS, fit_result, return_delay
from ._typed import Mismatch
NO_INPUTS = 'the inputs are unavailable: '

class Handler:
    """A function of the application with its hooks. `is_stopping` returns whether the worker shuts down."""

    def __init__(self, function: Callable[[Any], Any], client: Client, hooks: Sequence[Hook], is_stopping: Callable[[], bool]) -> None:
        self._function, self._hooks, self._is_stopping = (function, hooks, is_stopping)
        self.is_async = is_async(function)
        self._client = client.using(ON_LOOP if self.is_async else BLOCKING)
        self._read = payload_reader(function)
        self._process = os.getpid()

    async def execute(self, attempt: Attempt) -> Outcome:
        ...

    def _is_interruption(self, error: BaseException) -> bool:
        ...

    async def execute_on_loop(self, attempt: Attempt) -> Outcome:
        ...

    async def _outcome(self, attempt: Attempt) -> Outcome:
        ...

    async def _receive(self, attempt: Attempt) -> BaseJob[Any]:
        ...

    async def _call(self, job: BaseJob[Any]) -> object:
        ...

    async def _call_function(self, job: BaseJob[Any]) -> object:
        ...

async def _completion(job: BaseJob[Any], result: object) -> Outcome:
    ...

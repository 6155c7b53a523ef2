"""Reads from a handler whether it is async, and which type its payload has."""
import inspect
import sys
from collections.abc import Callable
from functools import partial
from types import SimpleNamespace
from typing import Any, get_args, get_origin, get_type_hints
from ._job import AsyncJob, BaseJob, Job
from ._typed import Reader, reader
_JOBS = (Job, AsyncJob, BaseJob)

def _unwrapped(function: Any) -> Any:
    ...

def is_async(function: Callable[..., object]) -> bool:
    ...

def payload_reader(function: Callable[..., object]) -> Reader | None:
    ...

def _reader_of(annotation: Any, function: Callable[..., object]) -> Reader | None:
    ...

def _signature(function: Callable[..., object]) -> inspect.Signature:
    ...

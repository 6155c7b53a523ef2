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
    """Returns the function that a partial or a callable object calls."""
    while isinstance(function, partial):
        function = function.func
    return function if inspect.isroutine(function) or inspect.isclass(function) else type(function).__call__


def is_async(function: Callable[..., object]) -> bool:
    return inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(_unwrapped(function))


def payload_reader(function: Callable[..., object]) -> Reader | None:
    """Finds `T` if a parameter has the annotation `Job[T]`. A decorator may pass others before it."""
    try:
        parameters = _signature(function).parameters.values()
    except (TypeError, ValueError):
        return None
    return next(filter(None, (_reader_of(it.annotation, function) for it in parameters)), None)


def _reader_of(annotation: Any, function: Callable[..., object]) -> Reader | None:
    """No annotation but that of the job must be defined at run time."""
    names = getattr(inspect.unwrap(_unwrapped(function)), "__globals__", {})
    try:
        annotation = get_type_hints(SimpleNamespace(__annotations__={"job": annotation}), names)["job"]
    except Exception as error:
        if "Job[" not in str(annotation):
            return None
        raise TypeError(f"cannot resolve the annotation of the handler: {error}; import it at run time") from error
    # An alias can be a statement `type`.
    annotation = getattr(annotation, "__value__", annotation)
    return reader(get_args(annotation)[0]) if get_origin(annotation) in _JOBS else None


def _signature(function: Callable[..., object]) -> inspect.Signature:
    if sys.version_info >= (3, 14):
        from annotationlib import Format

        return inspect.signature(function, annotation_format=Format.FORWARDREF)
    return inspect.signature(function)

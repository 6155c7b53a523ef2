"""The command `python -m quorate worker MODULE`."""

import argparse
import importlib
import inspect
import logging
import os
import sys
from collections.abc import Sequence
from functools import partial
from types import FunctionType
from typing import Any

from . import _arguments
from ._arguments import LOG_FORMAT, UsageError
from ._client import log
from ._errors import QuorateError
from ._worker import Worker, is_importing


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m quorate", description="Runs the Python workers of Quorate.")
    summary = "run all handlers of modules until Ctrl-C or SIGTERM"
    worker = parser.add_subparsers(required=True, metavar="COMMAND").add_parser(
        "worker", help=summary, description=summary
    )
    worker.add_argument(
        "modules", nargs="+", metavar="MODULE", help="such as app or shop.jobs; app:mail is one handler"
    )
    _arguments.add(worker, "jobs")
    worker.add_argument("--log-level", choices=["debug", "info", "warning", "error"], default="info")
    return parser


def _workers_of(target: str) -> list[Worker[Any]]:
    name, _, only = target.partition(":")
    if name.endswith(".py"):
        name = os.path.normpath(name[:-3]).replace(os.sep, ".")
    missing = UsageError(f"there is no module {name!r}; run the command in the directory from which you import it")
    if not name or name.startswith("."):
        raise missing
    importing = is_importing.set(True)
    try:
        module = importlib.import_module(name)
    except ModuleNotFoundError as error:
        if error.name and f"{name}.".startswith(f"{error.name}."):
            raise missing from None
        raise
    finally:
        is_importing.reset(importing)
    for key, it in vars(module).items():
        if type(it) is FunctionType and isinstance(inspect.unwrap(it), Worker):
            raise UsageError(f"{name}:{key} has a decorator above @queue.worker, which would not run; move it below")
    workers = [it for key, it in vars(module).items() if issubclass(type(it), Worker) and only in ("", key)]
    if not workers:
        raise UsageError(f"{target} has no handler; define or import one there, with the decorator @queue.worker()")
    return workers


def load(targets: Sequence[str], log_level: str) -> list[Worker[Any]]:
    """Imports the application. A log that it has set up stays as it is."""
    workers = list(dict.fromkeys(worker for target in targets for worker in _workers_of(target)))
    logging.basicConfig(level=log_level.upper(), format=LOG_FORMAT)
    return workers


def main() -> int:
    parser = _parser()
    arguments = parser.parse_args()
    load_workers = partial(load, arguments.modules, arguments.log_level)
    try:
        _arguments.check(vars(arguments))
        workers = load_workers()
    except UsageError as error:
        parser.error(str(error))
    log.info("working on %s", ", ".join(worker._options.queue for worker in workers))
    try:
        _arguments.run(vars(arguments), workers, load_workers)
    except QuorateError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    return 0

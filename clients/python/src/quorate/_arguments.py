"""The options that `python -m quorate worker` and `manage.py quorate_worker` have in common."""

import argparse
from collections.abc import Mapping, Sequence
from typing import Any

from ._child import Load
from ._processes import run_in_processes
from ._worker import Worker, run_workers

COUNT_MAX = 1000
LOG_FORMAT = "%(asctime)s %(levelname)s %(name)s: %(message)s"


class UsageError(Exception):
    pass


def add(parser: argparse.ArgumentParser, unit: str, group: "argparse._ArgumentGroup | None" = None) -> None:
    """`unit` is the word of the command for jobs, and `group` has its alternatives to processes."""
    (group or parser).add_argument(
        "--processes",
        type=int,
        metavar="N",
        help=f"run N {unit} at a time in total, each in a process that is killed at the time limit, and not in threads",
    )
    parser.add_argument(
        "--replace-after",
        type=int,
        metavar="N",
        help=f"replace each of the --processes after N {unit}, which frees its memory",
    )


def check(options: Mapping[str, Any]) -> None:
    """Raises `UsageError`."""
    for name in "threads", "processes":
        if options.get(name) is not None and not 1 <= options[name] <= COUNT_MAX:
            raise UsageError(f"--{name} is out of range; use 1 to {COUNT_MAX}")
    if options["replace_after"] is not None:
        if options["replace_after"] < 1:
            raise UsageError("--replace-after is out of range; use at least 1")
        if not options["processes"]:
            raise UsageError("--replace-after cannot free the memory of threads; use it with --processes N")


def run(options: Mapping[str, Any], workers: Sequence[Worker[Any]], load: Load) -> None:
    """Runs the workers that `load` has returned. A second Ctrl-C ends the program without a traceback."""
    try:
        if options["processes"]:
            run_in_processes(load, workers, options["processes"], options["replace_after"])
        else:
            run_workers(workers)
    except KeyboardInterrupt:
        raise SystemExit(130) from None

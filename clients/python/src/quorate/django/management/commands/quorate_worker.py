"""The command `manage.py quorate_worker`."""

from __future__ import annotations

import logging
import math
from functools import partial
from typing import Any, NamedTuple

import django
from django.apps import apps
from django.conf import settings
from django.core.management.base import BaseCommand, CommandError, CommandParser
from django.db import connections

from .... import Queue, QuorateError, Worker, _arguments
from ...._attempt import LEASE_MIN
from ...._client import default_name, log
from ..._runner import Runner
from ..._tasks import task_backends
from ...backends import QuorateBackend

# A blocking task cannot be cancelled, so it gets most of the 30 seconds that Kubernetes allows a process.
GRACE_SECONDS = 25.0


class _Plan(NamedTuple):
    """What a child process needs to create the same workers."""

    backend: str
    queues: list[str]
    name: str
    threads: int
    lease: float | None
    grace: float
    verbosity: int


class Command(BaseCommand):
    help = "Runs the tasks that are stored in Quorate until Ctrl-C or SIGTERM."

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("queues", nargs="*", metavar="QUEUE", help="default: all QUEUES of the backend")
        parser.add_argument("--backend", default="default", metavar="ALIAS", help="the key in the setting TASKS")
        pool = parser.add_mutually_exclusive_group()
        pool.add_argument("--threads", type=int, metavar="N", help="run N tasks of each queue at a time (default: 1)")
        _arguments.add(parser, "tasks", pool)
        parser.add_argument(
            "--lease",
            type=float,
            metavar="SECONDS",
            help="the time after which the tasks of a killed worker return (default: that of the queue, 30)",
        )
        parser.add_argument(
            "--grace",
            type=float,
            default=GRACE_SECONDS,
            metavar="SECONDS",
            help="the time for which running tasks can continue during a shutdown (default: %(default)g)",
        )

    def handle(self, *_: object, **options: Any) -> None:
        plan = _plan(options)
        workers = _load(plan)
        # The checks may have opened connections, which this thread does not use again.
        connections.close_all()
        log.info("worker %s runs the tasks of %s", plan.name, ", ".join(plan.queues))
        try:
            _arguments.run(options, workers, partial(_load, plan))
        except QuorateError as error:
            raise CommandError(str(error)) from error


def _plan(options: dict[str, Any]) -> _Plan:
    try:
        _arguments.check(options)
    except _arguments.UsageError as error:
        raise CommandError(str(error)) from None
    for name, least in ("lease", LEASE_MIN), ("grace", 0):
        if options[name] is not None and not least <= options[name] < math.inf:
            raise CommandError(f"--{name} is out of range; use at least {least:g} seconds")
    alias = options["backend"]
    queues = _queues(alias, options["queues"])
    threads = options["threads"] or 1
    return _Plan(alias, queues, default_name(), threads, options["lease"], options["grace"], options["verbosity"])


def _queues(alias: str, names: list[str]) -> list[str]:
    if alias not in task_backends or not isinstance(backend := task_backends[alias], QuorateBackend):
        path = f"{QuorateBackend.__module__}.{QuorateBackend.__name__}"
        raise CommandError(f"TASKS[{alias!r}] does not have the BACKEND {path!r}; set it, or pass another --backend")
    if not names and not backend.queues:
        raise CommandError(f"TASKS[{alias!r}] has no QUEUES; pass the names of the queues as arguments")
    if backend.queues and (unknown := set(names) - backend.queues):
        raise CommandError(
            f"TASKS[{alias!r}] has no queue {min(unknown)!r}; it has {', '.join(sorted(backend.queues))}"
        )
    return sorted(set(names) or backend.queues)


def _load(plan: _Plan) -> list[Worker[Any]]:
    """Also runs in each child process, which has not set up Django yet."""
    if not apps.ready:
        django.setup()
    _set_up_log(plan.verbosity)
    backend: Any = task_backends[plan.backend]
    queues = [backend._options.queue(Queue, name) for name in plan.queues]
    return [
        queue.worker(slots=plan.threads, lease=plan.lease, grace=plan.grace, name=plan.name)(
            Runner(backend, queue, plan.name)
        )
        for queue in queues
    ]


def _set_up_log(verbosity: int) -> None:
    """Without `DEBUG`, the default of Django prints not even a failed task. A log of the project stays as it is."""
    if settings.LOGGING or logging.root.handlers:
        return
    logging.basicConfig(level="INFO" if verbosity else "WARNING", format=_arguments.LOG_FORMAT)
    logger = logging.getLogger("django")
    logger.setLevel(logging.NOTSET)
    for handler in [it for it in logger.handlers if it.name == "console"]:
        logger.removeHandler(handler)

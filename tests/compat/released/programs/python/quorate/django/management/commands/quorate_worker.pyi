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
    help = 'Runs the tasks that are stored in Quorate until Ctrl-C or SIGTERM.'

    def add_arguments(self, parser: CommandParser) -> None:
        ...

    def handle(self, *_: object, **options: Any) -> None:
        ...

def _plan(options: dict[str, Any]) -> _Plan:
    ...

def _queues(alias: str, names: list[str]) -> list[str]:
    ...

def _load(plan: _Plan) -> list[Worker[Any]]:
    ...

def _set_up_log(verbosity: int) -> None:
    ...

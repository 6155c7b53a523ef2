"""The options that `python -m quorate worker` and `manage.py quorate_worker` have in common."""
import argparse
from collections.abc import Mapping, Sequence
from typing import Any
from ._child import Load
from ._processes import run_in_processes
from ._worker import Worker, run_workers
COUNT_MAX = 1000
LOG_FORMAT = '%(asctime)s %(levelname)s %(name)s: %(message)s'

class UsageError(Exception):
    pass

def add(parser: argparse.ArgumentParser, unit: str, group: 'argparse._ArgumentGroup | None'=None) -> None:
    ...

def check(options: Mapping[str, Any]) -> None:
    ...

def run(options: Mapping[str, Any], workers: Sequence[Worker[Any]], load: Load) -> None:
    ...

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
    ...

def _workers_of(target: str) -> list[Worker[Any]]:
    ...

def load(targets: Sequence[str], log_level: str) -> list[Worker[Any]]:
    ...

def main() -> int:
    ...

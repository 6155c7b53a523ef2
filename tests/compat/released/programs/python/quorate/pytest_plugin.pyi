"""The pytest fixture `quorate_server`, which gives a test a private `quorate dev`.

pytest loads this module in every run, so it has no hooks, and does nothing until a test requests the fixture.
"""
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple
import pytest
from ._servers import redirects
__all__ = ['Server', 'private_server', 'quorate_server']
_START_TIMEOUT = 30.0
_APIS = {7072: 'the work queue', 7071: 'leader election', 7073: 'scatter/gather'}

class Server(NamedTuple):
    """The addresses of a private server, each as `http://127.0.0.1:PORT`."""
    work_queue: str
    leader_election: str
    scatter_gather: str

@pytest.fixture
def quorate_server() -> Iterator[Server]:
    ...

@contextmanager
def private_server() -> Iterator[Server]:
    ...

def _find_program() -> str:
    ...

@contextmanager
def _dev(program: str, directory: Path) -> Iterator[Server]:
    ...

@contextmanager
def _process(command: list[str], **options: Any) -> Iterator['subprocess.Popen[bytes]']:
    ...

def _wait_until_ready(program: str, server: 'subprocess.Popen[bytes]', log: Path) -> Server:
    ...

"""Reads token files by the same rules as the program `quorate`."""
import logging
import os
import stat
log = logging.getLogger('quorate')
_reported: set[str] = set()

def read_token(path: str) -> str:
    ...

def _encoding(content: bytes) -> str:
    ...

def _is_public(file: int) -> bool:
    ...

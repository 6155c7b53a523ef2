"""Maps the names that Celery and Django allow for queues to those of Quorate."""
import hashlib
import json
import re
from collections.abc import Sequence
NAME_BYTES_MAX = 128
_DIGEST_LENGTH = 16
_NAMESPACE_TEXT_MAX, _NAMESPACE_DIGEST_LENGTH = (48, 8)
_VALID = re.compile(f'[a-z0-9][a-z0-9._-]{{,{NAME_BYTES_MAX - 1}}}')
_MAPPED = re.compile(f'.*--[0-9a-f]{{{_DIGEST_LENGTH}}}')

def queue_name(name: str) -> str:
    ...

def namespace(prefixes: Sequence[str], virtual_host: str) -> str:
    ...

def _readable(name: str) -> str:
    ...

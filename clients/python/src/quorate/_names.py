"""Maps the names that Celery and Django allow for queues to those of Quorate."""

import hashlib
import json
import re
from collections.abc import Sequence

NAME_BYTES_MAX = 128

_DIGEST_LENGTH = 16
# The parts of a namespace, which leave room for the name of a queue.
_NAMESPACE_TEXT_MAX, _NAMESPACE_DIGEST_LENGTH = 48, 8
_VALID = re.compile(rf"[a-z0-9][a-z0-9._-]{{,{NAME_BYTES_MAX - 1}}}")
_MAPPED = re.compile(rf".*--[0-9a-f]{{{_DIGEST_LENGTH}}}")


def queue_name(name: str) -> str:
    """Returns the name in Quorate of a queue of another library.

    A valid name stays. Any other becomes its valid characters and a digest. So does a name that looks like such a
    result, so that two queues never share a name.
    """
    if _VALID.fullmatch(name) and not _MAPPED.fullmatch(name):
        return name
    suffix = "--" + hashlib.sha256(name.encode(errors="surrogatepass")).hexdigest()[:_DIGEST_LENGTH]
    return (_readable(name) or "queue")[: NAME_BYTES_MAX - len(suffix)] + suffix


def namespace(prefixes: Sequence[str], virtual_host: str) -> str:
    """Returns the beginning of the names of an application, or nothing if all arguments are empty.

    It has their valid characters, for people and for the patterns of roles, and then a digest and a dot. The digest
    separates `a:` from `A:`, and the queue `b-c` with the prefix `a-` from the queue `c` with the prefix `a-b-`.
    """
    parts = [*filter(None, prefixes), virtual_host]
    if not any(parts):
        return ""
    words = filter(None, map(_readable, parts))
    text = "".join(f"{word}-" if word[-1].isalnum() else word for word in words)[:_NAMESPACE_TEXT_MAX]
    return f"{text}{hashlib.sha256(json.dumps(parts).encode()).hexdigest()[:_NAMESPACE_DIGEST_LENGTH]}."


def _readable(name: str) -> str:
    return re.sub(r"[^a-z0-9._-]+", "-", name.lower()).lstrip("._-")

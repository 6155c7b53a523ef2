"""Maps the names that Celery and Django allow for queues to those of Quorate."""

import hashlib
import re

NAME_BYTES_MAX = 128

_DIGEST_LENGTH = 16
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
    readable = re.sub(r"[^a-z0-9._-]+", "-", name.lower()).lstrip("._-") or "queue"
    return readable[: NAME_BYTES_MAX - len(suffix)] + suffix

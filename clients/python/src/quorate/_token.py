"""Reads token files by the same rules as the program `quorate`."""

import codecs
import logging
import os
import stat

log = logging.getLogger("quorate")

# The files about which this process has warned.
_reported: set[str] = set()


def read_token(path: str) -> str:
    """Returns the first token of a file with any line ends. Raises `ValueError` if the file is no text."""
    with open(path, "rb") as file:
        content = file.read()
        if path not in _reported and _is_public(file.fileno()):
            _reported.add(path)
            log.warning("%s: every user of this host can read this secret; run `chmod o-r` on the file", path)
    return _decode(path, content).strip().replace("\r", "\n").partition("\n")[0]


def _decode(path: str, content: bytes) -> str:
    """Reads UTF-16 if the file begins with its byte order mark, and otherwise UTF-8."""
    encoding = "utf-16" if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig"
    try:
        text = content.decode(encoding)
    except UnicodeDecodeError:
        # This error contains the token, so it must not become the context of another one.
        text = None
    if text is None:
        raise ValueError(f"{path} is neither UTF-8 nor UTF-16 with a byte order mark; save it as UTF-8")
    if "\0" in text:
        raise ValueError(f"{path} contains a NUL character, as UTF-16 without a byte order mark does; save it as UTF-8")
    return text


def _is_public(file: int) -> bool:
    """A read-only mount, such as a Kubernetes Secret, is an exception, because the mode cannot be changed there."""
    if os.name != "posix" or not os.fstat(file).st_mode & stat.S_IROTH:
        return False
    try:
        return not os.fstatvfs(file).f_flag & os.ST_RDONLY
    except OSError:
        return False

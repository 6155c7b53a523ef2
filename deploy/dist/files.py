"""Writes archives whose bytes depend only on their content and on the time of the commit."""

import io
import os
import subprocess
import tarfile
import time
import zipfile
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

EPOCH = int(os.environ.get("SOURCE_DATE_EPOCH", "0"))
# A zip file has no earlier time than 1980.
ZIP_EPOCH_MIN = 315_532_800


class File(NamedTuple):
    content: bytes
    is_program: bool = False

    @property
    def mode(self) -> int:
        return 0o755 if self.is_program else 0o644


def tree(directory: Path, prefix: str) -> dict[str, File]:
    """Returns the files below a directory, with the prefix in its place."""
    paths = (path for path in directory.rglob("*") if path.is_file())
    return {f"{prefix}/{path.relative_to(directory)}": File(path.read_bytes()) for path in paths}


def compressed(content: bytes) -> bytes:
    return subprocess.check_output([Path(__file__).parents[1] / "images/compress"], input=content)


def tar(files: Mapping[str, File]) -> bytes:
    """It has no entries for directories, so that unpacking it changes neither the owner nor the mode of existing ones."""
    with tarfile.open(fileobj=(output := io.BytesIO()), mode="w") as archive:
        for name, file in sorted(files.items()):
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode, entry.mtime = len(file.content), file.mode, EPOCH
            archive.addfile(entry, io.BytesIO(file.content))
    return output.getvalue()


def write_zip(path: Path, files: Mapping[str, File]) -> None:
    """Keeps the order of the files."""
    with zipfile.ZipFile(path, "w") as archive:
        for name, file in files.items():
            entry = zipfile.ZipInfo(name, time.gmtime(max(EPOCH, ZIP_EPOCH_MIN))[:6])
            entry.external_attr = (0o100000 | file.mode) << 16
            archive.writestr(entry, file.content, zipfile.ZIP_DEFLATED)

"""The release from which a running cluster can upgrade to the present version."""

from dataclasses import dataclass
from pathlib import Path

from support import ROOT

VERSION = "0.1.3"
COMMIT = "e6c2114b"
# The highest machine level of its work queue, which is the lowest at which the present version serves.
LEVEL = 4
# A restore keeps the level of its backup, so these give a cluster of the release each earlier level.
BACKUPS = {
    level: ROOT / f"tests/corpus/{version}/work-queue/backup"
    for level, version in ((1, "0.1.0"), (2, "0.1.1"), (3, "0.1.2"))
}


@dataclass(frozen=True)
class Build:
    """The programs and the clients of the release."""

    quorate: Path
    # The directory clients/python.
    python: Path
    # The directory with the programs `load` and `quickstart`, if they were built.
    rust: Path | None

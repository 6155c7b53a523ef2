"""The wheel `quorate-cli`, which installs the command line into an environment of Python.

Format: https://packaging.python.org/en/latest/specifications/binary-distribution-format/
"""

import base64
import hashlib
from collections.abc import Mapping
from pathlib import Path

from files import File, write_zip

LICENSES = ("LICENSE-APACHE", "LICENSE-MIT")
METADATA = """\
Metadata-Version: 2.4
Name: quorate-cli
Version: {version}
Summary: The command line and the servers of Quorate: leader election, a work queue, and scatter/gather
License-Expression: MIT OR Apache-2.0
License-File: LICENSE-APACHE
License-File: LICENSE-MIT
Project-URL: Repository, https://github.com/quorate/quorate
Classifier: Operating System :: POSIX :: Linux
Description-Content-Type: text/markdown

The program `quorate` of [Quorate](https://github.com/quorate/quorate). `quorate dev` starts a server for development.
The Python package is `quorate-client`, whose extra `cli` installs both.
"""


def write(to: Path, version: str, arch: str, programs: Mapping[str, File], boms: Mapping[str, File]) -> None:
    """The programs are static, so they run with each C library."""
    name, platforms = f"quorate_cli-{version}", [f"manylinux_2_17_{arch}", f"musllinux_1_1_{arch}"]
    info, tags = f"{name}.dist-info", "".join(f"Tag: py3-none-{platform}\n" for platform in platforms)
    files = {f"{name}.data/scripts/{program}": file for program, file in programs.items()}
    files |= {f"{info}/licenses/{license}": File(Path(license).read_bytes()) for license in LICENSES}
    files |= {f"{info}/sboms/{bom}": file for bom, file in boms.items()}
    files[f"{info}/METADATA"] = File(METADATA.format(version=version).encode())
    files[f"{info}/WHEEL"] = File(f"Wheel-Version: 1.0\nGenerator: quorate\nRoot-Is-Purelib: false\n{tags}".encode())
    record = "".join(f"{path},sha256={_digest(file)},{len(file.content)}\n" for path, file in files.items())
    files[f"{info}/RECORD"] = File(f"{record}{info}/RECORD,,\n".encode())
    write_zip(to / f"{name}-py3-none-{'.'.join(platforms)}.whl", files)


def _digest(file: File) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(file.content).digest()).rstrip(b"=").decode()

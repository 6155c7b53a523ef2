"""Tiny images on a real container engine. Each has a unique name, so that the engine can have other users."""

import os
import shutil
import subprocess
import sys
import uuid
from contextlib import ExitStack
from pathlib import Path

from support import ROOT, TIMEOUT, run

PROGRAMS = ("sh", "cat", "dd", "env", "id", "mv", "sleep", "tr")


def find_program(name: str) -> str:
    return os.path.abspath(shutil.which(name) or sys.exit(f"install {name} first"))


class Engine:
    """Removes its images when the stack is closed."""

    def __init__(self, stack: ExitStack, program: str, base: Path) -> None:
        self.program, self.base = find_program(program), base
        self.tags: list[str] = []
        stack.callback(lambda: self.clean_up("rmi", *self.tags))
        self.files = self.pack({f"/bin/{it}": it for it in PROGRAMS} | {"/opt/tools/show": "printenv"})

    def __call__(self, *arguments: object) -> str:
        return run(self.program, *arguments).strip()

    def clean_up(self, *arguments: str) -> None:
        subprocess.run([self.program, *arguments], capture_output=True, timeout=TIMEOUT, check=False)

    def pack(self, programs: dict[str, str]) -> Path:
        """Returns a root file system that has a program of this host at each path."""
        tar = self.base / f"{uuid.uuid4()}.tar"
        run(ROOT / "deploy/images/pack-host-files.sh", tar, *(f"{find_program(v)}={k}" for k, v in programs.items()))
        return tar

    def new_tag(self) -> str:
        # An unexpected pull stays on this host.
        self.tags.append(tag := f"127.0.0.1:1/quorate-test:{uuid.uuid4().hex}")
        return tag

    def image(self, *instructions: str, files: Path | None = None) -> str:
        """Imports an image with these lines of a Dockerfile, and returns its name."""
        self("import", *(f"--change={it}" for it in instructions), files or self.files, tag := self.new_tag())
        return tag

    def containers(self, directory: Path) -> set[str]:
        """Returns the running and the stopped containers of the workers in or below this directory."""
        label = "dev.quorate.work-dir"
        lines = self("ps", "--all", f"--filter=label={label}", "--format={{.ID}} {{.Labels}}").splitlines()
        return {line.split()[0] for line in lines if str(directory) in line}

    def remove_containers(self, directory: Path) -> None:
        if left := self.containers(directory):
            self.clean_up("rm", "--force", *left)

"""A directory with pipelines, whose commands get the same keys in the cache on each host."""

import json
import shutil
import subprocess
import tempfile
from contextlib import ExitStack, chdir
from pathlib import Path
from typing import Any

from support import run, spawn, until


class Project:
    """The current directory, until the stack is closed.

    Each job appends a line to `$HOME/calls`. The file `$HOME/faults` makes some jobs fail or hang. `HOME` is the only variable
    that reaches a command without entering its key.
    """

    def __init__(self, stack: ExitStack, quorate: Path) -> None:
        self.stack = stack
        self.home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.directory = self.home / "project"
        self.use(quorate)
        self.calls = self.home / "calls"
        self.calls.touch()
        self.directory.mkdir()
        stack.enter_context(chdir(self.directory))

    def use(self, quorate: Path) -> None:
        """Sets the program of the following commands."""
        # A key covers LANG, and each program that is not in a directory of the system. The tests set the same values.
        self.program = ["env", f"HOME={self.home}", "LANG=C", "PATH=/usr/bin:/bin", quorate]

    def run(self, *arguments: object) -> list[str]:
        """Runs a command that must succeed, and returns the sorted calls of its jobs."""
        self.calls.write_text("")
        run(*self.program, *arguments)
        return sorted(self.calls.read_text().splitlines())

    def spawn(self, *arguments: object) -> "subprocess.Popen[bytes]":
        return spawn(self.stack, [*self.program, *arguments], self.home / "log")

    def kill_during(self, call: str, *arguments: object) -> None:
        """Runs a command with faults, and kills it when a job has made this call."""
        self.calls.write_text("")
        faults = self.home / "faults"
        faults.touch()
        process = self.spawn(*arguments)
        until("the job hangs", lambda: call in self.calls.read_text().splitlines())
        process.kill()
        process.wait()
        faults.unlink()

    def last_run(self, pipeline: str) -> dict[str, Any]:
        """Returns the fields of the last local run that do not depend on the time."""
        view = json.loads(run(*self.program, "pipeline", "get", pipeline, "--local", "-o", "json"))
        return {name: view[name] for name in ("id", "key", "state", "version", "items")}

    def results(self, directory: str) -> dict[str, str]:
        """Returns the files below a directory of `--to`, without its records."""
        files = sorted(Path(directory).rglob("[!.]*"))
        return {str(file): file.read_text() for file in files if file.is_file()}

    def copy_to(self, out: Path) -> None:
        # The .gitignore of the state would hide it from git, which cannot store a socket.
        shutil.copytree(self.directory, out, ignore=shutil.ignore_patterns(".gitignore", "socket"))

"""One bash in namespaces of its own, so that a guide can use the default ports, and leaves no process behind."""

import os
import re
import select
import shlex
import subprocess
from dataclasses import dataclass
from pathlib import Path

# bash reports a background job that a signal has ended. A reader sees that at some later prompt.
JOB_NOTICE = re.compile(
    r"^(?:bash: line \d+: +\d+|\[\d+\][-+ ]) +(?:Killed|Terminated|Done|Exit \d+).*\n", re.MULTILINE
)
AS_ROOT = [] if os.geteuid() == 0 else ["--map-root-user"]
# Runs a program without a network. Its descendants end with it.
UNSHARE = ["unshare", *AS_ROOT, "--net", "--pid", "--mount-proc", "--kill-child"]


@dataclass
class Result:
    status: int
    output: str


class Shell:
    """Runs commands in `scratch/home`, and keeps their output next to that directory."""

    def __init__(self, scratch: Path, environment: dict[str, str]) -> None:
        self.scratch = scratch
        self.commands = 0
        (scratch / "home").mkdir()
        self.process = subprocess.Popen(
            [*UNSHARE, "bash"],
            cwd=scratch / "home",
            env=environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
        )
        # With job control, as in a terminal, each background job has its own process group and receives SIGINT.
        loopback = self.run("set -m -o pipefail; ip link set lo up", timeout_s=30)
        if loopback.status != 0:
            raise OSError(f"the network namespace has no loopback: {loopback.output}")

    def run(self, command: str, timeout_s: float) -> Result:
        """Runs a command without a terminal. The output has both its stdout and its stderr."""
        assert self.process.stdin and self.process.stdout
        self.commands += 1
        output = self.scratch / f"output-{self.commands}"
        self.process.stdin.write(f"{{ {command}\n}} < /dev/null &> {shlex.quote(str(output))}; echo $?\n")
        self.process.stdin.flush()
        if not select.select([self.process.stdout], [], [], timeout_s)[0]:
            raise TimeoutError(f"still running after {timeout_s} s:\n$ {command}\n{output.read_text()}")
        status = self.process.stdout.readline()
        if not status:
            raise OSError(f"bash has ended at this command, or unshare could not start it:\n$ {command}")
        return Result(int(status), JOB_NOTICE.sub("", output.read_text()))

    def close(self) -> None:
        """Ends bash, with which the kernel ends all processes of its namespace."""
        try:
            self.process.communicate(timeout=5)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.communicate()

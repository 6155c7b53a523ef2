"""The project, the workers and the jobs of one test in containers.py."""

import base64
import json
import os
import shlex
import subprocess
import tempfile
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeAlias

from engines import Engine
from support import ENVIRONMENT, TIMEOUT, Server, spawn, until

Process: TypeAlias = "subprocess.Popen[bytes]"
FILE = "pipeline.json"


@dataclass
class Shared:
    """What all tests use. The variable COLOR is `red` in one image, and `blue` in the other."""

    quorate: Path
    base: Path
    engine: Engine
    server: Server
    red: str
    blue: str


def command_line(pid: int) -> str:
    """Returns nothing for a process that has ended."""
    with suppress(OSError):
        return Path(f"/proc/{pid}/cmdline").read_text(errors="replace")
    return ""


def children(parent: int) -> list[int]:
    found = []
    for stat in (Path(f"/proc/{it}/stat") for it in os.listdir("/proc") if it.isdigit()):
        with suppress(OSError, IndexError):
            if int(stat.read_bytes().rpartition(b")")[2].split()[1]) == parent:
                found.append(int(stat.parent.name))
    return found


def supervisor(worker: Process) -> int:
    [pid] = [it for it in children(worker.pid) if any(name in command_line(it) for name in ("__exec", "quorate-exec"))]
    return pid


class Case:
    """`name` is that of the queue and of the pipeline. The stack ends the processes and the containers."""

    def __init__(self, stack: ExitStack, shared: Shared, name: str) -> None:
        self.stack, self.name, self.quorate = stack, name.replace("_", "-"), shared.quorate
        self.engine, self.server, self.red, self.blue = shared.engine, shared.server, shared.red, shared.blue
        self.base = Path(tempfile.mkdtemp(dir=shared.base))
        self.base.chmod(0o755)
        self.dir, self.log, self.calls = self.base / "project", self.base / "log", self.base / "calls"
        self.dir.mkdir()
        self.log.touch()
        self.calls.touch()
        (self.base / "blobs").mkdir()
        self.env = {"QUORATE_SERVERS": self.server.url, "QUORATE_BLOBS": f"file://{self.base}/blobs"}
        self.env |= {"XDG_CACHE_HOME": str(self.base / "cache"), "TMPDIR": str(self.base)}
        stack.callback(self.engine.remove_containers, self.base)

        # The engine of Quorate records its arguments, and runs the file `fault` before the real one.
        self.fault, wrapper = self.base / "fault", self.base / Path(self.engine.program).name
        calls, fault, real = (shlex.quote(str(it)) for it in (self.calls, self.fault, self.engine.program))
        self.fault.touch()
        wrapper.write_text(f'#!/bin/sh\nprintf "%s\\n" "$*" >> {calls}\n. {fault}\nexec {real} "$@"\n')
        wrapper.chmod(0o755)
        self.engine_option = f"--engine={wrapper}"
        self.local = ("--local", self.engine_option)

    def write(self, name: str, text: str) -> None:
        (self.dir / name).parent.mkdir(parents=True, exist_ok=True)
        (self.dir / name).write_text(text)
        (self.dir / name).chmod(0o755 if text.startswith("#!") else 0o644)

    def define(self, *stages: dict[str, Any], **top: object) -> None:
        """Writes the pipeline file. By default, its image is the red one, and a job has one attempt."""
        top = {"name": self.name, "image": self.red} | top
        top["stages"] = [{"name": "step", "job": {"max_attempts": 1}} | it for it in stages]
        self.write(FILE, json.dumps(top))

    def call(self, *arguments: object, codes: tuple[int, ...] = (0,), stdin: str = "") -> str:
        """Runs `quorate`, which must exit with one of these codes. Returns its stdout and stderr."""
        command, env = [str(it) for it in (self.quorate, *arguments)], ENVIRONMENT | self.env
        done = subprocess.run(
            command, cwd=self.dir, env=env, input=stdin, capture_output=True, text=True, timeout=TIMEOUT, check=False
        )
        self.output = done.stdout + done.stderr
        assert done.returncode in codes, f"{arguments} exited with {done.returncode}:\n{self.output}"
        return self.output

    def result(self, *options: str, item: str = "1") -> str:
        """Runs the pipeline, and returns its only output file, whose name is `text`."""
        out = Path(tempfile.mkdtemp(dir=self.base))
        held = [] if "--local" in options else ["--exit-when-held"]
        self.call("pipeline", "run", FILE, item, f"--to={out}", *held, *options)
        [text] = out.glob("*text")
        return text.read_text()

    def start(self, *arguments: object, out: Path | None = None) -> Process:
        """Starts `quorate` in its own process group, as a terminal does."""
        command = ["setsid", "env", "--default-signal=INT", "-C", self.dir, self.quorate, *arguments]
        return spawn(self.stack, command, self.log, self.env, out)

    def connect(self, subcommand: list[str], *arguments: str) -> Process:
        """Starts a worker, and waits until it asks for jobs."""
        name = f"worker-{os.urandom(8).hex()}"
        worker = self.start(*subcommand, f"--name={name}", *arguments)

        def is_connected() -> bool:
            assert worker.poll() is None, f"the worker has exited with {worker.returncode}"
            return any(it["name"] == name and it["sessions"] for it in self.server.list_all("/v1/workers"))

        until("the worker is connected", is_connected)
        return worker

    def worker(self, *options: str, grace: str = "200ms") -> Process:
        """Starts `quorate work` with the red image. It runs each payload as a script."""
        options += (self.engine_option, f"--image={self.red}", f"--kill-grace={grace}", "--stdout=result")
        return self.connect(["work", self.name], *options, "--", "sh", "-c", '. "$WORK_ITEM_FILE"')

    def stage_worker(self, *options: str) -> Process:
        self.call("pipeline", "apply", FILE)
        return self.connect(["pipeline", "work", FILE], *options)

    def submit(self, script: str, **options: object) -> str:
        payload = base64.b64encode(script.encode()).decode()
        return self.server.enqueue(self.name, payload_base64=payload, max_attempts=1, **options)

    def job(self, job: str) -> Any:
        return self.server.api(f"GET /v1/jobs/{job}")

    def stage_jobs(self) -> list[Any]:
        return [self.job(it["id"]) for it in self.server.list_all(f"/v1/queues/{self.name}--step/jobs")]

    def finished(self, job: str, state: str) -> Any:
        until(f"the job is {state}", lambda: self.job(job)["state"] in ("completed", "dead", "cancelled"))
        found = self.job(job)
        assert found["state"] == state, found
        return found

    def wait_for_file(self, name: str) -> Path:
        """Waits until a command has created this file in its directory, and returns that directory."""
        return until(
            f"a command creates {name}",
            lambda: next((Path(path) for path, _, files in os.walk(self.base) if name in files), None),
        )

    def containers(self) -> set[str]:
        return self.engine.containers(self.base)

    def wait_for_no_container(self) -> None:
        until("no container is left", lambda: not self.containers())

"""The Dockerfile and compose.yaml of this checkout on a real engine, with base images of this host's files."""

import json
import os
import shutil
import signal
import subprocess
import sys
import uuid
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from support import ENVIRONMENT, ROOT, free_address, run, until

# A build with several programs takes longer than other commands.
COMMAND_TIMEOUT = 900
BINARIES = "quorate", "quorate-bench", "quorate-leader-election", "quorate-scatter-gather"
# What the scripts in deploy/compose/start call, and what those in deploy/images need in addition.
SCRIPT_TOOLS = ["cat", "chmod", "chown", "mv", "od", "setpriv", "sh", "stat", "sync", "tr"]
BUILD_TOOLS = ["bash", "cp", "cut", "dirname", "env", "find", "grep", "install", "mkdir", "mktemp", "rm", "sed"]
BUILD_TOOLS += ["sha256sum", "sort", "strip", "tar", "true", "uname"]


def host_files(programs: Sequence[str]) -> list[str]:
    """Returns the arguments of pack-host-files.sh for programs of this host."""
    files = []
    for program in programs:
        path = shutil.which(program) or sys.exit(f"install {program} first")
        files.append(f"{path}=/bin/sh" if program == "sh" else f"{path}=/usr/bin/{program}")
    return files


class Project:
    """A Compose project with a unique name. It removes its containers, volumes and images when the stack is closed."""

    def __init__(self, stack: ExitStack, compose: str, base: Path) -> None:
        self.program, self.base = compose, base
        self.name = f"quorate-test-{uuid.uuid4().hex[:12]}"
        with ExitStack() as reservation:
            self.address = free_address(reservation)
        self.environment = ENVIRONMENT | {
            "COMPOSE_PROJECT_NAME": self.name,
            "QUORATE_PORT": self.address.partition(":")[2],
            "DOCKER_BUILDKIT": os.environ.get("DOCKER_BUILDKIT", "0"),
        }
        stack.callback(self.remove)

    def make_base_images(self, binaries: Path) -> None:
        """Replaces the images of Rust, Debian and Node. That of Rust has the programs instead of a compiler."""
        programs = [f"{self.stripped(binaries / name)}=/binaries/{name}" for name in BINARIES]
        # A bill of materials needs cargo.
        settings = "ENV BINARIES=/binaries FOR_TESTS=1 SBOM=true"
        self.environment |= {
            "RUST_IMAGE": self.import_image("rust", host_files(SCRIPT_TOOLS + BUILD_TOOLS) + programs, settings),
            "DEBIAN_IMAGE": self.import_image("debian", host_files(SCRIPT_TOOLS)),
            "NODE_IMAGE": self.import_image("node", host_files(["node"])),
        }

    def adopt_images(self, binaries: Path, work_queue: str) -> None:
        """Provides the images of compose.yaml without the Dockerfile, which takes the classic builder a minute."""

        def build_application() -> None:
            self.environment["NODE_IMAGE"] = self.import_image("node", host_files(["node"]))
            self.compose("build", "application")

        with ThreadPoolExecutor() as pool:
            application = pool.submit(build_application)
            run("docker", "tag", work_queue, self.tag("work-queue"))
            scripts = f"{ROOT}/deploy/compose/start=/usr/local/bin"
            program = f"{self.stripped(binaries / 'quorate')}=/usr/local/bin/quorate"
            self.import_image("client", [*host_files(SCRIPT_TOOLS), scripts, program])
            application.result()

    def stripped(self, program: Path) -> Path:
        run("strip", "--strip-all", "-o", copy := self.base / program.name, program)
        return copy

    def import_image(self, name: str, files: Sequence[str], *instructions: str) -> str:
        run(ROOT / "deploy/images/pack-host-files.sh", tar := self.base / f"{name}.tar", *files)
        changes = (f"--change={instruction}" for instruction in (f"LABEL {self.name}=base", *instructions))
        run("docker", "import", *changes, tar, self.tag(name))
        return self.tag(name)

    def tag(self, image: str) -> str:
        return f"localhost/{self.name}/{image}"

    def call(self, *command: object) -> str:
        """Runs a command at the top of the checkout, and returns its stdout."""
        done = subprocess.run(
            [str(part) for part in command],
            cwd=ROOT,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=COMMAND_TIMEOUT,
            check=False,
        )
        assert done.returncode == 0, f"{command} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
        return done.stdout

    def compose(self, *arguments: object) -> str:
        return self.call(self.program, *arguments)

    def quorate(self, folder: Path, *arguments: object) -> str:
        return self.compose("run", "--rm", "-T", "--volume", f"{folder}:/folder", "quorate", *arguments)

    def container(self, service: str) -> Any:
        """Returns what `docker inspect` reports."""
        labels = f"project={self.name}", f"service={service}"
        filters = (f"--filter=label=com.docker.compose.{label}" for label in labels)
        return json.loads(run("docker", "inspect", *run("docker", "ps", "--all", "--quiet", *filters).split()))[0]

    def signal(self, service: str, number: signal.Signals) -> None:
        """Bypasses Docker, which does not restart a container after `docker kill`."""
        pid = self.container(service)["State"]["Pid"]
        assert pid, f"{service} is not running"
        os.kill(pid, number)

    def crash(self, service: str) -> None:
        """Kills the process of a service, and returns when Docker has restarted it."""
        started = self.container(service)["State"]["StartedAt"]
        self.signal(service, signal.SIGKILL)
        until(f"{service} restarts", lambda: self.container(service)["State"]["StartedAt"] != started)

    def remove(self) -> None:
        self.compose("down", "--volumes", "--timeout", "0")
        tags = run("docker", "images", "--format={{.Repository}}").split()
        own = [tag for tag in tags if self.name in tag]
        if own:
            run("docker", "rmi", *own)
        # The classic builder leaves the stages without a name. They hold on to the base images.
        for stage in run(
            "docker", "images", "--quiet", "--filter=dangling=true", f"--filter=label={self.name}"
        ).split():
            run("docker", "rmi", stage)

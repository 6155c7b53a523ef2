"""A directory with the pipeline `films.toml`, its inputs in `in` and its results in `out`, and the ways to run it."""

import json
import os
import re
import subprocess
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from blob_stores import Bucket, Directory, files_below
from cluster import Cluster
from support import ENVIRONMENT, TIMEOUT, spawn, until

FILE = "films.toml"
MODES = ("local", "cluster", "bucket")
# All files have this modification time, so that it never reveals a change.
MODIFIED_S = 1_700_000_000


def write(path: Path, text: str) -> None:
    """Gives a file this content. It keeps its inode and its modification time."""
    if path.exists() and path.read_text() == text:
        return
    path.parent.mkdir(parents=True, exist_ok=True)
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT, 0o644), "w") as file:
        file.write(text)
        file.truncate()
    os.utime(path, (MODIFIED_S, MODIFIED_S))


def log_command(base: Path, point: str) -> str:
    """Returns the shell command whose line `Project.logged` reads."""
    return f'echo {point} "$WORK_RUN" >> {base}/commands'


class Project:
    """Runs the pipeline with `--local`. `base` contains the project, and the files that only the test needs."""

    connection: tuple[str, ...] = ("--local",)

    def __init__(self, stack: ExitStack, quorate: Path, base: Path) -> None:
        self.stack, self.quorate, self.base, self.dir = stack, quorate, base, base / "project"
        self.env = {"TMPDIR": str(base)}
        # The values of `--env`.
        self.variables: list[str] = []

    def store(self) -> Directory | Bucket:
        return Directory(self.dir / ".quorate/blobs")

    def write(self, files: Mapping[str, str]) -> None:
        """Writes these files, and removes all other inputs."""
        for name in files_below(self.dir / "in"):
            if f"in/{name}" not in files:
                (self.dir / "in" / name).unlink()
        for name, text in files.items():
            write(self.dir / name, text)

    def rename(self) -> None:
        self.dir = self.dir.rename(f"{self.dir} 2")

    def pipeline(self, *arguments: str, codes: tuple[int, ...] = (0,)) -> str:
        """Runs a subcommand of `quorate pipeline` that must exit with one of these codes, and returns its stdout."""
        command, env = [str(self.quorate), "pipeline", *arguments, *self.connection], ENVIRONMENT | self.env
        done = subprocess.run(
            command, cwd=self.dir, env=env, capture_output=True, text=True, timeout=TIMEOUT, check=False
        )
        assert done.returncode in codes, f"{arguments} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
        return done.stdout

    def worker_options(self) -> list[str]:
        return ["--slots=2", *(f"--env={it}" for it in self.variables)]

    def run_arguments(self) -> list[str]:
        return ["run", FILE, "in/**/*.mkv", "--to=out", *self.worker_options()]

    def forecast(self, *options: str) -> dict[str, Any]:
        """Returns what a dry run reports for each stage."""
        report = json.loads(self.pipeline(*self.run_arguments(), *options, "--dry-run", "--output=json"))
        return {stage["name"]: stage for stage in report["stages"]}

    def start(self, *options: str) -> "subprocess.Popen[bytes]":
        self.clear_log()
        for name in "run.log", "run.out":
            (self.base / name).unlink(missing_ok=True)
        command = ["env", "-C", self.dir, self.quorate, "pipeline", *self.run_arguments(), *self.connection, *options]
        return spawn(self.stack, command, self.base / "run.log", self.env, self.base / "run.out")

    def run(self, *options: str) -> str:
        """Completes a run, and returns its ID."""
        # An unoptimized program needs minutes for hundreds of films on a busy host.
        code = self.start(*options).wait(TIMEOUT + len(files_below(self.dir / "in")))
        # A run that has lost files asks for the same command, which replaces it.
        if code == 75 and "no longer in the blob store; repeat" in (self.base / "run.log").read_text()[-500:]:
            code = self.start(*options).wait(TIMEOUT)
        assert code == 0, f"the run exited with {code}"
        return str(re.findall(r"^run +(r[0-9a-f]+)$", (self.base / "run.out").read_text(), re.MULTILINE)[-1])

    def clear_log(self) -> None:
        (self.base / "commands").write_text("")

    def logged(self, run: str | None = None) -> list[str]:
        """Returns the points that the commands of one run, or of all, have passed since the last start."""
        lines = [line.split() for line in (self.base / "commands").read_text().split("\n")[:-1]]
        return [point for point, owner in lines if run in (None, owner)]

    def hidden_results(self) -> list[str]:
        return [name for name in files_below(self.dir / "out") if "/." in f"/{name}"]

    def check_results(self, expected: Mapping[str, str]) -> None:
        names = set(files_below(self.dir / "out")) - set(self.hidden_results())
        found = {name: (self.dir / "out" / name).read_text() for name in names}
        wrong = sorted(name for name in {*found, *expected} if found.get(name) != expected.get(name))
        assert not wrong, f"{len(wrong)} results are wrong:" + "".join(
            f"\n{name}\n  found    {found.get(name)!r:.600}\n  expected {expected.get(name)!r:.600}"
            for name in wrong[:5]
        )


class ClusterProject(Project):
    """Runs the pipeline on three nodes. The worker has a directory with only the pipeline file and the scripts."""

    def __init__(self, stack: ExitStack, quorate: Path, base: Path, blobs: Directory | Bucket, lease: str) -> None:
        super().__init__(stack, quorate, base)
        self.cluster = Cluster(stack, "work-queue", base).start(quorate)
        self.blobs = blobs
        self.lease = lease
        self.connection = ("--servers", self.cluster.servers)
        self.env |= blobs.env
        self.worker: subprocess.Popen[bytes] | None = None
        self.worker_starts = 0
        self.worker_commands: list[str] = []
        self.worker_variables: list[str] = []

    def store(self) -> Directory | Bucket:
        return self.blobs

    def write(self, files: Mapping[str, str]) -> None:
        super().write(files)
        for name, text in files.items():
            if name.endswith(".sh"):
                write(self.base / "worker" / name, text)

    def run_arguments(self) -> list[str]:
        return ["run", FILE, "in/**/*.mkv", "--to=out"]

    def start(self, *options: str) -> "subprocess.Popen[bytes]":
        """Restarts the worker first, but only if a command or a variable has changed."""
        text = (self.dir / FILE).read_text()
        commands = re.findall(r"^(?:shell|command) = .*", text, re.MULTILINE)
        if (commands, self.variables) != (self.worker_commands, self.worker_variables):
            if self.worker:
                self.worker.terminate()
                assert self.worker.wait(TIMEOUT) == 0, "the worker has failed"
            self.pipeline("apply", FILE)
            write(self.base / "worker" / FILE, text)
            self.worker_commands = commands
            self.start_worker()
        return super().start(*options, "--exit-when-held")

    def start_worker(self) -> None:
        self.worker_starts += 1
        name, self.worker_variables = f"worker-{self.worker_starts}", self.variables
        command = ["env", "-C", self.base / "worker", self.quorate, "pipeline", "work", FILE, *self.connection]
        command += [f"--name={name}", f"--lease={self.lease}", *self.worker_options()]
        worker = self.worker = spawn(self.stack, command, self.base / "worker.log", self.env)

        def is_connected() -> bool:
            assert worker.poll() is None, "the worker has exited"
            workers = self.cluster.nodes[0].list_all("/v1/workers")
            return any(it["name"] == name and it["sessions"] >= len(self.worker_commands) for it in workers)

        # A run is refused while a queue only has workers with other commands.
        until("the worker serves all stages", is_connected)

    def kill_worker(self) -> None:
        """Kills the worker, and starts one with the same commands and the present variables."""
        assert self.worker
        self.worker.kill()
        self.worker.wait()
        self.start_worker()


@contextmanager
def open_project(quorate: Path, mode: str, lease: str = "30s") -> Iterator[Project]:
    """Creates an empty project. A failure shows the output of its last run and of its worker."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory, ExitStack() as stack:
        base = Path(directory)
        try:
            if mode == "local":
                yield Project(stack, quorate, base)
            else:
                (base / "blobs").mkdir()
                blobs = Bucket(stack) if mode == "bucket" else Directory(base / "blobs")
                yield ClusterProject(stack, quorate, base, blobs, lease)
        except Exception as error:
            for log in base / "worker.log", base / "run.log", base / "run.out":
                if log.exists():
                    error.add_note(f"--- {log.name}\n{log.read_text()[-2000:]}")
            raise

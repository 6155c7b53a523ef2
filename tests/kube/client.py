"""The command line of a user who has a kubeconfig, and neither a blob store nor the credentials of a bucket."""

import json
import os
import re
import shlex
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path

from support import CHART, TIMEOUT, attempt, run, until


def processes():
    """Returns the parent and the command of each living process by its ID."""
    rows = (
        line.split(None, 3) for line in run("ps", "-eww", "-o", "pid=,ppid=,stat=,args=", errors="replace").splitlines()
    )
    return {int(pid): (int(parent), "".join(command)) for pid, parent, state, *command in rows if state[0] != "Z"}


class Running:
    """A command in the background."""

    def __init__(self, process, log):
        self.process, self.log = process, log

    def until(self, what, condition):
        """Waits for a condition, but no longer than the command runs."""

        def check():
            code, value = self.process.poll(), condition()
            assert value or code is None, f"the command exited with {code} before this: {what}"
            return value

        return until(what, check)

    def output(self):
        """Waits for its success, and returns both of its streams."""
        assert (code := self.process.wait(2 * TIMEOUT)) == 0, f"the command exited with {code}"
        return self.log.read_text()

    def descendants(self):
        table, found, parents = processes(), {}, {self.process.pid}
        while parents := {pid for pid, (parent, _) in table.items() if parent in parents}:
            found |= {pid: table[pid][1] for pid in parents}
        return found

    def forwards(self):
        """Returns the pods to which it forwards a port."""
        return re.findall(r"^kubectl port-forward pod/(\S+)", "\n".join(self.descendants().values()), re.MULTILINE)


class Client:
    def __init__(self, program, space, directory):
        self.program, self.space, self.directory = program, space, directory
        self.env = {key: value for key, value in os.environ.items() if not key.startswith(("QUORATE_", "AWS_"))}
        self.env["XDG_CACHE_HOME"] = str(directory / "cache")

    def words(self, arguments):
        servers = [] if "--local" in arguments else ["--servers", f"kubernetes://{self.space.name}/quorate"]
        return [self.program, *arguments, *servers]

    def attempt(self, *arguments):
        return attempt(*self.words(arguments), cwd=self.directory, env=self.env)

    def json(self, *arguments):
        return json.loads(run(*self.words(arguments), "-o", "json", cwd=self.directory, env=self.env))

    @contextmanager
    def start(self, *arguments):
        """Yields a running command, and kills it at the end. A failure prints its output."""
        with tempfile.NamedTemporaryFile() as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            process = subprocess.Popen(self.words(arguments), cwd=self.directory, env=self.env, **streams)
            try:
                yield Running(process, Path(log.name))
            except Exception:
                print(f"$ quorate {shlex.join(arguments)}\n{Path(log.name).read_text()}", flush=True)
                raise
            finally:
                process.kill()
                process.wait()

    def run(self, *arguments):
        with self.start(*arguments) as running:
            return running.output()

    def write(self, name, text, mode=0o644):
        path = self.directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(mode)
        return path

    def executed(self, pipeline):
        """Returns how many jobs of each stage the last run has completed without the cache."""
        stages = self.json("pipeline", "get", pipeline)["stages"]
        return {stage["name"]: stage["counts"]["completed"] - stage["cached"] for stage in stages}

    def install(self, pipeline, values):
        """Installs the chart with the file PIPELINE.toml and the bucket of `buckets.minio`."""
        command = ["helm", "install", "quorate", CHART, "-n", self.space.name, "--create-namespace", "--wait"]
        command += ["--set", "blobs.url=s3://films/work,bucketSecret=bucket"]
        command += ["--set-file", f"pipelines.{pipeline}.file={pipeline}.toml"]
        run(*command, "--values", "-", stdin=json.dumps(values), cwd=self.directory)

    def upgrade_as_advised(self, message):
        """Runs the `helm upgrade` in a message, and waits until the old workers are gone."""
        advice = re.search("`(helm upgrade [^`]+)`", message)
        assert advice, message
        old = self.space.kubectl("get", "pods", "-l", "quorate.dev/stage", "-o", "name").split()
        run(*(CHART if word == "CHART" else word for word in shlex.split(advice[1])), cwd=self.directory)
        pods = ["get", "--ignore-not-found", "-o", "json", *old]
        until("the old workers end", lambda: "deletionTimestamp" not in self.space.kubectl(*pods))


@contextmanager
def client_of(program, space):
    """Yields a client of the release `quorate`, in an empty directory."""
    with tempfile.TemporaryDirectory() as directory:
        yield Client(program, space, Path(directory))

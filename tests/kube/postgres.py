"""The scenario of the work queue on PostgreSQL, in a namespace of its own. The database runs beside this process."""

import json
import shutil
import signal
import subprocess
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

from chart import BUCKETS as HOST
from chart import Release
from support import ROOT, Namespace, Queue, attempt, run, until

PASSWORD = "only-for-this-test"


class QueueInDeployment(Queue):
    def command(self, *arguments):
        # `exec deployment/NAME` can choose a pod that is stopping.
        pod = self.space.pods(self.name)[0]["metadata"]["name"]
        return self.space.attempt("exec", pod, "--", "/quorate-work-queue", *arguments)

    def owner(self):
        """Returns the name of the pod that owns the log, if it is not stopping."""
        nodes = (self.status() or {"nodes": []})["nodes"]
        peers = [node["peer"] for node in nodes if node["role"] == "leader"]
        pods = [pod for pod in self.space.pods(self.name) if f"{pod['status'].get('podIP')}:7272" in peers]
        return pods[0]["metadata"]["name"] if pods else None


def create_certificate(folder):
    """Writes server.crt and server.key for HOST, and returns the certificate of their authority."""
    new = ["openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
    run(*new, "-subj", "/CN=authority", "-keyout", folder / "ca.key", "-out", folder / "ca.crt")
    new += ["-CA", folder / "ca.crt", "-CAkey", folder / "ca.key"]
    new += ["-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName=IP:{HOST}"]
    run(*new, "-subj", "/CN=database", "-keyout", folder / "server.key", "-out", folder / "server.crt")
    shutil.chown(folder / "server.key", "nobody")
    return (folder / "ca.crt").read_text()


@contextmanager
def database():
    """Runs PostgreSQL, which admits the ordinary role `app` only with TLS and its password. Yields its authority."""
    programs = Path(run(ROOT / "tools/find-program.sh", "initdb").strip()).resolve().parent
    with tempfile.TemporaryDirectory() as name:
        data = Path(name)
        # PostgreSQL refuses to run as root.
        shutil.chown(data, "nobody")
        unprivileged = {"user": "nobody", "cwd": data, "stdout": subprocess.DEVNULL}
        subprocess.run(
            [programs / "initdb", "--no-sync", "-U", "admin", "-A", "trust", data], check=True, **unprivileged
        )
        authority = create_certificate(data)
        (data / "pg_hba.conf").write_text("local all admin trust\nhostssl app app all scram-sha-256\n")
        command = [programs / "postgres", "-D", data, "-k", data, "-h", HOST, "--ssl=on", "--log_min_messages=fatal"]
        server = subprocess.Popen(command, **unprivileged)
        try:
            psql = [programs / "psql", "-h", data, "-U", "admin", "postgres", "-c"]
            until("the database", lambda: attempt(*psql, "SELECT").returncode == 0)
            run(*psql, f"CREATE ROLE app LOGIN PASSWORD '{PASSWORD}'")
            run(*psql, "CREATE DATABASE app OWNER app")
            yield authority
        finally:
            server.send_signal(signal.SIGINT)
            server.wait()


def serve():
    """No request fails while the pod of the owner is deleted, nor while an upgrade replaces all pods by one."""
    space = Namespace("postgres")
    release = Release(space)
    release.queue = QueueInDeployment(space)
    with database() as authority:
        keys = {"uri": f"postgresql://app:{PASSWORD}@{HOST}:5432/app", "password": PASSWORD, "ca.crt": authority}
        space.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"}, "stringData": keys})
        url = f"postgres://app@{HOST}/app"
        release.upgrade(replicas=2, postgres={"url": url, "passwordSecret": "db", "caSecret": "db"})
        assert release.helm("test", release.name).returncode == 0
        report = json.loads(release.queue.command("doctor", "-o", "json").stdout)
        assert not {"settings", "certificate", "store", "data_dir"} & {it["check"] for it in report["findings"]}, report

        with release.under_load() as queue:
            first, begin = until("an owner", queue.owner), time.monotonic()
            space.kubectl("delete", "pod", first)
            assert until("another owner", queue.owner) != first
            print(f"   another pod owns the log {time.monotonic() - begin:.1f} s after the deletion", flush=True)
            space.rolled_out(f"deployment/{queue.name}")

        with release.under_load() as queue:
            old = [f"pod/{pod['metadata']['name']}" for pod in space.pods(queue.name)]
            release.upgrade(replicas=1, postgres={"urlSecret": "db", "caSecret": "db"})
            until("the old pods end", lambda: not space.kubectl("get", "--ignore-not-found", *old))
            until("a new owner", queue.owner)

        release.values["workQueue"] = {}
        refused = release.try_upgrade()
        assert refused.returncode and "set workQueue.postgres again" in refused.stderr, refused.stderr
        space.kubectl("delete", "namespace", space.name)

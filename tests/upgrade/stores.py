"""Private servers of PostgreSQL and of the API of Kubernetes, which end when their stack is closed."""

import json
import os
import subprocess
from contextlib import ExitStack
from pathlib import Path

from support import ROOT, free_address, run, spawn, until


class Postgres:
    """A server with an empty database."""

    def __init__(self, stack: ExitStack) -> None:
        self.programs = Path(run(ROOT / "tools/find-program.sh", "initdb").strip()).resolve().parent
        command = [str(ROOT / "tools/with-postgres.sh"), "sh", "-c", 'echo "$0"; exec sleep 86400', "{}"]
        process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
        stack.callback(process.terminate)
        assert process.stdout
        self.url: str = process.stdout.readline().strip()
        assert self.url, "PostgreSQL has not started"

    def sql(self, statements: str) -> str:
        return self.psql("--command", statements)

    def psql(self, *options: object) -> str:
        return run(self.programs / "psql", "-XqAt", "--set=ON_ERROR_STOP=1", *options, self.url).strip()

    def dump(self, *selection: str) -> str:
        """Returns statements that any role can run with any client."""
        dump = run(self.programs / "pg_dump", "--inserts", "--no-owner", *selection, self.url)
        return "".join(f"{line}\n" for line in dump.splitlines() if line and not line.startswith(("--", "\\")))


class Kubernetes:
    """An API server with its etcd, and without nodes."""

    def __init__(self, stack: ExitStack, directory: Path) -> None:
        programs = Path(os.environ.get("KUBE_TOOLS", ROOT / "target/kube/tools"), "bin")
        assert programs.is_dir(), "Kubernetes is missing; run `tests/kube/cluster tools`"
        clients, peers = (f"http://{free_address(stack)}" for _ in range(2))
        address, log = free_address(stack), directory / "kubernetes.log"
        key, tokens, self.kubeconfig = directory / "apiserver.key", directory / "tokens.csv", directory / "kubeconfig"
        tokens.write_text("secret,admin,admin,system:masters\n")
        etcd = {
            "data-dir": directory / "etcd",
            "listen-client-urls": clients,
            "advertise-client-urls": clients,
            "listen-peer-urls": peers,
        }
        api_server = {
            "etcd-servers": clients,
            "bind-address": "127.0.0.1",
            "advertise-address": "127.0.0.1",
            "secure-port": address.partition(":")[2],
            "endpoint-reconciler-type": "none",
            "feature-gates": "WatchList=false",
            "cert-dir": directory,
            "token-auth-file": tokens,
            "service-account-key-file": key,
            "service-account-signing-key-file": key,
            "service-account-issuer": "test",
        }
        for program, options in ("etcd", etcd), ("kube-apiserver", api_server):
            spawn(stack, [programs / program, *(f"--{name}={value}" for name, value in options.items())], log)
        cluster = {"server": f"https://{address}", "certificate-authority": str(key.with_suffix(".crt"))}
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "admin", "user": {"token": "secret"}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
            "current-context": "test",
        }
        self.kubeconfig.write_text(json.dumps(config))
        self.kubectl = [str(programs / "kubectl"), f"--kubeconfig={self.kubeconfig}", f"--cache-dir={directory}"]
        probe = [*self.kubectl, "get", "namespace", "default"]
        until("Kubernetes is ready", lambda: subprocess.run(probe, capture_output=True, check=False).returncode == 0)

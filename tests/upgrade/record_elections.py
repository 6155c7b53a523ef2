"""Records elections in each store, and what the release reports about them."""

import json
import tempfile
from contextlib import ExitStack
from pathlib import Path

from stores import Kubernetes, Postgres
from support import run, spawn, until

NAMES = "held", "released", "revoked"
# The first leader waits this long, and so does its successor in each test.
TTL = "3s"


def fill(stack: ExitStack, quorate: Path, env: dict[str, str], out: Path) -> None:
    """Leaves an election in each state, and writes their descriptions to `out`."""
    work = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    election = ["env", *(f"{name}={value}" for name, value in env.items()), quorate, "election"]
    options = ["--candidate", "old", "--metadata", "é:80", "--ttl", TTL, "--kill-grace", "500ms"]
    run(*election, "exec", "released", *options, "--", "true")
    for name in "held", "revoked":
        command = ["sh", "-c", 'touch "$0"; sleep 600', work / name]
        leader = spawn(stack, [*election, "exec", name, *options, "--", *command], work / "log")
        until("the candidate leads", (work / name).exists)
        leader.kill()
        leader.wait()
    run(*election, "revoke", "revoked", "--reason", "maintenance")
    views = {name: json.loads(run(*election, "get", name, "-o", "json")) for name in NAMES}
    for view in views.values():
        # These describe the request, and not the record.
        del view["revision"], view["as_of"]
    out.write_text(json.dumps(views, indent=1) + "\n")


def record(quorate: Path, out: Path) -> None:
    with ExitStack() as stack:
        database = Postgres(stack)
        fill(stack, quorate, {"QUORATE_STORE": database.url}, out / "postgres.json")
        (out / "postgres.sql").write_text(database.dump("--table=quorate_elections"))

        server = Kubernetes(stack, Path(stack.enter_context(tempfile.TemporaryDirectory())))
        fill(stack, quorate, {"QUORATE_STORE": "kubernetes", "KUBECONFIG": str(server.kubeconfig)}, out / "leases.json")
        (out / "leases.yaml").write_text(run(*server.kubectl, "get", "leases", "-o", "yaml"))

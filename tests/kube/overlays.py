"""The scenario of the kustomize overlays: from the files and the server of the release to those of today."""

import json
import re
import tempfile

from released import load_images
from support import ROOT, VERSION, Namespace, Queue, Sidecar, run, until

OVERLAYS = ROOT / "deploy/kubernetes/overlays"


def create_secrets(directory):
    """Runs the commands of the manual that precede `kubectl apply`."""
    page = (ROOT / "docs/kustomize.md").read_text().split("## Start a cluster")[1]
    commands = re.sub(r"^\$ ", "", page.split("```console\n")[1].split("$ kubectl apply")[0], flags=re.MULTILINE)
    quorate = (
        f'quorate() {{ docker run --rm --network none --user 0 -v "$PWD:/w" -w /w quorate/quorate:{VERSION} "$@"; }}'
    )
    run("bash", "-euc", f'cd "$0"\n{quorate}\n{commands}', directory)


def upgrade(previous):
    load_images(previous)
    with tempfile.TemporaryDirectory() as directory:
        create_secrets(directory)
    space = Namespace("quorate")
    queue, statefulset = Queue(space), "statefulset/quorate-work-queue"
    space.kubectl("apply", "-k", previous / "source/deploy/kubernetes/overlays/work-queue")
    space.rolled_out(statefulset)
    sidecar = Sidecar(queue)
    load = sidecar.load()
    space.kubectl("apply", "-k", OVERLAYS / "work-queue")
    space.rolled_out(statefulset)
    assert {node["version"] for node in queue.has_voters(1, 2, 3)["nodes"]} == {VERSION}
    assert json.loads(queue.command("cluster", "upgrade", "-o", "json").stdout)["level"] >= 4

    # Removing another overlay leaves this one alone.
    space.kubectl("apply", "-k", OVERLAYS / "leader-election")
    space.kubectl("delete", "-k", OVERLAYS / "leader-election")

    # Without automatic changes, a new pod waits, and the status reports the difference.
    space.kubectl("scale", statefulset, "--replicas=4")
    until("the difference", lambda: queue.command("cluster", "status").returncode == 1)
    space.kubectl("scale", statefulset, "--replicas=3")
    queue.has_voters(1, 2, 3)
    sidecar.account(load, "ready")

    # The workers of the overlay for KEDA's external scaler can use a queue that requires certificates.
    space.kubectl("apply", "-k", OVERLAYS / "work-queue-client-certificates")
    documents = run("kubectl", "kustomize", OVERLAYS / "workers-keda-push").split("\n---\n")
    space.rolled_out(statefulset)
    space.kubectl("apply", "-f", "-", stdin="\n---\n".join(it for it in documents if "keda.sh" not in it))

    def completed():
        done = queue.command("jobs", "list", "jobs", "--state", "completed", "--limit", "100000", "-o", "json")
        return done.returncode == 0 and sorted(job["id"] for job in json.loads(done.stdout)["items"]) == sorted(
            sidecar.jobs
        )

    until("the workers complete all jobs", completed)
    space.kubectl("delete", statefulset, "deployment/quorate-workers")
    space.kubectl("delete", "namespace", space.name)

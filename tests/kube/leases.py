"""The scenario of elections on a Lease, in a namespace without servers of Quorate."""

import json
import time

from support import CHART, ROOT, Namespace, run, until, web_server

MANIFEST = ROOT / "deploy/kubernetes/overlays/election-lease/app.yaml"

# Prints the response of the sidecar, which listens only inside its pod.
ASK = """use IO::Socket::INET; my $sidecar = IO::Socket::INET->new("127.0.0.1:7071") or die;
    print $sidecar "GET / HTTP/1.1\\r\\nHost: localhost\\r\\nConnection: close\\r\\n\\r\\n"; print <$sidecar>"""


def ask(space: Namespace, pod: str) -> dict:
    """Returns what the application of a pod learns from its sidecar."""
    done = space.attempt("exec", pod, "-c", "app", "--", "/usr/bin/perl", "-e", ASK)
    return json.loads(done.stdout.split("\n\n")[1]) if done.stdout.startswith("HTTP/1.1 200") else {}


def agreed_leader(space: Namespace) -> tuple[str, int] | None:
    """Returns the leader and its token, if all three pods and kubectl name it, and no other pod leads."""
    answers = {pod["metadata"]["name"]: ask(space, pod["metadata"]["name"]) for pod in space.pods("app")}
    leaders = [name for name, answer in answers.items() if answer.get("valid_for_ms")]
    if len(answers) != 3 or len(leaders) != 1 or any(it.get("name") != leaders[0] for it in answers.values()):
        return None
    assert space.kubectl("get", "lease", "app", "--no-headers").split()[:2] == ["app", leaders[0]]
    return leaders[0], answers[leaders[0]]["fencing_token"]


def holders_since(space: Namespace, version: str) -> list[str]:
    """Returns the holder after each write of the Lease since a version. It is empty after a release."""
    leases = f"/apis/coordination.k8s.io/v1/namespaces/{space.name}/leases"
    events = run("kubectl", "get", "--raw", f"{leases}?watch=true&resourceVersion={version}&timeoutSeconds=3")
    return [json.loads(event)["object"]["spec"].get("holderIdentity", "") for event in events.splitlines()]


def hand_over(space: Namespace) -> None:
    """Deletes the pod of the leader, and checks that it releases the Lease to a successor."""
    first, token = until("a leader", lambda: agreed_leader(space))
    version = space.get("lease", "app")["metadata"]["resourceVersion"]
    begin = time.monotonic()
    space.kubectl("delete", "pod", first, "--wait=false")
    until("another holder", lambda: space.get("lease", "app")["spec"].get("holderIdentity") not in (first, "", None))
    print(f"   another pod holds the Lease {time.monotonic() - begin:.1f} s after the deletion", flush=True)
    holders = holders_since(space, version)
    assert next(it for it in holders if it != first) == "", f"the Lease has expired without a release: {holders}"
    second, next_token = until("another leader", lambda: agreed_leader(space))
    assert second != first and next_token > token, (first, token, second, next_token)


def elect() -> None:
    """The manifest elects a leader and hands over, with its own Role and then with that of the chart."""
    space = Namespace("leases")
    patch = {"spec": {"template": {"spec": {"containers": [{"name": "app", **web_server({})}]}}}}
    *access, deployment = MANIFEST.read_text().split("\n---\n")
    deployment = run("kubectl", "patch", "--local", "-f", "-", "-o", "yaml", "-p", json.dumps(patch), stdin=deployment)
    space.kubectl("apply", "-f", "-", stdin="\n---\n".join([*access, deployment]))
    space.rolled_out("deployment/app")
    hand_over(space)

    values = ["--set", "workQueue.enabled=false", "--set", "leases.app={app}"]
    run("helm", "install", "quorate", CHART, "--namespace", space.name, *values)
    space.kubectl("delete", "role,rolebinding", "app-leases")
    hand_over(space)
    space.kubectl("delete", "namespace", space.name, "--wait=false")

"""The scenario of a release in a namespace with a numeric name, which prescribes the user and the metadata of each pod."""

import hashlib
import json
import re

import issuer
from chart import Release
from client import client_of
from support import ROOT, own_namespace, parse, run, until

NAMESPACE = "1234"
RECOVERY = ROOT / "deploy/kubernetes/recover-pod.yaml"
USER = 1000680000
TOKEN = "0123456789abcdef" * 4
ROLES = f'[app]\ntokens = ["sha256:{hashlib.sha256(TOKEN.encode()).hexdigest()}"]\nproducer = ["jobs"]\n'
VALUES = {
    "podSecurityContext": {"runAsUser": USER, "runAsGroup": 0, "fsGroup": USER},
    "commonLabels": {"team": "video"},
    "podLabels": {"identity": "true"},
    "podAnnotations": {"mesh": "false"},
    "tls": {"source": "cert-manager", "issuerRef": {"name": "test"}, "caBundle": {"name": "authorities"}},
}
# The API server also sees the pods of hooks, which Helm deletes before a test could read them.
POLICY = f"""
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {{ name: strict }}
spec:
  matchConstraints:
    namespaceSelector: {{ matchLabels: {{ kubernetes.io/metadata.name: "{NAMESPACE}" }} }}
    resourceRules: [{{ apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods] }}]
  validations:
    - expression: object.spec.securityContext.runAsUser == {USER} && object.spec.securityContext.fsGroup == {USER}
    - expression: object.spec.containers.all(it, !has(it.securityContext.runAsUser))
    - expression: object.metadata.labels['team'] == 'video' && object.metadata.labels['identity'] == 'true'
    - expression: object.metadata.annotations['mesh'] == 'false'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {{ name: strict }}
spec: {{ policyName: strict, validationActions: [Deny] }}
"""


def install(release, folder):
    space = release.space
    run("kubectl", "apply", "-f", "-", stdin=POLICY)
    other_pod = ["create", "--dry-run=server", "-f", RECOVERY]
    until("the policy applies", lambda: "ValidatingAdmissionPolicy" in space.attempt(*other_pod).stderr)
    issuer.prepare(space, folder)
    release.values |= VALUES
    release.upgrade(wait=False, roles=ROLES)
    issuer.issue(space, folder)
    space.rolled_out(f"statefulset/{release.queue.name}")
    space.rolled_out("deployment/quorate-jobs")
    release.queue.has_voters(1, 2, 3)
    done = release.helm("test", release.name, "--logs")
    assert done.returncode == 0 and "follower" in done.stdout, done
    assert not (unlabeled := space.kubectl("get", "all", "-l", "team!=video", "-o", "name")), unlabeled


def no_advice_to_chmod(queue):
    report = json.loads(queue.command("doctor", "-o", "json").stdout)
    assert "chmod" not in json.dumps(report) and "data_dir" not in {it["check"] for it in report["findings"]}, report
    assert "chmod" not in (log := queue.space.kubectl("logs", f"{queue.name}-0")), log


def job_with_a_role(client):
    """Returns a completed job of a client that may use only its queue."""
    token = ["--servers-token-file", client.write("token", TOKEN, 0o600)]
    refused = client.attempt("submit", "other", "1", *token)
    assert refused.returncode and "lacks the role producer" in refused.stderr, refused
    job = client.json("submit", "jobs", "1", *token)["jobs"][0]["id"]
    client.run("jobs", "watch", job)
    return job


def larger_volumes(release):
    """The upgrade is refused before it changes anything. The commands in the refusal then work, and restart no pod."""
    space, name = release.space, release.queue.name

    def state():
        return space.get("configmap", name)["data"], [pod["metadata"]["uid"] for pod in space.pods(name)]

    before = state()
    refused = release.try_upgrade("--set", "workQueue.storage.size=20Gi,workQueue.raftTimeoutMs=1500")
    steps = re.findall(r"^\s*(kubectl .+)", refused.stderr, re.MULTILINE)
    assert refused.returncode and steps and state() == before, refused
    run("bash", "-euo", "pipefail", "-c", "\n".join(steps))
    release.upgrade(storage={"size": "20Gi"})
    space.rolled_out(f"statefulset/{name}")
    claims = space.get("pvc")["items"] + space.get("statefulset", name)["spec"]["volumeClaimTemplates"]
    assert (sizes := [it["spec"]["resources"]["requests"]["storage"] for it in claims]) == ["20Gi"] * 4, sizes
    assert state() == before, "a pod has restarted"


def recover(space):
    pod = parse(RECOVERY.read_text())
    name, labels = pod["metadata"]["name"], pod["metadata"]["labels"] | VALUES["commonLabels"] | VALUES["podLabels"]
    pod["metadata"] = {"name": name, "labels": labels, "annotations": VALUES["podAnnotations"]}
    pod["spec"]["securityContext"] |= VALUES["podSecurityContext"]
    space.apply(pod)
    phase = until("the recovery ends", lambda: {space.get("pod", name)["status"]["phase"]} & {"Succeeded", "Failed"})
    assert phase == {"Succeeded"}, space.kubectl("logs", name)
    space.kubectl("delete", "pod", name)


def lost_majority(release):
    """Follows the steps of the manual."""
    space, queue = release.space, release.queue
    old = queue.has_voters(1, 2, 3)["cluster_id"]
    # With its grace period, the second pod would wait until the first one is replaced.
    queue.lose_volumes(1, 2, flags=["--grace-period=1"])
    status = until(
        "the empty pods", lambda: "without a leader" in (it := queue.command("cluster", "status")).stdout and it
    )
    assert "unsafe-recover" in status.stderr and "cluster replace" not in status.stdout, status
    release.uninstall()
    space.kubectl("delete", "pvc", f"data-{queue.name}-1", f"data-{queue.name}-2")
    recover(space)
    release.upgrade()
    assert queue.has_voters(1, 2, 3)["cluster_id"] != old


def operate(quorate):
    with own_namespace(NAMESPACE) as space, client_of(quorate, space) as client:
        release = Release(space)
        install(release, client.directory)
        no_advice_to_chmod(release.queue)
        job = job_with_a_role(client)
        larger_volumes(release)
        lost_majority(release)
        assert client.json("jobs", "get", job)["state"] == "completed"
        job_with_a_role(client)

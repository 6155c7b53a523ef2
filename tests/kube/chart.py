"""The scenarios of the Helm chart. Each one leaves the release healthy, with three voters."""

import json
import re
import subprocess
import time
from contextlib import contextmanager

from support import (
    CHART,
    PERL,
    POD_SECURITY,
    RESTRICTED,
    ROOT,
    TIMEOUT,
    Namespace,
    Queue,
    Repeated,
    Sidecar,
    attempt,
    cluster,
    plain,
    run,
    secure,
    send,
    until,
    web_server,
)

# The address of this process, as pods reach it.
BUCKETS = "10.200.0.1"
FOLDER = "s3://backups/queue/"
WORKER = {"name": "jobs", "image": PERL, "command": ["/usr/bin/perl", "-e", "1"], "slots": 2}


class Release:
    def __init__(self, space, name="quorate"):
        self.space, self.name, self.queue, self.sidecar = space, name, Queue(space, name), None
        self.values = {"workers": [WORKER], "workQueue": {}}

    def helm(self, *arguments, stdin=None):
        return attempt("helm", "--namespace", self.space.name, *arguments, stdin=stdin)

    def try_upgrade(self, *flags):
        command = ["upgrade", "--install", self.name, CHART, "--values", "-", f"--timeout={TIMEOUT}s", *flags]
        return self.helm(*command, stdin=json.dumps(self.values))

    def upgrade(self, wait=True, **queue):
        self.values["workQueue"] |= queue
        done = self.try_upgrade(*["--wait"] * wait)
        assert done.returncode == 0 and "PodSecurity" not in done.stderr, done.stdout + done.stderr

    def uninstall(self):
        assert self.helm("uninstall", self.name, "--wait").returncode == 0
        until("the pods end", lambda: self.space.attempt("get", "pod", f"{self.queue.name}-0").returncode)

    @contextmanager
    def under_load(self):
        self.sidecar = self.sidecar or Sidecar(self.queue)
        load = self.sidecar.load()
        yield self.queue
        self.sidecar.account(load)


def install(release):
    release.upgrade()
    assert release.helm("test", release.name).returncode == 0
    with release.under_load() as queue:
        queue.has_voters(1, 2, 3)
        # All nodes of this cluster share one host, its disk can be slow, and DNS may not know the pods yet.
        report = json.loads(queue.command("doctor", "-o", "json").stdout)
        assert any(it.startswith("cluster ") for it in report["examined"]), report
        assert not {"settings", "certificate", "servers", "data_dir"} & {it["check"] for it in report["findings"]}, (
            report
        )


def rolling_update(release):
    def secrets():
        return [release.space.secret(f"{release.queue.name}-{kind}") for kind in ("peer", "api", "client")]

    before, voters = secrets(), release.queue.voters()
    with release.under_load() as queue:
        release.upgrade(podAnnotations={"updated": str(time.time())})
        release.space.rolled_out(f"statefulset/{queue.name}")
        queue.has_voters(*voters)
    assert secrets() == before


def lost_volume(release):
    voters = release.queue.voters()
    with release.under_load() as queue:
        queue.lose_volumes(1)
        queue.has_voters(*(id + 100 * (id % 100 == 2) for id in voters))


def scaling(release):
    first = release.queue.voters()
    with release.under_load() as queue:
        before = [pod["metadata"]["uid"] for pod in release.space.pods(queue.name)]
        for added in (4, 5), (104, 105):
            release.upgrade(replicas=5)
            queue.has_voters(*first, *added)
            release.upgrade(replicas=3)
            until("the last pod ends", lambda: release.space.attempt("get", "pod", f"{queue.name}-4").returncode)
            assert not {*added} & {*queue.voters()}, "a pod stopped before its member was removed"
            queue.has_voters(*first)
        assert before == [pod["metadata"]["uid"] for pod in release.space.pods(queue.name)]


def leader_away_from_the_sidecar(queue):
    """Makes a pod the leader that is neither the first one, which runs the commands, nor on the node of the sidecar."""
    pod = next(pod for pod in (1, 2) if queue.node_of(pod) != "node-1")
    member = next(id for id in queue.voters() if id % 100 == pod + 1)
    until("the transfer", lambda: queue.command("cluster", "transfer", "--to", member).returncode == 0)
    return pod, queue.node_of(pod)


def drain(release):
    voters = release.queue.voters()
    with release.under_load() as queue:
        pod, node = leader_away_from_the_sidecar(queue)
        run("kubectl", "drain", node, "--delete-emptydir-data", "--force", f"--timeout={TIMEOUT}s")
        queue.has_voters(*voters)
        assert queue.node_of(pod) != node
        run("kubectl", "uncordon", node)


def dead_node(release):
    voters = release.queue.voters()
    with release.under_load() as queue:
        pod, node = leader_away_from_the_sidecar(queue)
        cluster("stop", node.removeprefix("node-"))
        time.sleep(10)
        run("kubectl", "cordon", node)
        release.space.kubectl("delete", "pod", "--force", "--field-selector", f"spec.nodeName={node}")
        queue.has_voters(*voters)
        assert queue.node_of(pod) != node
        cluster("start", node.removeprefix("node-"))
        run("kubectl", "uncordon", node)


def one_replica_down(release):
    """An upgrade is refused, and a pod that the majority needs stops only when the other one is back."""
    voters, space = release.queue.voters(), release.space
    nodes = [node["metadata"]["name"] for node in space.get("nodes")["items"]]
    with release.under_load() as queue:
        run("kubectl", "cordon", *nodes)
        space.kubectl("delete", "pod", f"{queue.name}-1")
        # The hooks can run on these nodes, but the replica cannot.
        run("kubectl", "uncordon", queue.node_of(0), queue.node_of(2))
        refused = release.try_upgrade("--set", "workQueue.podAnnotations.updated=refused")
        assert refused.returncode and "is-healthy" in refused.stderr, refused.stderr
        assert "does not respond" in space.kubectl("logs", f"job/{queue.name}-is-healthy")
        assert "refused" not in json.dumps(space.get("statefulset", queue.name)["spec"])
        space.kubectl("delete", "pod", f"{queue.name}-2", "--wait=false")
        until("the pod waits", lambda: "delays its shutdown" in space.kubectl("logs", f"{queue.name}-2"))
        time.sleep(12)
        run("kubectl", "uncordon", *nodes)
        until("its successor", lambda: len(space.pods(queue.name)) == 3)
        queue.has_voters(*voters)


def renewal(release):
    """The CronJob replaces a certificate that is due, and nothing else."""
    space, name = release.space, f"{release.queue.name}-client"
    before = space.secret(name)
    space.kubectl("patch", "secret", name, "--patch", json.dumps({"stringData": {"client.crt": "expired"}}))
    space.kubectl("create", "job", "renew", f"--from=cronjob/{release.name}-renewal")
    space.kubectl("wait", "--for=condition=complete", "job/renew", f"--timeout={TIMEOUT}s")
    changed = {key for key, text in space.secret(name).items() if text != before[key]}
    assert changed == {"client.crt", "client.key"} and "CERTIFICATE" in space.secret(name)["client.crt"]


def other_patterns(release):
    release.values["leaderElection"] = {"enabled": True}
    fanout = {"policy": "all", "timeout_ms": 5000, "merge": {"sum": {"pointer": "/value"}}}
    fanouts = {
        "services": {"shards": {"count": 2, "replicas": ["k8s+http://leaf-${shard}:8080"]}, **fanout},
        "pods": {"shards": {"count": 2, "replicas": ["k8s+http://part-${shard}.part:8080"]}, **fanout},
    }
    release.values["scatterGather"] = {"enabled": True, "replicas": 1, "fanouts": fanouts}
    release.upgrade()
    assert release.helm("test", release.name).returncode == 0


def election(release):
    """The overlay election-sidecar campaigns, and another pod leads after that of the leader is deleted."""
    space, overlay = release.space, ROOT / "deploy/kubernetes/overlays/election-sidecar"
    app = json.loads(run("kubectl", "create", "--dry-run=client", "-o", "json", "-k", overlay))
    app["spec"]["template"]["spec"]["containers"][0] |= web_server({})
    app["spec"]["replicas"] = 2
    space.apply(app)
    space.rolled_out("deployment/app")
    name = f"{release.name}-leader-election"
    client, address = space.secret(f"{name}-client"), space.pods(name)[0]["status"]["podIP"]

    def leader():
        status, text = send(secure(address, 7071, client["ca.crt"]), "GET /v1/elections/app", token=client["token"])
        return status == 200 and json.loads(text)["leader"] and json.loads(text)

    first = until("a leader", leader)
    begin = time.monotonic()
    space.kubectl("delete", "pod", first["leader"]["id"], "--wait=false")
    second = until("another leader", lambda: (it := leader()) and it["leader"] != first["leader"] and it)
    assert second["fencing_token"] > first["fencing_token"]
    print(f"   another pod leads {time.monotonic() - begin:.1f} s after the deletion, with a preStop pause of 5 s")
    space.kubectl("delete", "deployment", "app")


def leaf(kind, name, value):
    labels = {"app.kubernetes.io/name": name}
    container = {
        "name": "leaf",
        "readinessProbe": {"httpGet": {"port": 8080}, "periodSeconds": 1, "timeoutSeconds": 5},
        "lifecycle": {"preStop": {"sleep": {"seconds": 2}}},
        "securityContext": RESTRICTED,
        **web_server({"value": value}),
    }
    pod = {"metadata": {"labels": labels}, "spec": {"securityContext": POD_SECURITY, "containers": [container]}}
    spec = {"replicas": 2, "selector": {"matchLabels": labels}, "template": pod}
    spec |= {"serviceName": name} if kind == "StatefulSet" else {}
    service = {"clusterIP": "None", "selector": labels, "ports": [{"port": 8080}]}
    return (
        {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec},
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": service},
    )


def leaves(release):
    """A rollout of leaves with two replicas fails no query, and a missing pod is a missing shard."""
    space, name = release.space, f"{release.name}-scatter-gather"
    space.apply(*leaf("Deployment", "leaf-0", 1), *leaf("StatefulSet", "leaf-1", 10), *leaf("StatefulSet", "part", 100))
    client, address = space.secret(f"{name}-client"), space.pods(name)[0]["status"]["podIP"]

    def query(fanout):
        request = f"POST /v1/fanouts/{fanout}/query"
        return send(secure(address, 7073, client["ca.crt"]), request, {}, client["token"])

    def sum_of_services():
        assert (answer := query("services")) == (200, '{"value":11}'), answer

    shards = "deployment/leaf-0", "statefulset/leaf-1"
    for shard in shards:
        space.rolled_out(shard)
    until("all shards", lambda: query("services")[0] == 200 and query("pods") == (200, '{"value":200}'))
    queries = Repeated(sum_of_services, 0.05)
    space.kubectl("rollout", "restart", *shards)
    for shard in shards:
        space.rolled_out(shard)
    time.sleep(3)
    queries.stop()
    space.kubectl("scale", "statefulset/part", "--replicas=1")
    until("a missing shard", lambda: query("pods")[0] != 200)
    space.kubectl("delete", *shards, "statefulset/part")


def uninstall_beside_another_release(release):
    """The other release comes from `helm template | kubectl apply`, twice, with values that change its Jobs."""
    space, other = release.space, Queue(release.space, "other")

    def apply(values, *flags):
        command = ["helm", "template", "other", CHART, "--namespace", space.name, "--skip-tests", "--values", "-"]
        return space.kubectl(
            "apply", "-o", "name", "-f", "-", stdin=run(*command, *flags, stdin=json.dumps(values))
        ).split()

    def complete(objects):
        jobs = [it for it in objects if it.startswith("job.")]
        space.kubectl("wait", "--for=condition=complete", *jobs, f"--timeout={TIMEOUT}s")

    apply({"checkBeforeUpgrade": False})
    other.has_voters(1, 2, 3)
    fanout = {"shards": {"count": 1, "replicas": ["k8s+http://leaf-${shard}:8080"]}, "merge": "concat"}
    roots = {"enabled": True, "replicas": 1, "fanouts": {"search": fanout}}
    complete(apply({"checkBeforeUpgrade": False, "scatterGather": roots}))
    space.rolled_out("deployment/other-scatter-gather")
    sidecar, voters = Sidecar(other), release.queue.voters()
    load = sidecar.load()
    release.uninstall()
    sidecar.account(load, "ready")
    space.kubectl("delete", f"statefulset/{other.name}", "deployment/other-scatter-gather")
    # Argo CD runs the check before its first sync too, when there is no StatefulSet.
    complete(apply({}, "--show-only=templates/hooks/access.yaml", "--show-only=templates/hooks/check.yaml"))
    release.values = {"workers": [WORKER], "workQueue": {}}
    release.upgrade()
    with release.under_load() as queue:
        queue.has_voters(*voters)


def backup_and_restore(release, moto):
    space, queue = release.space, release.queue
    server = subprocess.Popen([moto, "-H", BUCKETS, "-p", "9000"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        until("the bucket", lambda: bucket("PUT /backups"))
        variables = {"AWS_ENDPOINT_URL": f"http://{BUCKETS}:9000", "AWS_REGION": "us-east-1"}
        variables |= {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}
        space.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "bucket"}, "stringData": variables})
        release.values["bucketSecret"] = "bucket"
        with release.under_load():
            release.upgrade(backup={"url": FOLDER, "everyMs": 3000})
            space.rolled_out(f"statefulset/{queue.name}")
        before, old = backups(), until("a status", queue.status)["cluster_id"]
        until("two more backups", lambda: len(backups() - before) >= 2)

        release.uninstall()
        space.kubectl("delete", "pvc", "-l", f"app.kubernetes.io/name={queue.name}")
        release.upgrade(restore={"from": FOLDER}, backup={"url": ""})
        new = queue.has_voters(1, 2, 3)["cluster_id"]
        assert new != old
        release.sidecar.account()

        # The value stays set. It neither replaces a member by a backup, nor starts another cluster.
        with release.under_load():
            queue.lose_volumes(0)
            assert queue.has_voters(2, 3, 101)["cluster_id"] == new
        release.uninstall()
        space.kubectl("delete", "pvc", "-l", f"app.kubernetes.io/name={queue.name}")
        release.upgrade(wait=False)
        until("the refusal", lambda: "used before" in space.attempt("logs", f"{queue.name}-0", "-c", "restore").stdout)
        until("the others wait", lambda: "needs all nodes" in space.attempt("logs", f"{queue.name}-1").stdout)
    finally:
        server.kill()
        server.wait()


def backups():
    return set(re.findall("<Key>(.*?)</Key>", bucket("GET /backups?list-type=2")))


def bucket(request):
    try:
        status, text = send(plain(BUCKETS, 9000), request)
    except ConnectionError:
        return ""
    return status == 200 and (text or "empty")


def release_in(namespace):
    return Release(Namespace(namespace))

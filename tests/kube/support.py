"""kubectl, helm, and the load of the tests. This code runs in the network of the cluster, so it can reach the pods."""

import base64
import http.client
import json
import ssl
import subprocess
import tempfile
import threading
import time
from contextlib import closing, contextmanager
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
CHART = ROOT / "deploy/helm/quorate"
VERSION = (CHART / "Chart.yaml").read_text().split("appVersion: ")[1].split()[0]
# An image with perl and nothing of Quorate.
PERL = f"example/capitals:{VERSION}"
# Ends a test that hangs. It is long, because the host may be busy.
TIMEOUT = 180

POD_SECURITY = {
    "runAsNonRoot": True,
    "runAsUser": 65532,
    "fsGroup": 65532,
    "seccompProfile": {"type": "RuntimeDefault"},
}
RESTRICTED = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}


def attempt(*command, stdin=None, **options):
    words = [str(word) for word in command]
    return subprocess.run(
        words, input=stdin, capture_output=True, text=True, timeout=2 * TIMEOUT, check=False, **options
    )


def run(*command, **options):
    done = attempt(*command, **options)
    assert done.returncode == 0, f"{command} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout


def cluster(*arguments):
    return run(HERE / "cluster", *arguments)


def parse(manifest):
    """Returns the object in a text of YAML."""
    return json.loads(run("kubectl", "create", "--dry-run=client", "-o", "json", "-f", "-", stdin=manifest))


def pack(image, config, *files):
    """Loads an image that consists of files of this host, each given as FILE=PATH."""
    with tempfile.NamedTemporaryFile(suffix=".tar") as archive:
        run(ROOT / "deploy/images/pack-host-files.sh", archive.name, *files)
        cluster("pack", image, archive.name, json.dumps(config))


def pinned(image):
    return cluster("pinned", image).strip()


def until(what, condition, timeout=TIMEOUT):
    """Waits until the function returns a true value, and returns it."""
    end = time.monotonic() + timeout
    while not (value := condition()):
        assert time.monotonic() < end, f"timeout: {what}"
        time.sleep(0.5)
    return value


def send(connection, request, body=None, token=""):
    """Sends a request such as `GET /path`, and returns the status and the body."""
    headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {token}"} if token else {})
    with closing(connection):
        connection.request(*request.split(), None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        return response.status, response.read().decode()


def plain(address, port):
    return http.client.HTTPConnection(address, port, timeout=30)


def secure(address, port, authority):
    context = ssl.create_default_context(cadata=authority)
    context.check_hostname = False
    return http.client.HTTPSConnection(address, port, timeout=30, context=context)


def web_server(body):
    """Returns a container that responds to each request on port 8080 with this JSON."""
    code = """use IO::Socket::INET; $SIG{TERM} = sub { exit }; $SIG{PIPE} = "IGNORE";
        my $server = IO::Socket::INET->new(LocalPort => 8080, Listen => 64, ReuseAddr => 1) or die;
        while (my $peer = $server->accept) {
            my $length = 0;
            while (<$peer>) { $length = $1 if /^content-length: *(\\d+)/i; last if /^\\r?\\n/ }
            read $peer, my $request, $length;
            print $peer "HTTP/1.1 200 OK\\r\\nContent-Type: application/json\\r\\nConnection: close\\r\\n",
                "Content-Length: ", length $ARGV[0], "\\r\\n\\r\\n", $ARGV[0];
        }"""
    return {"image": PERL, "command": ["/usr/bin/perl", "-e", code, json.dumps(body)]}


class Namespace:
    """A namespace that enforces Pod Security restricted."""

    def __init__(self, name):
        self.name = name
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}})
        until("the service account", lambda: self.attempt("get", "serviceaccount", "default").returncode == 0)

    def attempt(self, *arguments):
        return attempt("kubectl", "--namespace", self.name, *arguments)

    def kubectl(self, *arguments, stdin=None):
        return run("kubectl", "--namespace", self.name, *arguments, stdin=stdin)

    def apply(self, *objects):
        self.kubectl("apply", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))

    def get(self, *arguments):
        return json.loads(self.kubectl("get", *arguments, "-o", "json"))

    def pods(self, name):
        pods = self.get("pods", "-l", f"app.kubernetes.io/name={name}")["items"]
        return [pod for pod in pods if "deletionTimestamp" not in pod["metadata"]]

    def secret(self, name):
        return {key: base64.b64decode(value).decode() for key, value in self.get("secret", name)["data"].items()}

    def rolled_out(self, name):
        self.kubectl("rollout", "status", name, f"--timeout={TIMEOUT}s")


def discard(namespace):
    """Deletes a namespace if it exists, without the grace periods of its pods."""
    delete = ["kubectl", "--namespace", namespace, "delete"]
    run(*delete, "statefulsets,deployments,jobs", "--all", "--wait=false")
    attempt(*delete, "pods", "--all", "--grace-period=1", "--wait=false")
    run("kubectl", "delete", "namespace", namespace, "--ignore-not-found")


def show_the_cluster(namespace):
    """Prints what helps to understand a failure."""
    print(attempt("kubectl", "get", "pods", "--all-namespaces", "-o", "wide").stdout)
    kubectl = ["kubectl", "--namespace", namespace]
    events = attempt(*kubectl, "get", "events", "--field-selector=type=Warning", "--sort-by=.lastTimestamp").stdout
    print(*events.splitlines()[-12:], sep="\n")
    selector = "--selector=app.kubernetes.io/part-of=quorate"
    logs = attempt(*kubectl, "logs", selector, "--all-containers", "--prefix", "--tail=12", "--ignore-errors").stdout
    print(*(line for line in logs.splitlines() if "quorate::jobs" not in line), sep="\n", flush=True)


@contextmanager
def own_namespace(name):
    """Yields an empty namespace. After a failure, it stays for inspection until the next use."""
    discard(name)
    try:
        yield Namespace(name)
    except Exception:
        show_the_cluster(name)
        raise
    discard(name)


class Queue:
    """The work queue of a release or of the overlay."""

    def __init__(self, space, release="quorate"):
        self.space, self.name = space, f"{release}-work-queue"

    def command(self, *arguments, pod=0):
        return self.space.attempt("exec", f"{self.name}-{pod}", "--", "/quorate-work-queue", *arguments)

    def status(self):
        done = self.command("cluster", "status", "-o", "json")
        return json.loads(done.stdout) if done.returncode == 0 else None

    def has_voters(self, *ids):
        """Waits until exactly these members exist, and each is a ready voter. Returns the status."""

        def reached():
            status = self.status() or {"nodes": []}
            found = [
                it["node_id"] if it["ready"] and it["role"] in ("leader", "follower") else 0 for it in status["nodes"]
            ]
            return sorted(found) == sorted(ids) and status

        return until(f"the voters {ids}", reached)

    def voters(self):
        return [node["node_id"] for node in until("a status", self.status)["nodes"]]

    def node_of(self, pod):
        return self.space.get("pod", f"{self.name}-{pod}")["spec"]["nodeName"]

    def lose_volumes(self, *pods, flags=()):
        self.space.kubectl("delete", "pvc", "--wait=false", *(f"data-{self.name}-{pod}" for pod in pods))
        self.space.kubectl("delete", "pod", *flags, *(f"{self.name}-{pod}" for pod in pods))


class Repeated:
    """Calls a function in a thread, and collects its results and its failures."""

    def __init__(self, function, pause):
        self.results, self.failures, self.longest = [], [], 0
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._repeat, args=(function, pause), daemon=True)
        self._thread.start()

    def _repeat(self, function, pause):
        while not self._stop.wait(pause):
            begin = time.monotonic()
            try:
                self.results.append(function())
            except (AssertionError, OSError, http.client.HTTPException) as error:
                self.failures.append(f"{time.strftime('%X')} {error!r}")
            self.longest = max(self.longest, time.monotonic() - begin)

    def stop(self):
        """Returns the results. No call may have failed."""
        self._stop.set()
        self._thread.join()
        assert self.results and not self.failures, f"{len(self.failures)} requests failed: {self.failures[:3]}"
        print(f"   {len(self.results)} requests, none failed, the longest took {self.longest:.1f} s", flush=True)
        return self.results


class Sidecar:
    """A sidecar of a work queue on node 1. The test takes the place of its application, and repeats no request."""

    def __init__(self, queue):
        space, name, files = queue.space, f"{queue.name}-sidecar", "/run/quorate/client"
        settings = {
            "LISTEN": "0.0.0.0:7072",
            "TOKEN_FILE": f"{files}/token",
            "SERVERS": f"https://{queue.name}:7072",
            "SERVERS_CA": f"{files}/ca.crt",
            "SERVERS_TOKEN_FILE": f"{files}/token",
        }
        container = {
            "name": "sidecar",
            "image": f"quorate/work-queue:{VERSION}",
            "args": ["sidecar"],
            "env": [{"name": f"QUORATE_{key}", "value": value} for key, value in settings.items()],
            "readinessProbe": {"httpGet": {"path": "/readyz", "port": 7172}, "periodSeconds": 1},
            "securityContext": RESTRICTED,
            "volumeMounts": [{"name": "client", "mountPath": files}],
        }
        spec = {
            "nodeName": "node-1",
            "enableServiceLinks": False,
            "securityContext": POD_SECURITY,
            "containers": [container],
            "volumes": [{"name": "client", "secret": {"secretName": f"{queue.name}-client"}}],
        }
        space.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
        space.kubectl("wait", "--for=condition=Ready", f"pod/{name}", f"--timeout={TIMEOUT}s")
        self.address = space.get("pod", name)["status"]["podIP"]
        self.token = space.secret(f"{queue.name}-client")["token"].strip()
        self.call("PUT /v1/queues/jobs", {})
        self.jobs = list(self.states())

    def call(self, request, body=None):
        status, text = send(plain(self.address, 7072), request, body, self.token)
        assert status < 300, text
        return json.loads(text)

    def enqueue(self):
        return self.call("POST /v1/queues/jobs/jobs", {"payload": {"text": "a"}})["jobs"][0]["id"]

    def load(self):
        return Repeated(self.enqueue, 0.25)

    def states(self):
        """Returns the state of each job in the queue by its ID."""
        states, after = {}, ""
        while True:
            page = self.call(f"GET /v1/queues/jobs/jobs?page_size=1000{after}")
            states |= {job["id"]: job["state"] for job in page["items"]}
            if not page["next_page_token"]:
                return states
            after = f"&page_token={page['next_page_token']}"

    def account(self, load=None, state="completed"):
        """Checks that the queue has exactly the acknowledged jobs, and waits until each has this state."""
        self.jobs += load.stop() if load else []
        assert sorted(self.states()) == sorted(self.jobs), "jobs are missing or doubled"
        until(f"all jobs are {state}", lambda: set(self.states().values()) == {state})

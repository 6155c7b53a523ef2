#!/usr/bin/env python3
"""Transcodes a film on Kubernetes while a node with a worker and the Raft leader loses power, and then a folder."""

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
CHART = ROOT / "deploy/helm/quorate"
CLUSTER = str(ROOT / "tests/kube/cluster")
VERSION = (CHART / "Chart.yaml").read_text().split("appVersion: ")[1].split()[0]
IMAGES = [f"{name}:{VERSION}" for name in ("quorate/work-queue", "quorate/quorate", "example/transcode")]
NAMESPACE = "quorate-demo"
QUEUE = "quorate-work-queue"
RESULT = Path("target/demo-kubernetes/film.mp4")
TIMEOUT_S = 900
# The films of the demo are small, and so can its nodes be.
REQUESTS = {"cpu": "250m", "memory": "256Mi", "ephemeral-storage": "256Mi"}
# The files pass through the servers, as they do from a user's computer.
FOLDER_SCRIPT = """
unset QUORATE_BLOBS
cd /tmp
install --directory films/trip
/transcode test-film --seconds 3 films/a.mp4
/transcode test-film --seconds 4 films/trip/b.mp4
echo notes > films/notes.txt
/transcode run films --output small --patience 300
/transcode run films --output small --patience 300
/transcode verify small/trip/b.mp4 --source films/trip/b.mp4
"""
FOLDER_SUMMARIES = "2 transcoded, 0 unchanged, 0 failed", "0 transcoded, 2 unchanged, 0 failed"


def run(*command: str, stdin: str | None = None) -> str:
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"{' '.join(command)} failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def until(what: str, condition: Callable[[], T | None]) -> T:
    end = time.monotonic() + TIMEOUT_S
    while not (value := condition()):
        if time.monotonic() > end:
            sys.exit(f"the demo has waited too long until {what}")
        time.sleep(0.3)
    return value


class Demo:
    def __init__(self, registry: str | None) -> None:
        self.registry = registry
        self.prefix: Sequence[str] = [] if registry else [CLUSTER, "run"]
        # The replica that runs the commands. It is never the one that fails.
        self.replica = f"{QUEUE}-0"

    def kubectl(self, *arguments: str, stdin: str | None = None) -> str:
        return run(*self.prefix, "kubectl", "--namespace", NAMESPACE, *arguments, stdin=stdin)

    def quorate(self, *arguments: str) -> Any:
        return json.loads(self.kubectl("exec", self.replica, "--", "/quorate-work-queue", *arguments, "-o", "json"))

    def pods(self) -> dict[str, Any]:
        return {pod["metadata"]["name"]: pod for pod in json.loads(self.kubectl("get", "pods", "-o", "json"))["items"]}

    def manifest(self, name: str) -> str:
        text = (HERE / name).read_text()
        return text.replace("image: example/", f"image: {self.registry}/example/") if self.registry else text

    def install(self) -> None:
        print("Installing the chart with three replicas and three workers", flush=True)
        self.kubectl("create", "namespace", NAMESPACE)
        self.kubectl("label", "namespace", NAMESPACE, "pod-security.kubernetes.io/enforce=restricted")
        self.kubectl("apply", "-f", "-", stdin=self.manifest("volume.yaml"))
        helm = [*self.prefix, "helm", "install", "quorate", str(CHART), "--namespace", NAMESPACE, "--wait"]
        run(
            *helm,
            "--set-string",
            f"image.registry={self.registry or ''}",
            f"--set-json=workers[0].resources.requests={json.dumps(REQUESTS)}",
            "-f",
            "-",
            stdin=self.manifest("values.yaml"),
        )
        self.quorate("queue", "set", "transcode", "--lease", "10s")

    def has_ended(self, pod: str) -> bool:
        return self.pods()[pod]["status"]["phase"] in ("Succeeded", "Failed")

    def fail_a_node(self) -> str:
        """Waits until a worker away from the film's pod has a job, and lets its node fail. Returns the node."""
        until("the film has a node", lambda: self.pods()["film"]["spec"].get("nodeName"))
        nodes = {name: pod["spec"].get("nodeName") for name, pod in self.pods().items()}
        workers = [name for name in nodes if name.startswith("quorate-transcode-") and nodes[name] != nodes["film"]]
        replicas = {nodes[f"{QUEUE}-{ordinal}"]: ordinal for ordinal in range(3)}
        if not workers:
            sys.exit("the demo needs a worker on another node than the film's pod; use a cluster with three nodes")
        worker = max(workers, key=lambda name: nodes[name] in replicas)
        node, victims = str(nodes[worker]), [worker]
        if node in replicas:
            self.replica = f"{QUEUE}-{(replicas[node] + 1) % 3}"
            victims.append(f"{QUEUE}-{replicas[node]}")
            if self.quorate("cluster", "status")["leader"] != replicas[node] + 1:
                self.quorate("cluster", "transfer", "--to", str(replicas[node] + 1))

        def began() -> int:
            return self.kubectl("logs", worker).count('"job begins"')

        until("the worker has a job", lambda: began() >= 2 or self.has_ended("film"))
        if self.registry:
            print(f"Deleting {' and '.join(victims)} without a grace period", flush=True)
            self.kubectl("delete", "pod", "--grace-period=1", "--wait=false", *victims)
        else:
            print(f"{node} loses power, with {' and '.join(victims)}", flush=True)
            run(CLUSTER, "stop", node.removeprefix("node-"))
        return node

    def audit(self) -> bool:
        """Checks the records of the queue, as `make demo` does."""
        jobs = self.quorate("jobs", "list", "transcode", "--limit", "1000")["items"]
        outcomes = [[attempt["outcome"] for attempt in job["attempts"]] for job in jobs]
        done, once = (
            sum(job["state"] == "completed" for job in jobs),
            sum(it.count("completed") == 1 for it in outcomes),
        )
        repeated = sum(len(it) > 1 for it in outcomes)
        checks = [
            ("nothing lost", done == len(jobs) > 3, f"{done} of {len(jobs)} jobs completed"),
            ("nothing twice", once == len(jobs), f"{once} of {len(jobs)} jobs have exactly one recorded completion"),
            ("second attempt", repeated > 0, f"jobs with more than one attempt: {repeated}"),
        ]
        for name, passed, seen in checks:
            print(f"  {'ok' if passed else 'FAILED':6}  {name:14}  {seen}")
        return all(passed for _, passed, _ in checks)

    def succeeds(self, pod: str) -> bool:
        until(f"the {pod} is done", lambda: self.has_ended(pod))
        print(self.kubectl("logs", pod))
        return bool(self.pods()[pod]["status"]["phase"] == "Succeeded")

    def transcode_a_folder(self) -> bool:
        print("Transcoding a folder, and repeating the command", flush=True)
        pod = json.loads(
            self.kubectl("create", "--dry-run=client", "-o=json", "-f=-", stdin=self.manifest("film.yaml"))
        )
        pod["metadata"]["name"] = "folder"
        # The scheduler may not have noticed the failed node yet.
        pod["spec"]["nodeName"] = self.pods()["film"]["spec"]["nodeName"]
        pod["spec"]["containers"][0] |= {"command": ["/bin/sh", "-ec"], "args": [FOLDER_SCRIPT]}
        self.kubectl("apply", "-f", "-", stdin=json.dumps(pod))
        return self.succeeds("folder") and all(it in self.kubectl("logs", "folder") for it in FOLDER_SUMMARIES)

    def run(self) -> bool:
        self.install()
        print("Transcoding the test film", flush=True)
        self.kubectl("apply", "-f", "-", stdin=self.manifest("film.yaml"))
        self.fail_a_node()
        return self.succeeds("film") and self.audit() and self.transcode_a_folder()


def on_own_cluster() -> bool:
    state = Path(os.environ.get("KUBE_STATE", "target/kube/state"))
    if state.exists():
        sys.exit(f"{state} exists; run `{CLUSTER} down` first")
    run(CLUSTER, "check")
    print("Starting Kubernetes with three nodes", flush=True)
    try:
        run(CLUSTER, "up", "3")
        run(CLUSTER, "load", *IMAGES)
        passed = Demo(None).run()
        for film in state.glob("volumes/*/film.mp4"):
            RESULT.parent.mkdir(parents=True, exist_ok=True)
            print(f"The film is {shutil.copy(film, RESULT)}")
        return passed
    finally:
        if state.exists():
            run(CLUSTER, "down")


def on_current_context(registry: str) -> bool:
    print(f"Using the context {run('kubectl', 'config', 'current-context').strip()}", flush=True)
    for image in IMAGES:
        run("docker", "tag", image, f"{registry}/{image}")
        run("docker", "push", f"{registry}/{image}")
    try:
        return Demo(registry).run()
    finally:
        print(f"`kubectl delete namespace {NAMESPACE}` removes the demo and the film.")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--registry", help="push the images there, and use the current context of kubectl")
    registry = parser.parse_args().registry
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    passed = on_current_context(registry.rstrip("/")) if registry else on_own_cluster()
    print("every check passed: no job was lost or completed twice" if passed else "the demo has failed")
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())

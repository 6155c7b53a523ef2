"""The scenario of examples/films: the same file with Docker, and on the cluster while a node loses power."""

import hashlib
import tomllib
from contextlib import contextmanager

from buckets import minio
from client import client_of
from support import ROOT, Queue, cluster, own_namespace, pinned, run, until

EXAMPLE = ROOT / "examples/films"
RUN = ("pipeline", "run", "films.toml", "in/**/*.mkv", "--exit-when-held", "--to")
ENCODE = "films--encode"
# A part is encoded within a second. This script precedes ffmpeg in PATH, and keeps a job running in a pod that has /tmp/hold.
HOLD = """#!/bin/sh
/usr/bin/ffmpeg "$@" || exit
if [ -e /tmp/hold ]; then : > /tmp/held; kill -STOP $$; fi
"""


def results(client, name):
    folder = client.directory / name
    files = [it for it in folder.rglob("*") if it.is_file() and not it.name.startswith(".")]
    return {str(it.relative_to(folder)): hashlib.sha256(it.read_bytes()).hexdigest() for it in files}


def install(client, pipeline):
    images = {stage["name"]: stage.get("image", pipeline["image"]) for stage in pipeline["stages"]}
    cluster("load", *set(images.values()))
    client.space.apply(
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "hold"}, "data": {"ffmpeg": HOLD}}
    )
    stages = {name: {"image": pinned(image)} for name, image in images.items()}
    stages["encode"]["volumes"] = [{"name": "hold", "configMap": {"name": "hold", "defaultMode": 0o555}}]
    stages["encode"]["volumeMounts"] = [{"name": "hold", "mountPath": "/usr/local/bin"}]
    client.install("films", {"pipelines": {"films": {"stages": stages}}})


@contextmanager
def cordoned(*nodes):
    run("kubectl", "cordon", *nodes)
    try:
        yield
    finally:
        run("kubectl", "uncordon", *nodes)


def encoder_beside_forward(space, running):
    """Returns the pod of `encode` and its node, if the client forwards to that node. Otherwise it moves the pod there."""
    target = running.until("a forward", running.forwards)[0]
    node = space.get("pod", target)["spec"]["nodeName"]

    def scheduled():
        return next((it for it in space.pods("quorate-films-encode") if it["spec"].get("nodeName")), None)

    pod = until("the encoder has a node", scheduled)
    if pod["spec"]["nodeName"] == node:
        return pod["metadata"]["name"], node
    with cordoned(*{it["metadata"]["name"] for it in space.get("nodes")["items"]} - {node}):
        space.kubectl("delete", "pod", pod["metadata"]["name"])
        until(f"the encoder moves to {node}", scheduled)
    space.rolled_out("deployment/quorate-films-encode")
    return None


def run_during_power_failure(client):
    space = client.space
    client.run("queue", "set", ENCODE, "--lease", "15s")
    client.run("queue", "pause", ENCODE)
    with client.start(*RUN, "out") as running:
        running.until("a part waits", lambda: client.json("queue", "get", ENCODE)["counts"]["ready"])
        pod, node = running.until("the encoder is beside the forward", lambda: encoder_beside_forward(space, running))
        shell = ["exec", pod, "--", "/bin/sh", "-c"]
        running.until("the encoder runs", lambda: space.attempt(*shell, ": > /tmp/hold").returncode == 0)
        client.run("queue", "resume", ENCODE)
        running.until("a job runs", lambda: space.attempt(*shell, "[ -e /tmp/held ]").returncode == 0)
        lost = [it for it in running.forwards() if space.get("pod", it)["spec"]["nodeName"] == node]
        assert lost, f"the client has left {node} before its failure"
        print(f"   {node} loses power, with {pod} and {lost[0]}", flush=True)
        with cordoned(node):
            cluster("stop", node.removeprefix("node-"))
            try:
                # Kubernetes would replace the workers after five minutes. The client must notice its dead pod by itself.
                space.kubectl(
                    "delete", "pod", "--force", "-l", "quorate.dev/stage", f"--field-selector=spec.nodeName={node}"
                )
                running.output()
            finally:
                cluster("start", node.removeprefix("node-"))
    Queue(space).has_voters(1, 2, 3)
    jobs = [job["attempts"] for job in client.json("jobs", "list", ENCODE)["items"]]
    assert all([it["outcome"] for it in attempts].count("completed") == 1 for attempts in jobs), jobs
    assert any(it["worker"].startswith(pod) for attempts in jobs for it in attempts[:-1]), (
        f"no job was repeated: {jobs}"
    )


def change_the_join(client, text, expected):
    command = next(stage["bash"] for stage in tomllib.loads(text)["stages"] if stage["name"] == "join")
    client.write("films.toml", text.replace(command, command + 'echo new > "$WORK_OUTPUT_DIR/$WORK_ORIGIN_STEM.txt"\n'))
    # The run is refused, or it starts and waits.
    with client.start(*RUN, "out") as running:
        running.until("it names `helm upgrade`", lambda: "`helm upgrade" in running.log.read_text())
        message = running.log.read_text()
        assert "join" in message and ("lacks its workers" in message or "do not know its command" in message)
    if (last := client.json("pipeline", "get", "films"))["state"] != "completed":
        client.run("pipeline", "cancel", "films", last["id"])
    client.upgrade_as_advised(message)
    client.run(*RUN, "out")
    assert (jobs := client.executed("films")) == {"split": 0, "encode": 0, "join": len(expected)}, jobs
    notes = {name.removesuffix("mkv") + "txt": hashlib.sha256(b"new\n").hexdigest() for name in expected}
    assert (found := results(client, "out")) == expected | notes, (found, expected)


def encode(quorate):
    text = (EXAMPLE / "films.toml").read_text()
    run(EXAMPLE / "build-images.sh")
    with own_namespace("media") as space, minio(space), client_of(quorate, space) as client:
        client.write("films.toml", text)
        run(EXAMPLE / "make-films.sh", client.directory / "in")
        client.run(*RUN, "local", "--local")
        expected = results(client, "local")
        assert expected and expected.keys() == results(client, "in").keys(), expected

        install(client, tomllib.loads(text))
        run_during_power_failure(client)
        assert (found := results(client, "out")) == expected, (found, expected)

        client.run(*RUN, "again")
        assert (jobs := client.executed("films")) == {"split": 0, "encode": 0, "join": 0}, jobs
        assert (found := results(client, "again")) == expected, (found, expected)
        change_the_join(client, text, expected)

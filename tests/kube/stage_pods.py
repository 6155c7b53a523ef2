"""The scenario of stages in pods with a tiny image, and of a client with `kubernetes://` and the documented Role."""

import json
import os
import re
import shutil

from buckets import PASSWORD, minio
from client import client_of, processes
from support import ROOT, attempt, own_namespace, pack, parse, pinned, run, until

IMAGE = "example/tiny:1"
PIPELINE = f"""image = "{IMAGE}"

[[stages]]
name = "report"
resources = {{ memory = "32Mi" }}
job = {{ max_attempts = 1 }}
command = ["./bin/report.sh"]

[[stages]]
name = "unpinned"
from = ["report"]
shell = 'cp "$WORK_INPUT" "$WORK_OUTPUT_DIR"'
"""
# tail keeps its whole line. That exceeds the limit of the job but not that of the container, so only the worker can end it.
SCRIPT = """#!/bin/sh -eu
if [ "$WORK_INPUT_STEM" = large ]; then { head -c 100M /dev/zero; sleep 120; } | tail -n 1 > /dev/null; fi
SCRIPT=first env > "$WORK_OUTPUT_DIR/report.txt"
"""
RUN = ("pipeline", "run", "tiny.toml", "in/small", "--exit-when-held", "--to", "out")


def load_image():
    """Loads an image whose programs are found only through its own PATH, and returns its name with the digest."""
    programs = [f"{shutil.which(name)}=/opt/tiny/{name}" for name in ("cp", "env", "head", "sleep", "tail")]
    pack(IMAGE, {"Entrypoint": ["/missing"], "Env": ["PATH=/opt/tiny:/bin", "GREETING=a b=c"]}, "/bin/sh", *programs)
    return pinned(IMAGE)


def values(image):
    copy = ["/bin/sh", "-c", 'cp "$WORK_INPUT_DIR"/* "$WORK_OUTPUT_DIR"']
    pipeline = {"scripts": {"bin/report.sh": SCRIPT}, "stages": {"report": {"image": image}}}
    return {"pipelines": {"tiny": pipeline}, "workers": [{"name": "copy", "image": IMAGE, "command": copy}]}


def log_in(client, name, rules):
    """Gives the client the kubeconfig of a new account with these rules."""
    space = client.space
    space.apply(
        {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": name}, "rules": rules}
    )
    space.kubectl("create", "serviceaccount", name)
    space.kubectl("create", "rolebinding", name, f"--role={name}", f"--serviceaccount={space.name}:{name}")
    config = json.loads(run("kubectl", "config", "view", "--flatten", "--minify", "-o", "json"))
    config["users"][0]["user"] = {"token": space.kubectl("create", "token", name).strip()}
    client.env["KUBECONFIG"] = str(client.write("kubeconfig", json.dumps(config), 0o600))
    question = ["kubectl", "--namespace", space.name, "auth", "can-i", "list", "configmaps"]
    until("the Role applies", lambda: attempt(*question, env=client.env).returncode == 0)


def permissions(client):
    """Each missing rule is named. The client then keeps the documented Role for the other steps."""
    page = (ROOT / "docs/kubernetes-clients.md").read_text().split("## Permissions")[1]
    rules = parse(page.split("```yaml\n")[1].split("```")[0])["rules"]
    for verb, resource in ("list", "pods"), ("get", "secrets"), ("(create|get)", "pods/portforward"):
        log_in(client, f"no-{resource.replace('/', '-')}", [it for it in rules if resource not in it["resources"]])
        done = client.attempt("queue", "list")
        assert done.returncode and re.search(f"permission to {verb} {resource} ", done.stderr), done
    log_in(client, "documented", rules)


def commands(client):
    content = client.write("file", os.urandom(2 << 20).hex()).read_bytes()
    job = client.json("submit", "copy", "--glob", "file")["jobs"][0]["id"]
    client.run("jobs", "watch", job)
    client.run("jobs", "outputs", job, "--to", "copied")
    assert content in [it.read_bytes() for it in (client.directory / "copied").iterdir()], "the file has not returned"
    assert "copy" in (queues := client.run("queue", "list")), queues
    assert [it["ready"] for it in client.json("cluster", "status")["nodes"]] == [True] * 3
    # Other findings are expected, because all nodes share one host.
    done = client.attempt("doctor", "-o", "json")
    assert done.stdout, done
    report = json.loads(done.stdout)
    assert any(it.startswith("cluster ") for it in report["examined"]), report
    assert not {"settings", "certificate", "servers"} & {it["check"] for it in report["findings"]}, report


def killed_client(client):
    job = client.json("submit", "unserved", "1")["jobs"][0]["id"]
    with client.start("jobs", "watch", job) as running:
        running.until("a forward", running.forwards)
        started = running.descendants()
        running.process.kill()
        until(f"these processes end: {started}", lambda: not started.keys() & processes().keys())


def environment(client):
    client.run(*RUN)
    report = (client.directory / "out/report.txt").read_text()
    assert {"GREETING=a b=c", "PATH=/opt/tiny:/bin", "SCRIPT=first"} <= set(report.splitlines()), report
    assert PASSWORD not in report and "AWS_" not in report, report


def unpinned_image(client):
    output = client.run(*RUN)
    assert (jobs := client.executed("tiny")) == {"report": 0, "unpinned": 1}, jobs
    uncached = re.findall(r"stage (\w+) is not cached, because the digest of its image is unknown", output)
    assert uncached == ["unpinned"], output


def changed_script(client):
    client.write("bin/report.sh", SCRIPT.replace("first", "second"), 0o755)
    done = client.attempt(*RUN)
    assert done.returncode == 78, done
    client.upgrade_as_advised(done.stderr)
    assert "helm upgrade" not in (output := client.run(*RUN)), output
    assert "SCRIPT=second" in (report := (client.directory / "out/report.txt").read_text()), report


def memory(client):
    def containers():
        pods = client.space.pods("quorate-tiny-report")
        return [it["containerID"] for pod in pods for it in pod["status"]["containerStatuses"]]

    before = containers()
    done = client.attempt("pipeline", "run", "tiny.toml", "in/large", "--watch", "--exit-when-held")
    assert done.returncode == 1 and "exceeded its memory" in done.stderr, done
    client.run(*RUN, "--from", "report")
    assert before and containers() == before, "the worker has restarted"


def outdated_pin(client):
    file = client.write("newer.toml", PIPELINE.replace(IMAGE, "example/tiny:2"))
    upgrade = "helm", "upgrade", "quorate", ROOT / "deploy/helm/quorate", "-n", client.space.name, "--reuse-values"
    done = attempt(*upgrade, "--set-file", f"pipelines.tiny.file={file}")
    assert done.returncode and "stages.report.image still replaces it" in done.stderr, done


def check(quorate):
    with own_namespace("stage-pods") as space, minio(space), client_of(quorate, space) as client:
        client.write("tiny.toml", PIPELINE)
        client.write("bin/report.sh", SCRIPT, 0o755)
        for name in "small", "large":
            client.write(f"in/{name}", name)
        client.install("tiny", values(load_image()))
        steps = permissions, commands, killed_client, environment, unpinned_image, changed_script, memory, outdated_pin
        for step in steps:
            print(f"   {step.__name__}", flush=True)
            step(client)

#!/usr/bin/env python3
"""Times short items in a pipeline whose workers run, and in an indexed Job with a pod for each. Start it with `cluster run`."""

import argparse
import json
import os
import time
from pathlib import Path

from buckets import minio
from client import client_of
from stage_pods import load_image
from support import POD_SECURITY, RESTRICTED, TIMEOUT, own_namespace, until

COMMAND = ["/bin/sh", "-c", "true"]


def timed(what, function, *arguments):
    begin = time.monotonic()
    function(*arguments)
    seconds = time.monotonic() - begin
    print(f"{what:14}{seconds:8.2f} s", flush=True)
    return seconds


def indexed_job(space, image, items, parallelism):
    container = {"name": "item", "image": image, "command": COMMAND, "securityContext": RESTRICTED}
    # A worker requests the same share of the processors, and has no token either.
    container["resources"] = {"requests": {"cpu": "100m"}}
    pod = {"restartPolicy": "Never", "automountServiceAccountToken": False}
    pod |= {"securityContext": POD_SECURITY, "containers": [container]}
    spec = {"completionMode": "Indexed", "completions": items, "parallelism": parallelism, "template": {"spec": pod}}
    space.apply({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "items"}, "spec": spec})

    def is_complete():
        assert not (status := space.get("job", "items")["status"]).get("failed"), status
        return space.attempt("wait", "--for=condition=complete", "job/items", "--timeout=60s").returncode == 0

    until("the Job is complete", is_complete, TIMEOUT + 20 * items)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", type=Path, required=True, help="the command line of this version")
    parser.add_argument("--items", type=int, default=100)
    parser.add_argument("--parallelism", type=int, default=2)
    options = parser.parse_args()
    if "KUBE_STATE" not in os.environ or os.environ.get("KUBECONFIG") != f"{os.environ['KUBE_STATE']}/kubeconfig":
        parser.error("this deletes the namespace bench, so it uses only the test cluster; start it with `cluster run`")
    image, items, parallelism = load_image(), options.items, options.parallelism
    print(f"{items} items, {parallelism} at a time", flush=True)
    with own_namespace("bench") as space, minio(space), client_of(options.quorate.resolve(), space) as client:
        client.write(
            "bench.toml",
            f'[[stages]]\nname = "item"\nimage = "{image}"\ncommand = {json.dumps(COMMAND)}\n',
        )
        timed(
            "helm install",
            client.install,
            "bench",
            {"pipelines": {"bench": {"stages": {"item": {"replicas": parallelism}}}}},
        )
        command = ["pipeline", "run", "bench.toml", "--watch", "--exit-when-held"]
        # The workers request jobs only after the pipeline is stored.
        timed("first item", client.run, *command, "0")
        ours = timed("pipeline run", client.run, *command, *(str(it + 1) for it in range(items)))
        assert (jobs := client.executed("bench")) == {"item": items}, jobs
    # The release is gone, so it takes no processor time from the Job.
    with own_namespace("bench") as space:
        theirs = timed("indexed Job", indexed_job, space, image, items, parallelism)
    print(f"{'ratio':14}{ours / theirs:8.3f}")


if __name__ == "__main__":
    main()

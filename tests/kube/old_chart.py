"""The scenario of `helm upgrade` from the chart and the programs of the release."""

import json

from chart import Release
from released import OLD, load_images
from support import CHART, VERSION, own_namespace


def change(release, version, verb, *arguments):
    """Runs a command of Helm, after which the replicas and the worker must have this version."""
    print("   helm", verb, *arguments, flush=True)
    space, queue = release.space, release.queue
    done = release.helm(verb, release.name, *arguments, "--wait", stdin=json.dumps(release.values))
    assert done.returncode == 0 and "PodSecurity" not in done.stderr, done.stdout + done.stderr
    space.rolled_out(f"statefulset/{queue.name}")
    space.rolled_out("deployment/quorate-jobs")
    assert (found := {node["version"] for node in queue.has_voters(1, 2, 3)["nodes"]}) == {version}, found
    images = {pod["spec"]["initContainers"][0]["image"] for pod in space.pods("quorate-jobs")}
    assert images == {f"quorate/quorate:{version}"}, images


def upgrade(previous):
    load_images(previous)
    with own_namespace("old-chart") as space:
        release = Release(space)
        change(release, OLD, "install", previous / "source/deploy/helm/quorate", "--values", "-")
        # With this flag, the new templates get the defaults of the old chart, and so none for the new values.
        with release.under_load():
            change(release, VERSION, "upgrade", CHART, "--reuse-values")
        with release.under_load():
            change(release, OLD, "rollback", "1")
        with release.under_load() as queue:
            change(release, VERSION, "upgrade", CHART, "--values", "-")
            assert (done := queue.command("cluster", "upgrade")).returncode == 0, done
        assert (done := release.helm("test", release.name)).returncode == 0, done

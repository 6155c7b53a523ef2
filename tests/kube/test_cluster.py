#!/usr/bin/env python3
"""Runs the chart and the overlays on the Kubernetes of `cluster`, with the images in Docker. README.md lists the scenarios."""

import argparse
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import chart
import leases
import overlays
import postgres
from support import HERE, PERL, VERSION, attempt, cluster

SHORT = ["install", "rolling_update", "lost_volume"]
# The last one leaves no cluster.
ALL = [
    *("overlays", "leases", "postgres", *SHORT, "scaling", "drain", "dead_node", "one_replica_down", "renewal"),
    *("other_patterns", "election", "leaves", "uninstall_beside_another_release", "backup_and_restore"),
]


def show_the_cluster(namespace):
    """Prints what helps to understand a failure."""
    print(attempt("kubectl", "get", "pods", "--all-namespaces", "-o", "wide").stdout)
    events = attempt("kubectl", "get", "events", "--all-namespaces", "--field-selector=type=Warning").stdout
    print(*events.splitlines()[-6:], sep="\n")
    selector = "--selector=app.kubernetes.io/part-of=quorate"
    logs = attempt("kubectl", "-n", namespace, "logs", selector, "--prefix", "--tail=8", "--ignore-errors").stdout
    print(*(line for line in logs.splitlines() if "quorate::jobs" not in line), sep="\n")


def run_scenarios(options):
    release = None
    for name in options.only or (SHORT if options.short else ALL):
        print(f"{name} …", flush=True)
        begin = time.monotonic()
        try:
            if name == "overlays":
                overlays.upgrade(options.released.resolve())
            elif name == "leases":
                leases.elect()
            elif name == "postgres":
                postgres.serve()
            else:
                release = release or chart.release_in("quorate")
                getattr(chart, name)(release, *[options.moto.resolve()] if name == "backup_and_restore" else [])
        except (AssertionError, subprocess.TimeoutExpired):
            show_the_cluster("postgres" if name == "postgres" else "quorate")
            raise
        print(f"ok: {name} ({time.monotonic() - begin:.0f} s)", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--short", action="store_true", help="only " + ", ".join(SHORT))
    parser.add_argument("--only", nargs="+", choices=ALL, metavar="SCENARIO")
    parser.add_argument("--released", type=Path, help="the result of build-commit.sh --server for version 0.1.0")
    parser.add_argument("--moto", type=Path, help="the program moto_server")
    parser.add_argument("--keep", action="store_true", help="leave the cluster running")
    parser.add_argument("--inside", action="store_true", help="use the running cluster; needs `cluster run`")
    options = parser.parse_args()
    if options.inside:
        return run_scenarios(options)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    state = Path(os.environ.get("KUBE_STATE", "target/kube/state"))
    assert not state.exists(), f"{state} exists; run `{HERE}/cluster down` first"
    images = ["quorate/work-queue", "quorate/quorate"]
    images += [] if options.short else ["quorate/leader-election", "quorate/scatter-gather", "example/worker"]
    try:
        cluster("up", 3 if options.short else 5)
        cluster("load", PERL, *(f"{image}:{VERSION}" for image in images))
        return subprocess.call([HERE / "cluster", "run", sys.executable, "-B", __file__, "--inside", *sys.argv[1:]])
    finally:
        if state.exists() and not options.keep:
            cluster("down")


if __name__ == "__main__":
    sys.exit(main())

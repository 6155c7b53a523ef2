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
import films
import leases
import old_chart
import overlays
import postgres
import stage_pods
import strict
from support import HERE, PERL, VERSION, cluster, show_the_cluster

SHORT = ["install", "rolling_update", "lost_volume"]
# Each of these has its own namespace, and takes the path in this option.
SEPARATE = {
    "stage_pods": (stage_pods.check, "quorate"),
    "films": (films.encode, "quorate"),
    "from_release": (old_chart.upgrade, "previous"),
    "strict_namespace": (strict.operate, "quorate"),
}
NEEDS = {"overlays": "previous", "backup_and_restore": "moto"} | {name: it[1] for name, it in SEPARATE.items()}
# The last one leaves no cluster.
ALL = [
    *SEPARATE,
    *("overlays", "leases", "postgres", *SHORT, "scaling", "drain", "dead_node", "one_replica_down", "renewal"),
    *("other_patterns", "election", "leaves", "uninstall_beside_another_release", "backup_and_restore"),
]


def run_scenarios(options):
    release = None
    for name in options.only:
        print(f"{name} …", flush=True)
        begin = time.monotonic()
        try:
            if name in SEPARATE:
                scenario, option = SEPARATE[name]
                scenario(getattr(options, option).resolve())
            elif name == "overlays":
                overlays.upgrade(options.previous.resolve())
            elif name == "leases":
                leases.elect()
            elif name == "postgres":
                postgres.serve()
            else:
                release = release or chart.release_in("quorate")
                getattr(chart, name)(release, *[options.moto.resolve()] if name == "backup_and_restore" else [])
        except (AssertionError, subprocess.TimeoutExpired):
            if name not in SEPARATE:
                show_the_cluster(name if name in ("postgres", "leases") else "quorate")
            raise
        print(f"ok: {name} ({time.monotonic() - begin:.0f} s)", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--short", action="store_true", help="only " + ", ".join(SHORT))
    parser.add_argument("--only", nargs="+", choices=ALL, metavar="SCENARIO")
    parser.add_argument("--previous", type=Path, help="the static result of build-commit.sh for version 0.1.3")
    parser.add_argument("--quorate", type=Path, help="the command line of this version")
    parser.add_argument("--moto", type=Path, help="the program moto_server")
    parser.add_argument("--keep", action="store_true", help="leave the cluster running")
    parser.add_argument("--inside", action="store_true", help="use the running cluster; needs `cluster run`")
    options = parser.parse_args()
    options.only = options.only or (SHORT if options.short else ALL)
    for name in options.only:
        if name in NEEDS and not getattr(options, NEEDS[name]):
            parser.error(f"the scenario {name} needs --{NEEDS[name]}")
    if options.inside:
        return run_scenarios(options)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    state = Path(os.environ.get("KUBE_STATE", "target/kube/state"))
    assert not state.exists(), f"{state} exists; run `{HERE}/cluster down` first"
    images = ["quorate/work-queue", "quorate/quorate"]
    is_small = set(options.only) <= {*SHORT, *SEPARATE}
    images += [] if is_small else ["quorate/leader-election", "quorate/scatter-gather", "example/worker"]
    try:
        cluster("up", 3 if is_small else 5)
        cluster("load", PERL, *(f"{image}:{VERSION}" for image in images))
        return subprocess.call([HERE / "cluster", "run", sys.executable, "-B", __file__, "--inside", *sys.argv[1:]])
    finally:
        if state.exists() and not options.keep:
            cluster("down")


if __name__ == "__main__":
    sys.exit(main())

#!/usr/bin/env python3
"""Prints the processor time of a job in each layer, over all processes, in microseconds.

usage: profile-jobs.py QUORATE-BENCH [OPTION...]

It samples `quorate-bench work-queue OPTION...` with perf, once for each client. The programs need frame pointers, which
`make profile` provides. Time in the kernel and in the allocator counts for the layer that causes it.
"""

import collections
import functools
import json
import re
import subprocess
import sys
import tempfile

CLIENTS = {
    "stream": ["--jobs", "400000"],
    "gRPC": ["--grpc", "--jobs", "60000"],
    "HTTP": ["--http", "--jobs", "100000"],
}
PHASES = {"enqueue": "enqueue", "cycle": "work"}
SAMPLE_US = 400

# A sample of a node belongs to the first rule that matches its thread and any of its functions.
RULES = [
    ("write", "quorate-log", ""),
    ("snapshot", "quorate-snap", ""),
    ("snapshot", "", r"snapshot_(work|slice|stored)"),
    ("decode entries", "", r"entry::decode|codec::(decode|read)[\s\S]*replica::"),
    ("apply", "", r"replica::apply|ReplicatedState|quorate_work_queue::machine[\s\S]*replica::"),
    ("encode entries", "", r"ProposalQueue<C>::push|entry::assemble"),
    ("reply", "", r"oneshot::Sender<T>::send[\s\S]*node::(driver|start)"),
    ("mailbox", "", r"Mailbox"),
    ("propose", "", r"node::driver|quorate_core::replica::"),
    ("forward", "", r"peers::forward"),
    ("replicate", "", r"node::peers"),
    ("socket", "", r"__x64_sys_(send|recv|writev)|sock_(read|write)_iter"),
    ("decode", "", r"serde_json::de|extract::json|prost::.*(merge|decode)|tonic::codec::decode"),
    ("encode", "", r"serde_json::ser|prost::.*encode|tonic::codec::encode|axum::json::Json<T> as"),
    ("convert", "", r"::wire::|quorate_work_queue::check|rest::(bodies|json)"),
    ("mailbox", "", r"node::handle"),
    ("route", "", r"axum|matchit|quorate_work_queue::|runtime::(ingress|guard|request_metrics)"),
    ("HTTP protocol", "", r"hyper|h2::"),
    ("scheduler", "", ""),
]
LAYERS = [
    "socket",
    "HTTP protocol",
    "route",
    "decode",
    "convert",
    "forward",
    "mailbox",
    "encode entries",
    "propose",
    "replicate",
    "write",
    "decode entries",
    "apply",
    "snapshot",
    "reply",
    "encode",
    "scheduler",
    "three nodes",
    "client and load",
    "total",
    "of which kernel",
    "of which allocator",
]


@functools.cache
def classify(thread: str, stack: str) -> list[str]:
    """Returns the rows to which a sample adds. The threads of the load have other names than those of a node."""
    if thread in ("quorate-bench", "quorate"):
        rows = ["client and load"]
    else:
        rows = [
            "three nodes",
            next(layer for layer, name, functions in RULES if name in thread and re.search(functions, stack)),
        ]
    innermost = stack.partition("\n")[0]
    if innermost.lstrip().startswith("ffff"):
        rows.append("of which kernel")
    elif re.search(r" _?(mi_|int_malloc|int_free|malloc|cfree|realloc|unlink_chunk)", innermost):
        rows.append("of which allocator")
    return rows + ["total"]


def measure(command: list[str]) -> dict[str, dict[str, float]]:
    """Returns the microseconds of each row for each phase."""
    with tempfile.TemporaryDirectory() as directory:
        data = f"{directory}/perf.data"
        record = [
            "perf",
            "record",
            "-q",
            "-g",
            "-o",
            data,
            "-e",
            "cpu-clock",
            "-c",
            str(SAMPLE_US * 1000),
            "-k",
            "CLOCK_REALTIME",
        ]
        report = json.loads(subprocess.check_output([*record, *command, "--json"]))
        samples = subprocess.check_output(
            ["perf", "script", "-i", data, "--no-inline", "-F", "comm,time,ip,sym"], text=True
        )
    costs: dict[str, dict[str, float]] = {phase: collections.defaultdict(float) for phase in PHASES}
    for sample in samples.strip().split("\n\n"):
        head, _, stack = sample.partition("\n")
        thread, time = head.strip(" :").rsplit(maxsplit=1)
        for name in PHASES:
            phase = report[name]
            if 0 <= float(time) - phase["start_unix_seconds"] < phase["seconds"]:
                for row in classify(thread, stack):
                    costs[name][row] += SAMPLE_US / phase["jobs"]
    return costs


def main() -> None:
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    columns: dict[str, dict[str, float]] = {}
    for client, options in CLIENTS.items():
        costs = measure([sys.argv[1], "work-queue", "--singles", "10", *options, *sys.argv[2:]])
        columns |= {f"{client} {title}": costs[phase] for phase, title in PHASES.items()}
    print(f"{'µs per job':18}", *columns, sep="  ")
    for layer in LAYERS:
        print(f"{layer:18}", *(f"{costs[layer]:{len(title)}.2f}" for title, costs in columns.items()), sep="  ")
    print("\nwork: a job is leased and completed")


main()

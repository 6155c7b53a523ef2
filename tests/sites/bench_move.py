#!/usr/bin/env python3
"""Measures `quorate queue move` between two new clusters, and compares it with enqueuing the same jobs over REST."""

import argparse
import re
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from fleet import Fleet, counts, enqueue
from stores import Postgres
from support import Server, send

# The name, the nodes of each cluster, and the number of jobs.
CASES = [
    ("Raft", 1, 100_000),
    ("Raft", 1, 1_000_000),
    ("Raft", 3, 100_000),
    ("to PostgreSQL", 1, 100_000),
    ("dedupe keys", 1, 10_000),
]


def state_bytes(server: Server) -> float:
    # The gauge lags behind the state.
    time.sleep(2)
    [value] = re.findall(rb"^quorate_state_bytes\b\S* (\S+)$", send(server.ops, "GET /metrics")[1], re.MULTILINE)
    return float(value)


def measure(fleet: Fleet, name: str, nodes: int, count: int) -> None:
    east = fleet.start("east", nodes)
    west = fleet.start("west", nodes, store=Postgres(fleet.stack).url if name == "to PostgreSQL" else "")
    jobs = [{"payload": "x" * 98}] * count
    if name == "dedupe keys":
        jobs = [{**job, "dedupe_key": str(number)} for number, job in enumerate(jobs)]
    begin = time.monotonic()
    enqueue(east, "q", jobs)
    enqueuing = time.monotonic() - begin
    before, begin, peak_kib = state_bytes(east), time.monotonic(), 0
    mover = fleet.spawn("queue move q --context east --to-context west", "move.log")
    while mover.poll() is None:
        peaks = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{mover.pid}/status").read_text())
        peak_kib = max([peak_kib, *map(int, peaks)])
        time.sleep(0.05)
    moving = time.monotonic() - begin
    assert (mover.returncode, counts(west, "q")["ready"]) == (0, count), (fleet.directory / "move.log").read_text()
    print(
        f"{name}, {nodes} + {nodes} nodes, {count} jobs: {count / moving:.0f} jobs/s, "
        f"{enqueuing / moving:.3f} of the rate of enqueuing, {peak_kib >> 10} MiB in the command, "
        f"{before / count:.0f} bytes of state for each job before and {state_bytes(west) / count:.0f} after",
        flush=True,
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quorate", type=Path)
    parser.add_argument("--dir", type=Path, help="a directory on the disk to measure")
    options = parser.parse_args()
    for case in CASES:
        with ExitStack() as stack:
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=options.dir)))
            measure(Fleet(stack, options.quorate.resolve(), directory.resolve()), *case)


if __name__ == "__main__":
    main()

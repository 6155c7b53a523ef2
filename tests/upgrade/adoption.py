"""Checks that each version finds the large payloads that the other has left in the segments of the log."""

from contextlib import ExitStack
from pathlib import Path

from backlog import PAYLOAD_BYTES, drain, fill
from baseline import Build
from cluster import Cluster

# A snapshot adopts a segment with 4 MiB of large values.
JOBS = (6 << 20) // PAYLOAD_BYTES


def adopted_bytes(cluster: Cluster) -> int:
    return sum(file.stat().st_size for file in cluster.value_files() if file.name.endswith("-segment"))


def test(stack: ExitStack, directory: Path, old: Build, present: Path) -> None:
    cluster = Cluster(stack, "work-queue", directory).start(old.quorate)
    first = cluster.nodes[0]
    for step, successor in ("upgrade", present), ("rollback", old.quorate):
        fill(first, JOBS, step)
        # After another start, the payloads can come only from the files.
        cluster.replace_all(successor)
        assert adopted_bytes(cluster) >= 2 * JOBS * PAYLOAD_BYTES
        drain(first, JOBS, step)
        print(f"ok: the adopted payloads come back whole after the {step}", flush=True)

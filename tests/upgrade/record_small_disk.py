"""Records data directories that would be large on an ordinary disk. The thresholds of a node shrink with its volume."""

import shutil
import signal
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from support import Server, send, spawn, until

DAY_MS = 86_400_000
# On this volume, a snapshot adopts a segment with 32 KiB of large values, instead of 4 MiB.
VOLUME = "8m"
LARGE_BYTES = 8 << 10
MEMORY_BYTES = 64 << 20
# The leader keeps attempts that need less than a 64th of its limit on the state.
STORM_JOBS = 100
STORM_ATTEMPTS = 20
# This is enough for an entry of the log, but not for a snapshot.
FREE_BYTES = 8 << 10


def visible(server: Server) -> Path:
    """Returns the data directory as the server sees it."""
    return Path(f"/proc/{server.process.pid}/root{server.data}")


def take_snapshot(server: Server) -> None:
    until("the disk has room for a snapshot", lambda: send(server.address, "POST /v1/cluster/snapshot")[0] == 200)


def fill_adopted(server: Server) -> None:
    """Leaves two adopted segments with small and removed values between the large ones."""
    server.api("PUT /v1/queues/adopted", {"retention_ms": {"completed": 366 * DAY_MS}})
    for segment in "first", "second":
        for number in range(5):
            line = f"{segment} {number}"
            server.enqueue("adopted", payload=f"{line:16}" * (LARGE_BYTES // 16))
            server.enqueue("adopted", payload=line)
        server.enqueue("deleted", payload=segment)
        server.api("POST /v1/queues/deleted/purge")
        server.api("DELETE /v1/queues/deleted")
        server.settle("adopted", "complete", result=segment)
        take_snapshot(server)
    server.enqueue("adopted", payload="after the snapshot")
    assert len(list(visible(server).glob("values-*-segment"))) == 2


def shorten(server: Server, queue: str) -> None:
    """Adds dead and delayed jobs, and fills the disk until the leader has removed their attempts."""
    server.api(f"PUT /v1/queues/{queue}", {"backoff": {"initial_ms": 1, "max_ms": 1}})
    jobs = [{"payload": number, "max_attempts": STORM_ATTEMPTS + number % 2} for number in range(STORM_JOBS)]
    server.api(f"POST /v1/queues/{queue}/jobs", {"jobs": jobs})
    for attempt in range(1, STORM_ATTEMPTS + 1):
        until("the backoff ends", lambda: server.api(f"GET /v1/queues/{queue}")["counts"]["ready"] == STORM_JOBS)
        leases = server.api(f"POST /v1/queues/{queue}/leases", {"worker": "w", "max": STORM_JOBS})["leases"]
        delay = {"delay_ms": DAY_MS} if attempt == STORM_ATTEMPTS else {}
        failures = [{"lease_id": lease["lease_id"], "error": f"e{lease['payload'] % 3}", **delay} for lease in leases]
        server.api("POST /v1/leases/settle", {"fail": failures})

    filler = visible(server) / "filler"
    filler.write_bytes(bytes(shutil.disk_usage(filler.parent).free - FREE_BYTES))
    until("the leader shortens the jobs", lambda: not server.list_all(f"/v1/queues/{queue}/jobs")[0]["attempts"])
    filler.unlink()


def fill_shortened(server: Server) -> None:
    """Leaves shortened jobs in the snapshot, and the command that shortens others in the log."""
    shorten(server, "in-snapshot")
    take_snapshot(server)
    until("the disk has room", lambda: send(server.address, "POST /v1/queues/room/jobs", {"payload": 1})[0] < 300)
    shorten(server, "in-log")


def requests(server: Server) -> Iterator[dict[str, Any]]:
    """Yields requests for each queue and its oldest jobs."""
    yield {"request": "GET /v1/queues"}
    for queue in server.list_all("/v1/queues"):
        for job in server.list_all(f"/v1/queues/{queue['name']}/jobs")[:25]:
            yield {"request": f"GET /v1/jobs/{job['id']}"}


def record(quorate: Path, fill: Callable[[Server], None], out: Path) -> None:
    with ExitStack() as stack:
        work = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        server = Server(stack, "work-queue", work / "data", "--memory-bytes", MEMORY_BYTES)
        server.data.mkdir()
        # Only the server has this mount, which ends with it.
        mount = f'mount -t tmpfs -o size={VOLUME},mode=700 volume "$0" && exec "$@"'
        namespace = ["unshare", "--map-root-user", "--mount", "sh", "-c", mount, server.data]
        server.process = spawn(stack, [*namespace, quorate, *server.arguments], server.log)
        until("the server is ready", server.is_ready)
        until("the highest level is active", lambda: server.api("GET /v1/cluster")["level"] >= 4)
        fill(server)
        server.process.send_signal(signal.SIGSTOP)
        shutil.copytree(visible(server), out, ignore=shutil.ignore_patterns("lock"))

#!/usr/bin/env python3
"""Takes a backlog through an outage of the service that its jobs call, on one real node with little memory.

As a program, it fails each job five times, finds its cause and one order, retries all jobs, and completes them.
As a scenario of `run.py`, it lets a release get stuck, and upgrades it.
"""

import argparse
import json
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from baseline import BACKUPS, Build
from cluster import restore
from support import TIMEOUT, Server, run, send, until

BATCH = 1_000
ATTEMPTS = 5


def start(server: Server, quorate: Path, memory_mib: int) -> None:
    server.start(quorate, {"QUORATE_MEMORY_BYTES": str(memory_mib << 20)})


def fill(server: Server, jobs: int) -> None:
    """Creates the queue `orders`, whose jobs are retried at once."""
    server.api("PUT /v1/queues/orders", {"max_attempts": ATTEMPTS, "backoff": {"initial_ms": 100, "max_ms": 100}})
    for first in range(0, jobs, BATCH):
        orders = [{"payload": {"order": f"A-{number}"}} for number in range(first, min(jobs, first + BATCH))]
        server.api("POST /v1/queues/orders/jobs", {"jobs": orders})


def counts(server: Server) -> Any:
    return server.api("GET /v1/queues/orders")["counts"]


def work(server: Server, is_up: bool) -> list[str] | None:
    """Leases some jobs, and completes or fails them. Returns their orders, or None if the node has refused."""
    status, text = send(server.address, "POST /v1/queues/orders/leases", {"worker": "w", "max": BATCH, "wait_ms": 200})
    if status == 429:
        time.sleep(0.05)
        return None
    assert status == 200, text
    leases = json.loads(text)["leases"]
    orders = [lease["payload"]["order"] for lease in leases]
    settlements = [{"lease_id": lease["lease_id"]} for lease in leases]
    if not is_up:
        for settlement, order in zip(settlements, orders, strict=True):
            settlement["error"] = f"ConnectionError: payments.example:443 refused order {order}"
    if settlements:
        server.api("POST /v1/leases/settle", {"complete" if is_up else "fail": settlements})
    return orders


def work_all(server: Server, attempts: int, is_up: bool) -> set[str]:
    """Ends this number of attempts, and returns their orders."""
    seen: set[str] = set()
    progress_at = time.monotonic()
    while attempts > 0:
        if orders := work(server, is_up):
            seen.update(orders)
            attempts -= len(orders)
            progress_at = time.monotonic()
        assert time.monotonic() < progress_at + TIMEOUT, f"no job is leased, and {attempts} attempts are left"
    return seen


def retry_all(server: Server, **selection: object) -> int:
    retried = 0
    token = ""
    while True:
        response = server.api("POST /v1/queues/orders/redrive", {**selection, "page_token": token})
        retried += int(response["count"])
        if not (token := response["next_page_token"]):
            return retried


@contextmanager
def phase(server: Server, name: str) -> Iterator[None]:
    """Prints the duration of a phase, and the longest time for which a job of another queue took meanwhile."""
    has_ended = threading.Event()
    durations: list[float] = []
    errors: list[AssertionError] = []

    def run_other_jobs() -> None:
        try:
            while not durations or not has_ended.wait(0.05):
                begin = time.monotonic()
                server.enqueue("mail", payload=1)
                server.settle("mail", "complete")
                durations.append(time.monotonic() - begin)
        except AssertionError as error:
            errors.append(error)

    other = threading.Thread(target=run_other_jobs)
    begin = time.monotonic()
    other.start()
    try:
        yield
    finally:
        seconds = time.monotonic() - begin
        has_ended.set()
        other.join()
    assert not errors, f"the other queue has stopped: {errors[0]}"
    print(f"{name}: {seconds:.1f} s; the slowest job of another queue took {max(durations) * 1000:.0f} ms", flush=True)


def peak_mib(server: Server) -> int:
    status = Path(f"/proc/{server.process.pid}/status").read_text()
    return int(status.split("VmHWM:")[1].split()[0]) >> 10


def measure(stack: ExitStack, directory: Path, quorate: Path, jobs: int, memory_mib: int) -> None:
    server = Server(stack, "work-queue", directory / "data")
    start(server, quorate, memory_mib)
    fill(server, jobs)
    with phase(server, f"{jobs} jobs fail {ATTEMPTS} times"):
        work_all(server, ATTEMPTS * jobs, is_up=False)
    assert counts(server)["dead"] == jobs
    with phase(server, "their causes"):
        [cause] = json.loads(run(quorate, "queue", "causes", "orders", "--servers", server.url, "-o", "json"))["items"]
    assert cause["dead"] == jobs, cause
    with phase(server, "the last order"):
        order = f'"A-{jobs - 1}"'
        search = ["jobs", "list", "orders", "--payload-contains", order, "--servers", server.url, "-o", "json"]
        assert len(json.loads(run(quorate, *search))["items"]) == 1
    with phase(server, "the retry of the cause"):
        assert retry_all(server, cause=cause["id"]) == jobs
    with phase(server, "their completion"):
        assert len(work_all(server, jobs, is_up=True)) == jobs
    print(f"highest resident memory: {peak_mib(server)} of {memory_mib} MiB")
    assert peak_mib(server) < memory_mib


def test(stack: ExitStack, directory: Path, old: Build, present: Path) -> None:
    """At level 3, failed attempts fill the memory. The activation needs no room, and all jobs are then completed."""
    jobs = 30_000
    memory_mib = 64
    server = Server(stack, "work-queue", directory / "data")
    restore(BACKUPS[3], old.quorate, present, "--data-dir", server.data, "--node-id", 1)
    start(server, old.quorate, memory_mib)
    fill(server, jobs)
    until("the release refuses leases", lambda: work(server, is_up=False) is None)
    server.stop()
    start(server, present, memory_mib)
    retry_all(server)
    assert len(work_all(server, jobs, is_up=True)) == jobs
    print("ok: the jobs of a stuck release are completed after the upgrade", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quorate", type=Path)
    parser.add_argument("--jobs", type=int, default=1_000_000)
    parser.add_argument("--memory", type=int, default=1024, metavar="MIB")
    options = parser.parse_args()
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        measure(stack, directory, options.quorate, options.jobs, options.memory)


if __name__ == "__main__":
    main()

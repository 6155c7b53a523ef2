#!/usr/bin/env python3
"""Fails over to a standby site and returns, under load and with the commands of docs/clusters.md."""

import argparse
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from job_files import JobFiles
from sites import Sites, commands, erase, kill, roles, urls, wait_for_voters
from support import Server, run, send, until
from traffic import LEASE_MS, Traffic


def set_up(sites: Sites) -> None:
    for command in commands("Set up a standby"):
        sites.run(command)
    until("the standby is ready", sites.west[0].is_ready)


def fail_over(sites: Sites, seconds: float, lag: float) -> Traffic:
    """Kills the first site after the standby was cut off for `lag` seconds. Returns the clients of the new cluster."""
    east, standby = sites.east[0], sites.west[0]
    old = Traffic(sites.stack, sites.pattern, east)
    began = time.monotonic()
    old.advance(seconds)
    replicated = set(old.jobs)
    wait_for_replication(east)
    assert list(roles(east).values()) == ["voter", "voter", "voter", "learner"]
    sites.network.is_cut = True
    if lag:
        old.advance(lag)
    failed = time.monotonic()
    kill(sites.east)
    old.stop()

    recover, *starts = commands("Fail over")
    standby.stop()
    stopped = time.monotonic()
    sites.run(recover)
    recovered = time.monotonic()
    time.sleep(max(0, failed + LEASE_MS / 1000 - recovered))
    started = time.monotonic()
    for command in starts:
        sites.run(command)
    new = Traffic(sites.stack, sites.pattern, standby)
    new.advance()
    served = time.monotonic()
    wait_for_voters(sites.west)
    redundant = time.monotonic()

    assert new.tokens[0] > old.tokens[-1], "a token of the old site is higher"
    lost = old.lost_at(standby)
    assert replicated.isdisjoint(lost), "the standby had these jobs"
    print(
        f"{sites.pattern}: serves after {served - failed:.1f} s (stop {stopped - failed:.1f}, recovery "
        f"{recovered - stopped:.1f}, start {served - started:.1f}), three voters after {redundant - failed:.1f} s"
    )
    if old.has_jobs:
        assert lost or not lag, "the standby was not cut off"
        span = failed - min((old.jobs[it][1] for it in lost), default=failed)
        rate = len(old.jobs) / (failed - began)
        print(f"  lost {len(lost)} of {len(old.jobs)} jobs at {rate:.0f} jobs/s, those of the last {span:.3f} s")
    return new


def wait_for_replication(voter: Server) -> None:
    """Waits until the standby has stored all that was acknowledged before."""

    def stored() -> list[int]:
        return [it.get("matched") or 0 for it in voter.api("GET /v1/cluster")["members"]]

    last = until("the leader reports its log", lambda: max(stored()))
    until("the standby catches up", lambda: stored()[-1] >= last)


def restart_old_site(sites: Sites, new: Traffic) -> None:
    """The old nodes return with their data, and reach the new cluster. They cannot join or change it."""
    east, west = sites.east[0], sites.west[0]
    before = west.api("GET /v1/info")["cluster_id"], roles(west)
    sites.network.is_cut = False
    for host in sites.east:
        host.launch(sites.quorate)
    old = Traffic(sites.stack, sites.pattern, east)
    old.advance()
    old.stop()
    assert old.tokens[-1] < new.tokens[0], "a holder at the old site is not fenced"
    until("the former standby rejects the old leader", lambda: refusals(west))
    refusal = sites.run("$ quorate cluster add east-1:7272 --servers http://west-1:7072", code=2)
    assert "belongs to another cluster" in refusal and "empty data directory" in refusal, refusal
    sites.run("$ quorate cluster remove west-1:7272 --servers http://east-1:7072")
    assert "different clusters" in run(sites.quorate, "cluster", "status", "--servers", urls([east, west]), code=1)
    new.advance()
    assert (west.api("GET /v1/info")["cluster_id"], roles(west)) == before
    assert not old.has_jobs or send(west.address, f"GET {old.queue}")[0] == 404


def refusals(host: Server) -> int:
    metrics = send(host.ops, "GET /metrics")[1].decode()
    return int(metrics.split("\nquorate_peer_refused_total ")[1].split()[0])


def go_back(sites: Sites, traffic: Traffic) -> None:
    """Moves the cluster to the first site, which must lose no job and no lease."""
    east, west = sites.east[0], sites.west[0]
    held = traffic.has_jobs and west.enqueue("held", payload=1) and west.lease("held")
    erase(sites.east)
    *join, remove = commands("Return to the first site")
    began, term = time.monotonic(), west.api("GET /v1/cluster")["term"]
    for command in join:
        sites.run(command)
    traffic.host = east
    sites.run(remove)
    seconds, elections = time.monotonic() - began, east.api("GET /v1/cluster")["term"] - term
    print(f"  back at the first site after {seconds:.1f} s and {elections} election(s)")
    wait_for_voters(sites.east)
    erase(sites.west)
    traffic.advance()
    traffic.stop()
    assert not traffic.lost_at(east)
    if held:
        east.api(f"POST /v1/leases/{held['lease_id']}/complete", {})


def refuse_empty_standby(sites: Sites) -> None:
    """A standby that was admitted, but has received no entry, does not become an empty cluster."""
    standby, sites.network.blocks_log = sites.west[0], True
    for command in commands("Set up a standby"):
        sites.run(command)
    until("the standby is a member", lambda: standby.api("GET /v1/info").get("cluster_id"))
    standby.stop()
    assert "has received no data" in sites.run(commands("Fail over")[0], code=78)
    sites.network.blocks_log = False
    sites.run("$ quorate cluster remove west-1:7272 --servers http://east-1:7072")
    erase([standby])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quorate", type=Path)
    parser.add_argument("--pattern", choices=["work-queue", "leader-election"], default="work-queue")
    parser.add_argument("--seconds", type=float, default=0, help="duration of the load before each failover")
    parser.add_argument("--lags", type=float, nargs="+", default=[0], help="lag in seconds, for each failover")
    parser.add_argument("--empty", action="store_true", help="first try a standby without data")
    parser.add_argument("--one-way", action="store_true", help="end before the return to the first site")
    args = parser.parse_args()
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        sites = Sites(stack, args.quorate.resolve(), args.pattern, folder)
        if args.empty:
            refuse_empty_standby(sites)
        for lag in args.lags:
            set_up(sites)
            files = JobFiles(sites) if args.pattern == "work-queue" else None
            traffic = fail_over(sites, args.seconds, lag)
            if files:
                files.check_after_cleanup(sites.west[0])
            restart_old_site(sites, traffic)
            if files:
                files.check_worker_reports_two_clusters()
            if args.one_way:
                return traffic.stop()
            go_back(sites, traffic)


if __name__ == "__main__":
    main()

"""Two sites of three hosts, on which the commands of docs/clusters.md run."""

import re
import shutil
from contextlib import ExitStack, suppress
from pathlib import Path

from network import Network
from support import ROOT, Server, free_address, run, send, until


def commands(heading: str) -> list[str]:
    """Returns the commands below a heading of the manual, with their prompts."""
    section = (ROOT / "docs/clusters.md").read_text().split(f"\n### {heading}\n")[1].split("\n#")[0]
    return re.findall(r"^[\w-]*\$ .*", section, re.MULTILINE)


def urls(hosts: list[Server]) -> str:
    return ",".join(host.url for host in hosts)


def wait_for_voters(hosts: list[Server]) -> None:
    """Waits until these hosts are ready, and their cluster has no other members."""
    for host in hosts:
        until(f"{host.data.name} is ready", host.is_ready)
    until("all nodes vote", lambda: list(roles(hosts[0]).values()) == ["voter"] * len(hosts))
    until("the change is complete", lambda: not hosts[0].api("GET /v1/cluster")["config"]["changing"])


def waits_for_admission(host: Server) -> bool:
    with suppress(OSError):
        return not host.is_ready() and b"quorate cluster add" in send(host.ops, "GET /readyz")[1]
    return False


def roles(host: Server) -> dict[int, str]:
    return {it["node_id"]: it["role"] for it in host.api("GET /v1/cluster")["members"]}


def kill(hosts: list[Server]) -> None:
    for host in hosts:
        host.process.kill()
    for host in hosts:
        host.process.wait()


def erase(hosts: list[Server]) -> None:
    kill(hosts)
    for host in hosts:
        shutil.rmtree(host.data)


class Sites:
    """It begins with a cluster at the site `east`."""

    def __init__(self, stack: ExitStack, quorate: Path, pattern: str, folder: Path) -> None:
        self.stack, self.quorate, self.pattern, self.folder = stack, quorate, pattern, folder
        self.network, self.blobs = Network(stack), folder / "blobs"
        self.blobs.mkdir()
        self.addresses: dict[str, str] = {}
        self.hosts: dict[str, tuple[Server, list[str]]] = {}
        self.east, self.west = ([self.add_host(site, n) for n in (1, 2, 3)] for site in ("east", "west"))
        peers = "1=east-1:7272,2=east-2:7272,3=east-3:7272"
        for n in (1, 2, 3):
            self.run(f"east-{n}$ quorate serve work-queue --node-id {n} --data-dir data --peers {peers}")
        wait_for_voters(self.east)

    def add_host(self, site: str, number: int) -> Server:
        name, peer = f"{site}-{number}", free_address(self.stack)
        host = Server(self.stack, self.pattern, self.folder / name)
        self.addresses |= {f"{name}:7072": host.address, f"{name}:7272": self.network.expose(site, peer)}
        options = ["--listen", host.address, "--ops-listen", host.ops, "--peer-listen", peer]
        # With little memory, the standby has snapshots and files of payloads, and not only a log.
        options += ["--memory-bytes", str(256 << 20)]
        if self.pattern == "work-queue":
            options += ["--blobs", self.blobs.as_uri()]
        self.hosts[name] = host, options
        return host

    def run(self, line: str, code: int = 0) -> str:
        """Runs a command on the host in its prompt, and returns its output. A server keeps running."""
        name, command = line.split("$ quorate ")
        command = re.sub(r"\w+-\d:\d+", lambda it: self.addresses[it[0]], command.replace("work-queue", self.pattern))
        words = [self.folder / name if word == "data" else word for word in command.split()]
        if words[0] != "serve":
            return run(self.quorate, *words, code=code)
        host, options = self.hosts[name]
        host.arguments = [*words, *options]
        host.launch(self.quorate)
        if "--join" in words:
            until(f"{name} waits to be admitted", lambda: waits_for_admission(host))
        return ""

#!/usr/bin/env python3
"""Proves that `docker compose up --build` turns a folder of files into results, although containers are killed.

It needs root on the host of the engine, to kill processes and to give the folder to another user.
"""

import argparse
import gzip
import json
import os
import re
import signal
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from project import Project
from support import ROOT, run, send, until

# The owner of the folder, who is neither root nor the user of the images.
OWNER = 4321, 4322
FILES = {"a.txt": b"alpha\n", "b c.txt": b"beta\n" * 100_000, "\u00e4.bin": bytes(range(256))}
IMAGES = "work-queue", "leader-election", "scatter-gather", "quorate"


def start(project: Project, *options: str) -> str:
    """Returns the token, which it gets with the command that the log names."""
    project.compose("up", "--detach", *options)
    log = project.compose("logs", "--no-color", "setup")
    hint = re.search(rf"http://{project.address}/ui .*: docker compose run (.*)", log)
    assert hint, log
    token = project.compose("run", "-T", *hint[1].split()).strip()
    assert re.fullmatch("[0-9a-f]{64}", token), token

    def is_ready() -> bool:
        with suppress(OSError):
            return send(project.address, "GET /v1/queues", headers=bearer(token))[0] == 200
        return False

    until("the queue is ready", is_ready)
    return token


def bearer(token: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {token}"}


def api(project: Project, token: str, request: str, body: object = None) -> Any:
    status, response = send(project.address, request, body, bearer(token))
    assert status < 300, response
    return json.loads(response)


def check_access(project: Project, token: str) -> None:
    """Only the token opens the API and the dashboard, and only on the loopback address."""
    assert send(project.address, "GET /v1/queues")[0] == 401
    assert send(project.address, "GET /v1/queues", headers=bearer("0" * 64))[0] == 401
    assert b'name="token"' in send(project.address, "GET /ui")[1]
    form = {"Content-Type": "application/x-www-form-urlencoded", "Origin": f"http://{project.address}"}
    assert send(project.address, "POST /ui/sign-in", f"token={token}".encode(), form)[0] == 303
    published = [
        f"{binding['HostIp']}:{binding['HostPort']}"
        for service in ("queue", "worker", "application")
        for bindings in (project.container(service)["HostConfig"]["PortBindings"] or {}).values()
        for binding in bindings
    ]
    assert published == [project.address], published
    assert token not in project.compose("logs")


def make_folder(folder: Path) -> None:
    """Creates files that only their owner can read."""
    (folder / "in").mkdir(parents=True)
    for name, content in FILES.items():
        (folder / "in" / name).write_bytes(content)
    for path in folder, *folder.rglob("*"):
        os.chown(path, *OWNER)
        path.chmod(0o700)


def convert_with_crashes(project: Project, token: str, folder: Path) -> str:
    """Kills the worker and the application while they have a job. Returns the batch."""

    def leased() -> set[tuple[str, int]]:
        jobs = api(project, token, "GET /v1/queues/files/jobs?state=leased")["items"]
        return {(job["id"], len(job["attempts"])) for job in jobs}

    # A stopped application accepts connections, but finishes no job.
    until("the application listens", lambda: listens(project, "application"))
    project.signal("application", signal.SIGSTOP)
    submitted = project.quorate(folder, "submit", "files", "--glob", "in/*", "--batch")
    batch = re.search(r"\bb[0-9a-f]{17}\b", submitted)
    assert batch, submitted
    before = until("the worker has a job", leased)
    project.crash("worker")
    until("the restarted worker has a job", lambda: leased() - before)
    project.crash("application")
    until("the batch is completed", lambda: api(project, token, f"GET /v1/batches/{batch[0]}")["state"] == "completed")
    return batch[0]


def listens(project: Project, service: str) -> bool:
    sockets = Path(f"/proc/{project.container(service)['State']['Pid']}/net").glob("tcp*")
    return any(f":{8080:X} " in table.read_text() for table in sockets)


def check_results(project: Project, batch: str, folder: Path, name: str) -> None:
    project.quorate(folder, "jobs", "outputs", batch, "--to", name)
    out = folder / name
    results = {path.stem.partition("-")[2]: gzip.decompress(path.read_bytes()) for path in out.glob("*.gz")}
    assert results == FILES, list(out.iterdir())
    for path in out, *out.iterdir():
        assert (path.stat().st_uid, path.stat().st_gid) == OWNER, path


def check_images(project: Project, binaries: Path) -> None:
    """Each target has the settings and the files of the image that `make images` builds from the same programs."""

    def describe(image: str) -> tuple[Any, list[list[str]]]:
        config = json.loads(run("docker", "image", "inspect", image))[0]["Config"]
        config.pop("Image", None)
        # Only `make images` knows the commit.
        for label in "version", "revision":
            config["Labels"].pop(f"org.opencontainers.image.{label}", None)
        container = run("docker", "create", image).strip()
        run("docker", "export", "--output", tar := project.base / "export.tar", container)
        run("docker", "rm", container)
        entries = (
            line.split() for line in run("tar", "--list", "--verbose", "--numeric-owner", "-f", tar).splitlines()
        )
        return config, [[mode, owner, size, *name] for mode, owner, size, _, _, *name in entries]

    out = project.base / "images"
    settings = f"BINARIES={binaries}", "FOR_TESTS=1", "SBOM=true", f"OUT={out}"
    project.call("env", *settings, ROOT / "deploy/images/build", "--layers-only")
    for name in IMAGES:
        built, made = project.tag(f"built-{name}"), project.tag(f"made-{name}")
        arguments = "--build-arg=RUST_IMAGE", "--build-arg=DEBIAN_IMAGE"
        project.call("docker", "build", *arguments, "--target", name, "--tag", built, ".")
        project.call(ROOT / "deploy/images/docker-build", "--tag", made, out / name)
        assert describe(built) == describe(made), f"{describe(built)}\n{describe(made)}"
        assert run("docker", "run", "--rm", "--network=none", built, "--version").startswith("quorate")


def test_short(project: Project, binaries: Path, folder: Path, image: str) -> None:
    project.adopt_images(binaries, image)
    token = start(project, "--no-build")
    check_access(project, token)
    # The job of the killed worker waits for the end of its lease.
    api(project, token, "PUT /v1/queues/files", {"lease_ms": 3000})
    check_results(project, convert_with_crashes(project, token, folder), folder, "out")


def test_long(project: Project, binaries: Path, folder: Path) -> None:
    project.make_base_images(binaries)
    token = start(project, "--build")
    check_access(project, token)
    batch = convert_with_crashes(project, token, folder)
    check_results(project, batch, folder, "out")
    # The token, the jobs and their files outlive the containers.
    project.compose("down")
    assert start(project) == token
    check_results(project, batch, folder, "again")
    check_images(project, binaries)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=Path, help="the directory of the static programs")
    parser.add_argument("--compose", default="docker-compose", help="the program of Docker Compose")
    parser.add_argument("--short", metavar="IMAGE", help="use this image of the work queue, and test only the crashes")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        project = Project(stack, arguments.compose, Path(directory))
        binaries = arguments.binaries.resolve()
        make_folder(folder := project.base / "folder")
        try:
            if arguments.short:
                test_short(project, binaries, folder, arguments.short)
            else:
                test_long(project, binaries, folder)
        except AssertionError:
            print(project.compose("logs", "--no-color", "--tail", "30"))
            raise
    print("ok: a folder became results, although the worker and the application were killed")


if __name__ == "__main__":
    main()

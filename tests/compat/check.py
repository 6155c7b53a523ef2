#!/usr/bin/env python3
"""Fails if the OpenAPI documents or the `.proto` files break a client of the release, unless intended.toml has the change."""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

import intended
import openapi

ROOT = Path(__file__).resolve().parents[2]
RELEASED = ROOT / "tests/compat/released"
# Ends the wait for a server that hangs.
WAIT_SECONDS_MAX = 120


def openapi_documents(quorate: Path) -> dict[str, object]:
    """Starts the three patterns on loopback, and returns their OpenAPI documents by their titles."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with tempfile.TemporaryDirectory() as directory, open(log := Path(directory, "log"), "w") as output:
        command = [str(quorate), "dev", "--listen=127.0.0.1:0", "--ops-listen=127.0.0.1:0"]
        server = subprocess.Popen(command, env={"PATH": os.defpath}, stdout=output, stderr=output)
        try:
            deadline = time.monotonic() + WAIT_SECONDS_MAX
            while len(apis := re.findall(r"^  API +(http://127\.0\.0\.1:\d+) ", log.read_text(), re.MULTILINE)) < 3:
                if server.poll() is not None or time.monotonic() > deadline:
                    sys.exit(f"`quorate dev` did not print the addresses of three APIs:\n{log.read_text()}")
                time.sleep(0.05)
            documents = [json.load(opener.open(f"{api}/openapi.json", timeout=WAIT_SECONDS_MAX)) for api in apis]
        finally:
            server.kill()
            server.wait()
    return dict(sorted((document["info"]["title"], document) for document in documents))


def record(quorate: Path, source: Path, directory: Path) -> None:
    """Creates a directory with the APIs of a program and its source tree."""
    shutil.copytree(source / "proto/proto", directory / "proto")
    (directory / "openapi.json").write_text(json.dumps(openapi_documents(quorate), indent=1) + "\n")


def openapi_breaks(released: Path, current: Path) -> list[str]:
    old = json.loads((released / "openapi.json").read_text())
    new = json.loads((current / "openapi.json").read_text())
    return [f"{title}: {line}" for title in old for line in openapi.breaks(old[title], new.get(title, {"paths": {}}))]


def proto_breaks(released: Path, current: Path) -> list[str]:
    """Uses buf's strictest rules, which also protect generated code."""
    config = '{"version": "v2", "breaking": {"use": ["FILE"]}}'
    command = ["buf", "breaking", "--config", config, "--against", str(released / "proto")]
    with tempfile.TemporaryDirectory() as cache:
        variables = os.environ | {"BUF_CACHE_DIR": cache}
        done = subprocess.run(
            command, cwd=current / "proto", env=variables, capture_output=True, text=True, check=False
        )
    if done.returncode == 0:
        return []
    # Without its line and column, a message stays the same when the file changes elsewhere.
    return re.sub(r":\d+:\d+:", ": ", done.stdout + done.stderr).splitlines() or ["buf has failed"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quorate", type=Path, help="the program")
    parser.add_argument("--record", type=Path, metavar="SOURCE", help="make the program and this source the release")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        current = Path(directory, "current")
        record(arguments.quorate.absolute(), arguments.record or ROOT, current)
        if arguments.record:
            shutil.rmtree(RELEASED)
            shutil.copytree(current, RELEASED)
            return
        breaks = openapi_breaks(RELEASED, current) + proto_breaks(RELEASED, current)
    if problems := intended.unexcused(breaks, intended.read("api")):
        sys.exit("\n".join([*problems, "Keep the API of the release, or correct tests/compat/intended.toml."]))
    print(f"the APIs are compatible with the release, with {len(breaks)} intended changes")


if __name__ == "__main__":
    main()

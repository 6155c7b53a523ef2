"""Collects what the programs and their sources offer into a directory."""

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

from .commands import join_pages, subcommands
from .sources import write_stubs

RELEASED = Path(__file__).resolve().parents[1] / "released/programs"
PROGRAMS = [
    "quorate",
    "quorate-bench",
    "quorate-leader-election",
    "quorate-scatter-gather",
    "quorate-work-queue",
    "transcode",
]
# Ends the wait for a program that hangs.
WAIT_SECONDS_MAX = 120
# Settings in the environment would change the help and the server.
ENVIRONMENT = {"PATH": os.defpath, "COLUMNS": "200"}


def take(quorate: Path, source: Path, snapshot: Path) -> None:
    """Fills the directory `snapshot` from the binary `quorate`, the programs beside it, and their source tree."""
    shutil.copytree(source / "proto/proto", snapshot / "proto")
    write_stubs(source / "clients/python/src", snapshot / "python")
    # The copies are no pages of the manual, and their links lead nowhere.
    for page in "configuration", "metrics":
        shutil.copy(source / f"docs/{page}.md", snapshot / f"{page}.txt")
    (snapshot / "chart").mkdir()
    for file in "values.yaml", "values.schema.json":
        shutil.copy(source / "deploy/helm/quorate" / file, snapshot / "chart")
    pages: dict[str, str] = {}
    for name in PROGRAMS:
        program = find_program(quorate, name)
        pages |= help_pages(program, [name], listing_flag(program))
    (snapshot / "help.txt").write_text(join_pages(pages))
    (snapshot / "openapi.json").write_text(json.dumps(openapi_documents(quorate), indent=1) + "\n")


def find_program(quorate: Path, name: str) -> Path:
    """Returns the binary `quorate` or a program beside it, or exits if that is missing."""
    program = quorate if name == "quorate" else quorate.with_name(name)
    if not program.is_file():
        sys.exit(f"{program} is missing; build it with: cargo build --workspace --all-features")
    return program


def run(command: list[str]) -> subprocess.CompletedProcess[str]:
    """Runs a program without a terminal and without settings, and returns its exit code and output."""
    return subprocess.run(
        command,
        env=ENVIRONMENT,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=WAIT_SECONDS_MAX,
        check=False,
    )


def listing_flag(program: Path) -> str:
    """Returns the flag that lists all options. A program without `--help-all` leaves none out of its `--help`."""
    return "--help-all" if run([str(program), "--help-all"]).returncode == 0 else "--help"


def help_pages(program: Path, words: list[str], flag: str) -> dict[str, str]:
    """Returns the page that `flag` prints, for a command and for all commands below it."""
    # `quorate bench` passes its arguments to quorate-bench.
    if words == ["quorate", "bench"]:
        return {"quorate bench": ""}
    outcome = run([str(program), *words[1:], flag])
    if outcome.returncode != 0:
        sys.exit(f"`{' '.join(words)} {flag}` has failed:\n{outcome.stderr}")
    pages = {" ".join(words): outcome.stdout}
    for name in subcommands(outcome.stdout):
        pages |= help_pages(program, [*words, name], flag)
    return pages


def openapi_documents(quorate: Path) -> dict[str, object]:
    """Starts the three patterns on loopback, and returns their OpenAPI documents by their titles."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with tempfile.TemporaryDirectory() as directory, open(log := Path(directory, "log"), "w") as output:
        command = [str(quorate), "dev", "--listen=127.0.0.1:0", "--ops-listen=127.0.0.1:0"]
        server = subprocess.Popen(command, env=ENVIRONMENT, stdout=output, stderr=output)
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

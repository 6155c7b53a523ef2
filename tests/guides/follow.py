#!/usr/bin/env python3
"""Follows guides of the manual as a reader would, and fails if a command or its output is not as shown.

All commands of a guide run in one bash, in an empty directory. page.py describes the blocks of a guide, and output.py
how the output is compared.
"""

import argparse
import os
import re
import shlex
import subprocess
import sys
import tempfile
import time
import tomllib
from contextlib import closing
from pathlib import Path

from output import Ids
from page import Command, File, read_steps
from shell import Shell

ROOT = Path(__file__).resolve().parents[2]
REPOSITORY = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["repository"]
COMMAND_TIMEOUT_S = 120
BUILD_TIMEOUT_S = 1800
REPEAT_TIMEOUT_S = 60
STARTS_SERVER = re.compile(r"\bquorate dev\b.*&\s*(#.*)?$")
WAIT_FOR_SERVER = "until curl -fs localhost:7072/v1/queues && curl -fs localhost:7071/v1/elections; do sleep 0.05; done"


class GuideError(Exception):
    """A step of a guide does not do what the guide shows."""


def environment(programs: Path, scratch: Path) -> dict[str, str]:
    """Returns the variables of a reader who has no settings of Quorate. Cargo gets the last commit for its URL."""
    inherited = {name: value for name, value in os.environ.items() if re.match("CARGO_HOME|RUSTUP_|SSL_CERT_", name)}
    return {
        "CARGO_HOME": str(Path.home() / ".cargo"),
        "RUSTUP_HOME": str(Path.home() / ".rustup"),
        **inherited,
        "PATH": f"{programs}:{os.environ['PATH']}",
        "HOME": str(scratch),
        "TMPDIR": str(scratch),
        "LANG": "C.UTF-8",
        "CARGO_NET_GIT_FETCH_WITH_CLI": "true",
        "GIT_CONFIG_COUNT": "1",
        "GIT_CONFIG_KEY_0": f"url.{ROOT.as_uri()}.insteadOf",
        "GIT_CONFIG_VALUE_0": REPOSITORY,
    }


def save(file: File, shell: Shell, variables: dict[str, str]) -> None:
    directory = Path(shell.run("pwd", COMMAND_TIMEOUT_S).output.strip())
    (directory / file.name).parent.mkdir(parents=True, exist_ok=True)
    (directory / file.name).write_text(file.text)
    if file.name == "Cargo.toml":
        # The shell has no network, so the crates are fetched for it.
        subprocess.run(["cargo", "fetch", "--quiet"], cwd=directory, env=os.environ | variables, check=True)
        shell.run("export CARGO_NET_OFFLINE=true", COMMAND_TIMEOUT_S)


def run(command: Command, shell: Shell, ids: Ids) -> None:
    text = ids.replace_in(command.text)
    timeout_s = BUILD_TIMEOUT_S if text.startswith("cargo ") else COMMAND_TIMEOUT_S
    deadline = time.monotonic() + (REPEAT_TIMEOUT_S if command.repeats else 0)
    while True:
        result = shell.run(text, timeout_s)
        if (result.status != 0) == command.fails and ids.match(command.output, result.output):
            break
        if time.monotonic() >= deadline:
            shown = "\n".join(command.output)
            raise GuideError(f"$ {text}\n-- shown:\n{shown}\n-- real, with exit code {result.status}:\n{result.output}")
        time.sleep(0.2)
    # A reader needs longer to type the next command than the server to start.
    if STARTS_SERVER.search(text):
        shell.run(WAIT_FOR_SERVER, COMMAND_TIMEOUT_S)


def follow(markdown: str, programs: Path) -> None:
    steps = read_steps(markdown)
    if not any(isinstance(step, Command) and step.output for step in steps):
        raise GuideError("the guide shows no output")
    with tempfile.TemporaryDirectory(prefix="guide-") as directory:
        scratch = Path(directory)
        variables = environment(programs, scratch)
        with closing(Shell(scratch, variables)) as shell:
            ids = Ids()
            try:
                for step in steps:
                    if isinstance(step, File):
                        save(step, shell, variables)
                    else:
                        run(step, shell, ids)
            except (GuideError, TimeoutError) as error:
                logs = map(str, sorted((scratch / "home").rglob("*.log")))
                ends = subprocess.getoutput(shlex.join(["tail", "-v", "-n", "15", "/dev/null", *logs]))
                raise GuideError(f"{error}\n{ends}") from None


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the directory with quorate and transcode")
    parser.add_argument("guides", type=Path, nargs="+", help="the Markdown files")
    arguments = parser.parse_args()
    failed = False
    for guide in arguments.guides:
        started = time.monotonic()
        try:
            follow(guide.read_text(), arguments.programs.resolve())
            print(f"ok: {guide} ({time.monotonic() - started:.0f} s)", flush=True)
        except GuideError as error:
            print(f"FAIL: {guide}\n{error}", flush=True)
            failed = True
    sys.exit(failed)


if __name__ == "__main__":
    main()

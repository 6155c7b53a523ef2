"""Passes the pipeline files and the fan-outs of the docs to the real programs."""

import json
import re
import shlex
import tempfile
from contextlib import closing
from dataclasses import replace
from pathlib import Path

from command_lines import commands_of
from follow import COMMAND_TIMEOUT_S, environment
from manual import Example, Manual, Verdict, problem_of, run
from shell import Shell

STAGES = re.compile(r"^(\[\[stages\]\]|stages:)", re.MULTILINE)
START_ROOT = """quorate serve scatter-gather --listen 127.0.0.1:7073 &> root.log &
until curl -fs 127.0.0.1:7073/v1/fanouts; do sleep 0.05; done"""
PUT = "curl --silent --show-error --fail-with-body -X PUT 127.0.0.1:7073/v1/fanouts/example --json"


def check_pipelines(manual: Manual, programs: Path) -> list[Verdict]:
    verdicts = []
    for example in manual.written_in("toml", "yaml"):
        if STAGES.search(example.text):
            name = f"example.{example.language}"
            done = run([programs / "quorate", "pipeline", "show", name], {name: example.text})
            verdicts.append(Verdict(example, problem_of(done)))
    return verdicts


def fanouts(manual: Manual) -> list[Example]:
    """Returns the definitions in blocks of JSON, in the commands that store one, and in the files of the examples."""
    found = []
    for example in manual.written_in("json"):
        if example.place.endswith("fanouts.json"):
            found += [replace(example, text=json.dumps(fanout)) for fanout in json.loads(example.text).values()]
        elif '"shards"' in example.text:
            found.append(example)
    for example in manual.written_in("console", "sh"):
        for command in commands_of(example, ["curl"]):
            if "PUT" in command and any("/fanouts/" in word for word in command):
                found.append(replace(example, text=command[command.index("--json") + 1]))
    return found


def check_fanouts(manual: Manual, programs: Path) -> list[Verdict]:
    """The root runs in the shell of the guides, which has no network, so it cannot reach the hosts of an example."""
    verdicts = []
    with tempfile.TemporaryDirectory() as directory:
        scratch = Path(directory)
        with closing(Shell(scratch, environment(programs, scratch))) as shell:
            shell.run(START_ROOT, COMMAND_TIMEOUT_S)
            for example in fanouts(manual):
                result = shell.run(f"{PUT} {shlex.quote(example.text)}", COMMAND_TIMEOUT_S)
                verdicts.append(Verdict(example, result.output if result.status else ""))
    return verdicts

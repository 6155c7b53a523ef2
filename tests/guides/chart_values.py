"""Renders the chart, which has a schema, with the values and the `--set` flags of the docs."""

import json
import re
import textwrap
from dataclasses import replace
from itertools import pairwise

from command_lines import commands_of
from manual import ROOT, Example, Manual, Verdict, problem_of, run

CHART = ROOT / "deploy/helm/quorate"
TOP_KEY = re.compile(r"^(\w+):", re.MULTILINE)
# The manual introduces these values before the examples that need them.
EARLIER = ["--set=blobs.url=s3://example/work", "--set-file=pipelines.films.file=films.toml"]


def render(manual: Manual, example: Example, values: str, flags: list[str]) -> Verdict:
    files = {"values.yaml": values, "films.toml": (manual.source / "examples/films/films.toml").read_text()}
    earlier = EARLIER if "pipelines" in example.text else []
    command = ["helm", "template", str(CHART), "--kube-version=1.34.0", "--values=values.yaml", *earlier, *flags]
    return Verdict(example, problem_of(run(command, files)))


def values_of(example: Example) -> str | None:
    """Returns the values that a piece of YAML shows, or None if it is something else."""
    is_about_chart = example.place.startswith("docs/kubernetes") or example.place.endswith("/values.yaml")
    keys = set(TOP_KEY.findall(example.text))
    if not is_about_chart or "apiVersion" in keys:
        return None
    if keys & json.loads((CHART / "values.schema.json").read_text())["properties"].keys():
        return example.text
    # Any other block shows a part of a worker.
    return "workerDefaults:\n" + textwrap.indent(example.text, "  ")


def check(manual: Manual) -> list[Verdict]:
    verdicts = []
    for example in manual.written_in("yaml"):
        if values := values_of(example):
            verdicts.append(render(manual, example, values.replace("sha256:…", f"sha256:{'0' * 64}"), []))
    for example in manual.written_in("console", "sh", "span"):
        for command in commands_of(example, ["helm"]):
            if flags := [f"{flag}={value}" for flag, value in pairwise(command) if flag.startswith("--set")]:
                verdicts.append(render(manual, replace(example, text=" ".join(flags)), "", flags))
    return verdicts

#!/usr/bin/env python3
"""Proves that each usual change starts exactly the commands that it affects, and that a dry run predicts them."""

import argparse
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

from inotify import OPEN, Watch
from projects import FILE, MODES, ClusterProject, Project, log_command, open_project

STAGES = ("thumbnail", "encode", "index")
# A younger file could change again without a new time stamp, so Quorate may read it in each run.
SETTLED_S = 2.1
PIPELINE = """[[stages]]
name = "thumbnail"
publish = true
shell = '{thumbnail}; head -n 1 "$WORK_INPUT" > "$WORK_OUTPUT_DIR/$WORK_INPUT_STEM.jpg"'

[[stages]]
name = "encode"
publish = true
params = {{ crf = {crf} }}
files = ["logo.png"]
job = {{ timeout_ms = {timeout_ms} }}
shell = '{encode}; exec > "$WORK_OUTPUT_DIR/$WORK_INPUT_STEM.mp4"; cat "$WORK_INPUT" "$WORK_FILES_DIR/logo.png"; echo "$WORK_PARAM_CRF"'

[[stages]]
name = "index"
kind = "join"
from = ["thumbnail", "encode"]
shell = '{index}; exec > "$WORK_OUTPUT_DIR/index.txt"; echo {title}; cat "$WORK_INPUT_DIR"/* | LC_ALL=C sort'
"""


class Films:
    """A thumbnail and a transcode for each film, and one index."""

    def __init__(self, project: Project, count: int) -> None:
        self.project = project
        self.titles = {f"{2025 + number % 2}/film-{number}": f"film {number}\n" for number in range(count)}
        self.crf, self.logo, self.timeout_ms, self.title = 23, "old logo\n", 600_000, "Films"

    def files(self) -> dict[str, str]:
        logs = {stage: log_command(self.project.base, stage) for stage in STAGES}
        inputs = {f"in/{name}.mkv": f"{title}frames\n" for name, title in self.titles.items()}
        return {FILE: PIPELINE.format(**logs, **vars(self)), "logo.png": self.logo, **inputs}

    def results(self, crf: int) -> dict[str, str]:
        files = {f"{name}.jpg": title for name, title in self.titles.items()}
        files |= {f"{name}.mp4": f"{title}frames\n{self.logo}{crf}\n" for name, title in self.titles.items()}
        lines = sorted("".join(files.values()).splitlines())
        return files | {"index.txt": "\n".join([self.title, *lines, ""])}

    def step(self, what: str, *counts: int, crf: int | None = None) -> set[str]:
        """Checks a dry run and a run against the number of commands of each stage. Returns the inputs that they open."""
        print(f"  {what}: {sum(counts)}", flush=True)
        project, expected = self.project, Counter(dict(zip(STAGES, counts, strict=True)))
        options = [f"--param=crf={crf}"] if crf else []
        project.write(self.files())
        with ExitStack() as stack:
            opened = Watch(stack, project.dir / "in", OPEN)
            self.check_forecast(expected, options)
            project.run(*options)
            assert Counter(project.logged()) == expected, f"started {Counter(project.logged())}, not {expected}"
            project.check_results(self.results(crf or self.crf))
            return opened.files()

    def check_forecast(self, expected: Counter[str], options: list[str]) -> None:
        project = self.project

        def stored() -> object:
            return project.store().names(), {it: it.stat().st_ctime_ns for it in project.dir.glob("out/**/*.*")}

        before = stored()
        project.clear_log()
        forecast = project.forecast(*options)
        assert not project.logged(), "the dry run has started commands"
        assert stored() == before, "the dry run has changed the blob store or the results"
        for name in STAGES:
            stage, jobs = forecast[name], 1 if name == "index" else len(self.titles)
            assert (stage["run"], stage["cached"]) == (expected[name], jobs - expected[name]), forecast
            assert bool(stage["reasons"]) == bool(stage["run"]), forecast
            # Neither the variables of a remote worker nor the outputs of future jobs are known.
            is_unknown = isinstance(project, ClusterProject) or (name == "index" and expected["encode"])
            assert stage["is_exact"] or is_unknown, forecast


def check(project: Project, count: int) -> None:
    films = Films(project, count)
    assert len(films.step("the first run", count, count, 1)) == count, "the watch misses opened files"
    settled = time.monotonic() + SETTLED_S
    films.step("a parameter is overridden", 0, count, 1, crf=28)
    films.crf = 30
    films.step("its default changes", 0, count, 1)
    films.logo = "new logo\n"
    films.step("the logo changes", 0, count, 1)
    time.sleep(max(0, settled - time.monotonic()))
    films.crf, films.logo = 23, "old logo\n"
    films.step("both change back", 0, 0, 0)
    opened = films.step("nothing changes", 0, 0, 0)
    assert not opened, f"the run has opened {opened}"
    # They move the other films to new positions.
    films.titles |= {name: f"{name}\n" for name in ("2024/first", "2025/second", "third")}
    films.step("three films are added", 3, 3, 1)
    films.titles["2025/film-0"] = "FILM 0\n"
    films.step("one film changes", 1, 1, 1)
    (project.dir / "in/2025/film-0.mkv").touch()
    project.rename()
    films.timeout_ms *= 2
    films.step("a film is touched, the project is renamed, and a time limit changes", 0, 0, 0)
    films.title = "Movies"
    films.step("the last stage changes", 0, 0, 1)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quorate", type=Path)
    parser.add_argument("--films", type=int, default=2)
    parser.add_argument("--modes", nargs="+", choices=MODES, default=MODES[:2])
    arguments = parser.parse_args()
    for mode in arguments.modes:
        print(f"{mode}, the commands for {arguments.films} films", flush=True)
        with open_project(arguments.quorate.resolve(), mode) as project:
            check(project, arguments.films)


if __name__ == "__main__":
    main()

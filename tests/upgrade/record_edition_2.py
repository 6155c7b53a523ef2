"""Records the project in `edition-2/` with a cache, results and a killed run, and how the release continues from there."""

import json
import shutil
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from recorded_project import Project
from support import HERE

OPTIONS = ["--local", "--slots", "1", "--env", "TO=A-Z", "--param", "suffix=!", "--to", "out"]
TEXTS = ["pipeline", "run", "texts.toml", "in/texts/**/*.txt", "--label", "type={ext}", *OPTIONS]
WORDS = ["pipeline", "run", "words.toml", "in/words/*.txt", *OPTIONS]


def observe(project: Project, arguments: list[str]) -> dict[str, Any]:
    """Runs a command, and returns the calls of its jobs and the files that `out/` then has."""
    calls = project.run(*arguments)
    return {"arguments": arguments, "calls": calls, "files": project.results("out")}


def record(quorate: Path, out: Path) -> None:
    with ExitStack() as stack:
        project = Project(stack, quorate)
        shutil.copytree(HERE / "edition-2", project.directory, dirs_exist_ok=True)
        first = observe(project, TEXTS)
        project.kill_during("interrupted", *WORDS)
        project.copy_to(out)
        time_ms = time.time_ns() // 1_000_000

        assert project.run(*TEXTS) == [], "the release repeats a job"
        continued = observe(project, WORDS) | {"run": project.last_run("words")}
        recording = {"time_ms": time_ms, "texts": first, "words": continued}
        out.with_suffix(".json").write_text(json.dumps(recording, indent=1) + "\n")

"""Records a project whose results exceed its cache, so that only the directory of `--to` has them, and a killed run in it."""

import json
import os
import time
from contextlib import ExitStack
from pathlib import Path

from record_edition_2 import observe
from recorded_project import Project

ARGUMENTS = ["pipeline", "run", "dates.toml", "in/*.txt", "--local", "--slots", "1", "--to", "out"]
# The modification time of the inputs in seconds, which is in the keys of the second stage. Git does not keep it.
INPUT_TIME = 1_433_160_000
PIPELINE = """\
edition = 2
cache_max_bytes = 1

[[stages]]
name = "upper"
shell = '''
echo "upper $WORK_INPUT_STEM" >> "$HOME/calls"
tr a-z A-Z < "$WORK_INPUT" > "$WORK_OUTPUT_DIR/$WORK_INPUT_STEM.txt"
'''

[[stages]]
name = "date"
from = ["upper"]
keep_times = true
params = { extension = "txt" }
shell = '''
echo "date $WORK_INPUT_STEM" >> "$HOME/calls"
[ ! -e "$HOME/faults" ] || sleep 600
echo "$(cat "$WORK_INPUT") $(date -u -r "$WORK_INPUT" +%F)" > "$WORK_OUTPUT_DIR/$WORK_INPUT_STEM.$WORK_PARAM_EXTENSION"
'''
"""


def add_input(name: str) -> None:
    path = Path(f"in/{name}.txt")
    path.parent.mkdir(exist_ok=True)
    path.write_text(f"{name}\n")
    os.utime(path, (INPUT_TIME, INPUT_TIME))


def record(quorate: Path, out: Path) -> None:
    with ExitStack() as stack:
        project = Project(stack, quorate)
        Path("dates.toml").write_text(PIPELINE)
        add_input("one")
        add_input("two")
        project.run(*ARGUMENTS)
        add_input("unfinished")
        project.kill_during("date unfinished", *ARGUMENTS)
        project.copy_to(out)
        time_ms = time.time_ns() // 1_000_000

        continued = observe(project, ARGUMENTS) | {"run": project.last_run("dates")}
        assert project.run(*ARGUMENTS) == [], "the release repeats a job"
        recording = {"time_ms": time_ms, "input_time": INPUT_TIME, "dates": continued}
        out.with_suffix(".json").write_text(json.dumps(recording, indent=1) + "\n")

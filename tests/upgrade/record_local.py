"""Records a `.quorate/` whose run of edition 1 was killed, and how the release continues that run."""

import json
from contextlib import ExitStack
from pathlib import Path

from recorded_project import Project

# These are payloads, because the key of a run includes the absolute path and the modification time of an input file.
INPUTS = '"completed dead"', '"interrupted waiting"'
ARGUMENTS = ["pipeline", "run", "words.toml", *INPUTS, "--local", "--slots", "1", "--env", "TO=A-Z", "--to", "out"]
PIPELINE = """\
free_intermediate_files = true

[[stages]]
name = "split"
emits = true
command = ["sh", "-c", '''
echo split >> "$HOME/calls"
for word in $(tr -d '"' < "$WORK_ITEM_FILE"); do echo "$word" > "$WORK_OUTPUT_DIR/items/$word"; done
''']

[[stages]]
name = "upper"
from = ["split"]
job = { max_attempts = 1 }
command = ["sh", "-c", '''
word=$(cat "$WORK_INPUT_DIR"/*)
echo "$word" >> "$HOME/calls"
[ ! -e "$HOME/faults" ] || case $word in dead) exit 1 ;; interrupted) sleep 600 ;; esac
echo "$word" | tr a-z "$TO" > "$WORK_OUTPUT_DIR/word"
''']

[[stages]]
name = "all"
kind = "join"
from = ["upper"]
job = { timeout_ms = 600000 }
command = ["sh", "-c", 'echo all >> "$HOME/calls"; cat "$WORK_INPUT_DIR"/* > "$WORK_OUTPUT_DIR/words"']
"""


def record(quorate: Path, out: Path) -> None:
    with ExitStack() as stack:
        project = Project(stack, quorate)
        Path("words.toml").write_text(PIPELINE)
        project.kill_during("interrupted", *ARGUMENTS)
        project.copy_to(out)

        continuation = {
            "arguments": ARGUMENTS,
            "calls": project.run(*ARGUMENTS),
            "files": project.results("out"),
            "run": project.last_run("words"),
        }
        out.with_suffix(".json").write_text(json.dumps(continuation, indent=1) + "\n")

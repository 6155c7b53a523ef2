"""Records a `.quorate/` whose run was killed, and how the release continues that run."""

import json
import shutil
import tempfile
from contextlib import ExitStack, chdir
from pathlib import Path

from support import run, spawn, until

# These are payloads, because the key of a run includes the absolute path and the modification time of an input file.
INPUTS = '"completed dead"', '"interrupted waiting"'
ARGUMENTS = ["pipeline", "run", "words.toml", *INPUTS, "--local", "--slots", "1", "--env", "CALLS", "--to", "out"]
PIPELINE = """\
free_intermediate_files = true

[[stages]]
name = "split"
emits = true
command = ["sh", "-c", '''
echo split >> "$CALLS"
for word in $(tr -d '"' < "$WORK_ITEM_FILE"); do echo "$word" > "$WORK_OUTPUT_DIR/items/$word"; done
''']

[[stages]]
name = "upper"
from = ["split"]
job = { max_attempts = 1 }
command = ["sh", "-c", '''
word=$(cat "$WORK_INPUT_DIR"/*)
echo "$word" >> "$CALLS"
case "$FAULTS $word" in "1 dead") exit 1 ;; "1 interrupted") sleep 600 ;; esac
echo "$word" | tr a-z A-Z > "$WORK_OUTPUT_DIR/word"
''']

[[stages]]
name = "all"
kind = "join"
from = ["upper"]
job = { timeout_ms = 600000 }
command = ["sh", "-c", 'echo all >> "$CALLS"; cat "$WORK_INPUT_DIR"/* > "$WORK_OUTPUT_DIR/words"']
"""


def record(quorate: Path, out: Path) -> None:
    with ExitStack() as stack:
        work = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        project, calls = work / "project", work / "calls"
        project.mkdir()
        calls.touch()
        stack.enter_context(chdir(project))
        Path("words.toml").write_text(PIPELINE)
        process = spawn(stack, [quorate, *ARGUMENTS, "--env", "FAULTS=1"], work / "log", {"CALLS": str(calls)})
        until("the job hangs", lambda: "interrupted" in calls.read_text())
        process.kill()
        process.wait()
        # The .gitignore of the state would hide it from git.
        shutil.copytree(project, out, ignore=shutil.ignore_patterns(".gitignore"))

        calls.unlink()
        run("env", f"CALLS={calls}", quorate, *ARGUMENTS)
        view = json.loads(run(quorate, "pipeline", "get", "words", "--local", "-o", "json"))
        continuation = {
            "arguments": ARGUMENTS,
            "calls": sorted(calls.read_text().split()),
            "files": {str(file): file.read_text() for file in Path("out").iterdir()},
            "run": {name: view[name] for name in ("id", "key", "state", "version", "items")},
        }
        out.with_suffix(".json").write_text(json.dumps(continuation, indent=1) + "\n")

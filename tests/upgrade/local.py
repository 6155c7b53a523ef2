"""Continues a local run of edition 1 in its own directory. Its key has the paths and times of its files, which a corpus lacks."""

from contextlib import ExitStack
from pathlib import Path

from baseline import Build
from recorded_project import Project

ARGUMENTS = ["pipeline", "run", "upper.toml", "in/*.txt", "--local", "--slots", "1", "--to", "out"]
PIPELINE = """\
[[stages]]
name = "upper"
command = ["sh", "-c", '''
word=$(cat "$WORK_INPUT_DIR"/*)
echo "$word" >> "$HOME/calls"
[ ! -e "$HOME/faults" ] || [ "$word" != interrupted ] || sleep 600
echo "$word" | tr a-z A-Z > "$WORK_OUTPUT_DIR/$word"
''']
"""
WORDS = "completed", "interrupted", "waiting"


def test(stack: ExitStack, _directory: Path, old: Build, present: Path) -> None:
    project = Project(stack, old.quorate)
    Path("upper.toml").write_text(PIPELINE)
    Path("in").mkdir()
    for word in WORDS:
        Path(f"in/{word}.txt").write_text(f"{word}\n")
    project.kill_during("interrupted", *ARGUMENTS)
    killed = project.last_run("upper")

    project.use(present)
    assert project.run(*ARGUMENTS) == ["interrupted", "waiting"]
    assert project.last_run("upper") == killed | {"state": "completed"}
    assert project.results("out") == {f"out/{word}": f"{word.upper()}\n" for word in WORDS}
    print("ok: a killed run of edition 1 is completed without its finished job", flush=True)

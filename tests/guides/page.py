"""Reads the steps of a guide from its Markdown: the files that a reader saves, and the commands that a reader types."""

import re
import subprocess
from dataclasses import dataclass, field

BLOCK = re.compile(
    r"^(?:<!-- (?P<mark>\w+) -->\n+)?```(?P<language>[^\n]*)\n(?P<text>.*?)^```$", re.MULTILINE | re.DOTALL
)
FILE_NAME = re.compile(r"(?:#|//) ([\w./-]+\.\w+)\n")


@dataclass
class File:
    """A block whose first line is a comment with the name of a file."""

    name: str
    text: str


@dataclass
class Command:
    """A line of a `console` block that begins with `$ `, and the output below it."""

    text: str
    # `<!-- repeat -->` before the block: a reader would look again until the output appears.
    repeats: bool
    # `<!-- fails -->` before the block: its last command has an exit code other than 0.
    fails: bool = False
    output: list[str] = field(default_factory=list)


def is_complete(command: str) -> bool:
    """Returns whether bash would run the command without asking for a further line."""
    if command.endswith("\\"):
        return False
    check = subprocess.run(["bash", "-n"], input=command, text=True, capture_output=True, check=False)
    # An unfinished here-document causes only a warning.
    return check.returncode == 0 and not check.stderr


def read_commands(block: str, mark: str | None) -> list[Command]:
    if mark not in (None, "repeat", "fails"):
        raise ValueError(f"the mark {mark} is unknown; write repeat or fails")
    if not block.startswith("$ "):
        raise ValueError(f"a console block must begin with a command:\n{block}")
    commands: list[Command] = []
    is_open = False
    for line in block.splitlines():
        if is_open:
            commands[-1].text += "\n" + line
        elif line.startswith("$ "):
            commands.append(Command(line[2:], repeats=mark == "repeat"))
        else:
            commands[-1].output.append(line)
            continue
        is_open = not is_complete(commands[-1].text)
    if is_open:
        raise ValueError(f"this command does not end:\n{commands[-1].text}")
    commands[-1].fails = mark == "fails"
    return commands


def read_steps(markdown: str) -> list[File | Command]:
    steps: list[File | Command] = []
    for block in BLOCK.finditer(markdown):
        if block["language"] == "console":
            steps += read_commands(block["text"], block["mark"])
        elif name := FILE_NAME.match(block["text"]):
            steps.append(File(name[1], block["text"]))
    return steps

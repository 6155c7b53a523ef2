"""Proves that the real programs accept the released flags that their `--help` leaves out."""

import re
from pathlib import Path

import facts

from . import commands, snapshot

# `--version` ends the parser before it has read the flags that follow.
VERSION_FLAGS = {"-V", "--version"}


def breaks(quorate: Path, released_pages: dict[str, str]) -> list[str]:
    """Returns a line for each released flag that the binary `quorate`, or a program beside it, neither shows nor accepts."""
    found = []
    for command, released_page in released_pages.items():
        # `quorate bench` has no page of its own.
        if not released_page:
            continue
        name, *words = command.split()
        start = [str(snapshot.find_program(quorate, name)), *words]
        found += [f"{command} {problem}" for problem in problems_of(start, released_page)]
    return found


def problems_of(start: list[str], released_page: str) -> list[str]:
    """Tries the released flags of one command that are not on its current page."""
    current = snapshot.run([*start, "--help"])
    if current.returncode != 0:
        return [f"--help: is rejected: {first_line(current.stderr)}"]
    shown = flags_of(current.stdout)
    left_out = {flag: known for flag, known in flags_of(released_page).items() if flag not in shown}

    # One start usually proves all flags. Separate starts find the ones that are rejected.
    together = [word for flag, known in left_out.items() if flag not in VERSION_FLAGS for word in use(flag, known)]
    all_pass = not together or rejection(start, together) is None
    problems = []
    for flag, known in left_out.items():
        if all_pass and flag not in VERSION_FLAGS:
            continue
        if reason := rejection(start, use(flag, known)):
            problems.append(f"{flag}: is rejected: {reason}")
    return problems


def flags_of(page: str) -> facts.Facts:
    """Returns the facts of each flag on a page."""
    subjects = commands.describe_command("", page)
    return {subject.strip(): known for subject, known in subjects.items() if re.fullmatch(r" -\S+", subject)}


def use(flag: str, known: set[str]) -> list[str]:
    """Returns the arguments that use a flag, with its default or one of its listed values if it needs a value."""
    if "needs a value" not in known:
        return [flag]
    values = [fact.partition(" ")[2] for fact in sorted(known) if fact.startswith(("default ", "value "))]
    return [flag, values[0] if values else "1"]


def rejection(start: list[str], arguments: list[str]) -> str | None:
    """Returns the error of the parser, if any. It reads from left to right, so `--help` at the end only prevents the run."""
    outcome = snapshot.run([*start, *arguments, "--help"])
    return None if outcome.returncode == 0 else first_line(outcome.stderr)


def first_line(text: str) -> str:
    """Returns the line with the reason, without the usage that follows it."""
    return text.partition("\n")[0] or "no message"

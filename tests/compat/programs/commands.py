"""Reads the commands, flags and arguments of a program from the pages that clap prints for `--help-all`."""

import re

from facts import Facts

# The start of an entry, such as `  -o, --output <OUTPUT>`, `      --wait[=<TIME>]` or `  [PAYLOAD]...`.
ENTRY = re.compile(r"^(?:  (?=-\w[, \n]|[<\[])|      (?=--))(\S+(?: \S+)*)", re.MULTILINE)


def join_pages(pages: dict[str, str]) -> str:
    """Returns one text in which each page follows a line with its command."""
    return "".join(f"==> {command} <==\n{page}" for command, page in pages.items())


def split_pages(text: str) -> dict[str, str]:
    """Reverses `join_pages`."""
    _, *parts = re.split(r"^==> (.+) <==\n", text, flags=re.MULTILINE)
    return dict(zip(parts[::2], parts[1::2], strict=True))


def command_entries(page: str) -> list[str]:
    """Returns the name and the description of each subcommand."""
    section = page.partition("\nCommands:\n")[2].partition("\n\n")[0]
    return [" ".join(entry.split()) for entry in re.split(r"^  (?=\S)", section, flags=re.MULTILINE)[1:]]


def subcommands(page: str) -> list[str]:
    """Returns the names of the subcommands, without the one that clap adds."""
    return [name for entry in command_entries(page) if (name := entry.split()[0]) != "help"]


def notes(text: str, label: str) -> list[str]:
    """Returns the values in notes such as `[possible values: a, b]`. `label` is a regular expression."""
    return [
        value for note in re.findall(rf"\[{label}: ([^]]*)\]", " ".join(text.split())) for value in note.split(", ")
    ]


def describe(pages: dict[str, str]) -> Facts:
    """Returns the facts of all commands. A name that has become a visible alias still exists."""
    found: Facts = {}

    def walk(command: str, spelling: str) -> None:
        found.update(describe_command(spelling, pages[command]))
        for entry in command_entries(pages[command]):
            name = entry.split()[0]
            for alias in [name, *notes(entry, "alias(?:es)?")] if name != "help" else []:
                walk(f"{command} {name}", f"{spelling} {alias}")

    for program in (command for command in pages if " " not in command):
        walk(program, program)
    return found


def describe_command(command: str, page: str) -> Facts:
    """Returns the facts of one command, and those of its flags and arguments."""
    usage, _, rest = page.partition("Usage: ")[2].partition("\n\n")
    found = {command: demands(usage.partition("\n")[0])}
    position = 0
    for section in re.split(r"^(?=\S)", rest, flags=re.MULTILINE):
        # The examples and explanations at the end are free text.
        if section.startswith("Example"):
            break
        _, *parts = ENTRY.split(section)
        for head, text in zip(parts[::2], parts[1::2], strict=True):
            facts = {f"default {it}" for it in notes(text, "default")}
            facts |= {f"variable {it.partition('=')[0]}" for it in notes(text, "env")}
            values = notes(text, "possible values") + re.findall(r"^ +- ([\w.-]+)(?::|$)", text, re.MULTILINE)
            facts |= {f"value {value}" for value in values} | {"needs a listed value" for _ in values}
            facts |= {"repeats"} if "..." in head else set()
            if head.startswith("-"):
                facts |= {"takes a value"} if "<" in head else set()
                facts |= {"needs a value"} if " <" in head else set()
                for flag in re.findall(r"(?:^|, )(--?[\w-]+)", head) + notes(text, "alias(?:es)?"):
                    found[f"{command} {flag}"] = facts
            else:
                position += 1
                found[f"{command} argument {position}"] = facts
    return found


def demands(usage: str) -> set[str]:
    """Returns what a usage line requires: the parts that are not in square brackets."""
    usage = re.sub(r"\[[^]]*\]", "", usage)
    # A choice such as `<ID|--all>` counts as one argument, so that it can gain alternatives.
    flag = r"(?<= )(--[\w-]+)(?: <[^>]*>)?"
    arguments = re.findall("<(?:[^<>]|<[^<>]*>)*>", re.sub(flag, "", usage))
    counts = range(1, len(arguments) + 1)
    return {f"needs {name}" for name in re.findall(flag, usage)} | {f"needs argument {count}" for count in counts}

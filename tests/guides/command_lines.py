"""Checks the commands and the variables of the docs against the parsers of the programs."""

import re
import shlex
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import cache
from pathlib import Path

from manual import ROOT, Example, Manual, Verdict, problem_of, run
from page import read_commands

PROGRAMS = ["quorate", "transcode", "quorate-work-queue", "quorate-leader-election", "quorate-scatter-gather"]
# The words after which a command begins, besides operators and assignments. `docker compose run` has a service quorate.
BEFORE_COMMAND = ["--", "--rm", "do", "then", "until", "while", "exec", "time", "sudo"]
CRON_TIME = re.compile(r"^[\d*]\S*( \S+){4} ", re.MULTILINE)
# An example on a page of the help ends before its description.
HELP_EXAMPLE = re.compile(r"^  (quorate(?: (?:'[^']*'|[^ \n'])+)+)", re.MULTILINE)
# A word that the reader or the shell replaces.
PLACEHOLDER = re.compile(r"[$…[]|^[A-Z][A-Z_-]*$")
WRONG_WORD = re.compile(r"(?:invalid value|unrecognized subcommand|unexpected argument) '([^']*)'")
VARIABLE = re.compile(r"\bQUORATE_[A-Z0-9_]*[A-Z0-9]\b")
# Kubernetes sets this variable for a Service with the name quorate.
FOREIGN_VARIABLES = {"QUORATE_PORT"}


@cache
def scripts_of(example: Example) -> list[str]:
    if example.language == "console":
        # A prompt can name a host, and a block can begin with output.
        text = "$ true\n" + re.sub(r"^[\w-]+\$ ", "$ ", example.text, flags=re.MULTILINE)
        return [command.text for command in read_commands(text, None)]
    if example.language == "text":
        return HELP_EXAMPLE.findall(re.sub(r" *\\\n *", " ", example.text))
    if example.language == "crontab":
        return [CRON_TIME.sub("", example.text)]
    return [example.text]


def words_of(script: str) -> list[str]:
    """Splits a script into words and operators. The end of a line is an operator."""
    lexer = shlex.shlex(
        re.sub(r"(^|\s)#.*", r"\1", script).replace("\\\n", ""), posix=True, punctuation_chars="();<>|&\n"
    )
    lexer.whitespace = " \t"
    lexer.whitespace_split = True
    lexer.commenters = ""
    return list(lexer)


def is_operator(word: str) -> bool:
    return bool(re.fullmatch(r"[();<>|&\n]+", word))


def commands_of(example: Example, programs: list[str]) -> Iterator[list[str]]:
    """Returns each command that starts one of these programs, without redirections and without what follows `--`."""
    if not any(program in example.text for program in programs):
        return
    for script in scripts_of(example):
        words = words_of(re.sub(r"(?<=\s)2>", ">", script))
        for index, word in enumerate(words):
            before = words[index - 1] if index else ";"
            is_start = is_operator(before) or before in BEFORE_COMMAND or re.match(r"[A-Z_]+=", before)
            if is_start and word.removeprefix("/") in programs:
                rest = words[index + 1 :]
                ends = [end for end, later in enumerate(rest) if later == "--" or is_operator(later)]
                yield [word.removeprefix("/"), *rest[: min(ends, default=len(rest))]]


def rejection(command: list[str], is_span: bool, programs: Path) -> str:
    """The parser checks each command, flag and value from left to right. `--help` at the end only prevents the run."""
    name, *arguments = command
    # The image of the work queue has the whole command line under this name.
    if name == "quorate-work-queue" and arguments and arguments[0] not in ("serve", "sidecar", "healthcheck"):
        name = "quorate"
    done = run([programs / name, *arguments, "--help"])
    if done.returncode == 0:
        return "" if "Usage:" in done.stdout or "--version" in arguments else "it has run in spite of --help"
    problem = problem_of(done)
    wrong = WRONG_WORD.search(problem)
    if wrong and PLACEHOLDER.search(wrong[1]):
        return ""
    # A sentence can name a flag without its value.
    return "" if is_span and "a value is required" in problem else problem


def check_commands(manual: Manual, programs: Path) -> list[Verdict]:
    found: dict[tuple[str, ...], Example] = {}
    examples = manual.written_in("console", "sh", "crontab")
    # The tests of the command line run the examples in the help of this tree.
    if manual.source != ROOT:
        examples += [example for example in manual.written_in("text") if example.place == "docs/cli.md"]
    for example in examples + manual.written_in("span"):
        for command in commands_of(example, PROGRAMS):
            # The docs name the supervisor of a worker only because `ps` shows it.
            if "__exec" not in command:
                found.setdefault(tuple(command), replace(example, text=shlex.join(command)))

    def judge(command: tuple[str, ...]) -> Verdict:
        return Verdict(found[command], rejection(list(command), found[command].language == "span", programs))

    with ThreadPoolExecutor(4) as threads:
        return list(threads.map(judge, found))


def check_variables(manual: Manual, programs: Path) -> list[Verdict]:
    known = set(VARIABLE.findall(run([programs / "quorate", "config", "docs"]).stdout))
    # A test keeps this page equal to the help, which also has the variables of single commands.
    known |= set(VARIABLE.findall((ROOT / "docs/cli.md").read_text()))
    found = {name: example for example in manual.examples for name in VARIABLE.findall(example.text)}
    return [
        Verdict(replace(example, text=name), "" if name in known | FOREIGN_VARIABLES else "no program reads it")
        for name, example in found.items()
    ]

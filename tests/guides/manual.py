"""Finds the user docs and their examples in a source tree, and runs the programs that check them."""

import os
import re
import subprocess
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from page import BLOCK
from shell import UNSHARE

ROOT = Path(__file__).resolve().parents[2]
# The other pages are for contributors, or describe earlier versions.
PAGES = ["README.md", "docs/**/*.md", "examples/**/*.md", "deploy/**/*.md", "clients/*/README.md", "core/stores/*/*.md"]
CRATES = ["cli", "core", "leader-election", "proto", "runner", "scatter-gather", "work-queue"]
EXAMPLE_FILES = ["examples/**/*.toml", "examples/**/*.json", "examples/**/*.yaml", "deploy/compose/**/*.toml"]
# Ends a program that hangs.
TIMEOUT_S = 300


@dataclass(frozen=True)
class Example:
    """A block of code, a span of code in a sentence, or a file. The language of a span is `span`."""

    place: str
    language: str
    text: str

    def __str__(self) -> str:
        return f"{self.place}: {self.text.splitlines()[0]}"


@dataclass(frozen=True)
class Verdict:
    """`problem` is empty if the example is right."""

    example: Example
    problem: str


@dataclass(frozen=True)
class Manual:
    source: Path
    examples: list[Example]

    @classmethod
    def read(cls, source: Path) -> "Manual":
        examples: list[Example] = []
        for page in find(source, PAGES + [f"{crate}/README.md" for crate in CRATES]):
            examples += examples_of(page, (source / page).read_text())
        for file in find(source, EXAMPLE_FILES):
            examples.append(Example(file, file.rpartition(".")[2], (source / file).read_text()))
        return cls(source, examples)

    def written_in(self, *languages: str) -> list[Example]:
        return [example for example in self.examples if example.language in languages]


def find(source: Path, patterns: list[str]) -> list[str]:
    return sorted(str(path.relative_to(source)) for pattern in patterns for path in source.glob(pattern))


def examples_of(page: str, markdown: str) -> Iterator[Example]:
    for block in BLOCK.finditer(markdown):
        yield Example(page, block["language"].partition(",")[0], block["text"])
    for span in re.findall(r"`([^`\n]*)`", BLOCK.sub("", markdown)):
        if span.strip():
            yield Example(page, "span", span.replace("\\|", "|"))


def run(command: Sequence[str | Path], files: Mapping[str, str] | None = None) -> subprocess.CompletedProcess[str]:
    """Runs a program without a network and without any setting of Quorate, in a new directory with these files."""
    with tempfile.TemporaryDirectory() as directory:
        for name, text in (files or {}).items():
            Path(directory, name).parent.mkdir(parents=True, exist_ok=True)
            Path(directory, name).write_text(text)
        return subprocess.run(
            [*UNSHARE, *command],
            cwd=directory,
            env={"PATH": os.environ["PATH"], "HOME": directory},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )


def problem_of(done: subprocess.CompletedProcess[str]) -> str:
    """Returns why a program has failed, or an empty text."""
    if done.returncode == 0:
        return ""
    return done.stderr.strip() or f"exit code {done.returncode}"

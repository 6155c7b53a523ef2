"""The fixture for pytest, in real runs of pytest."""

import importlib.metadata
import os
import shutil
import signal
import sys
import venv
from functools import partial
from pathlib import Path

from support import QUORATE, Process, Test, free_addresses, until
from test_docs import blocks

PROGRAM = os.path.abspath(shutil.which(QUORATE) or QUORATE)
# This also works if the package is not installed, but only on the path.
EXPLICIT = {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_PLUGINS": "quorate.pytest_plugin"}

APPLICATION = """
import asyncio, os, subprocess, sys
import pytest, quorate

mail, election, fanout = quorate.Queue("mail"), quorate.Election("x"), quorate.FanOut("add")
other = quorate.AsyncQueue("mail", f"https://{os.environ['CLOSED']}", timeout=0.2)

@pytest.mark.parametrize("repetition", range(2))
def test_each_has_an_empty_server(quorate_server, repetition):
    assert election.leader() is None
    election.campaign("me", timeout=30)
    ids = [mail.enqueue(1), asyncio.run(quorate.AsyncQueue("mail", os.environ["CLOSED"]).enqueue(2))]
    child = "import quorate; print(quorate.Queue('mail').enqueue(3), end='')"
    ids.append(subprocess.check_output([sys.executable, "-c", child], text=True))
    assert [job.id for job in mail.jobs()] == ids
    assert mail.read(mail.upload(b"file", "a.txt")) == b"file"
    with pytest.raises(quorate.NotFound, match="fan-out"):
        fanout.query()

def test_everything_is_restored():
    assert os.environ["QUORATE_SERVERS"] == os.environ["CLOSED"]
    with pytest.raises(quorate.Unavailable, match=os.environ["CLOSED"]):
        asyncio.run(other.enqueue(1))
"""

WAITING = """
import time, pytest, quorate

@pytest.fixture
def application(quorate_server):
    yield
    print("cleaned up with", quorate.Queue("mail").enqueue(1))

def test_waits(application):
    print("waiting", flush=True)
    time.sleep(60)
"""


def has_ended(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] == "Z"
    except (FileNotFoundError, ProcessLookupError):
        return True


class PluginTest(Test):
    def pytest(self, *arguments: str, python: str = sys.executable, **env: str) -> Process:
        # A client that is not redirected finds no server.
        env = {"QUORATE": PROGRAM, "QUORATE_SERVERS": free_addresses(1)[0], "TMPDIR": str(self.dir), **EXPLICIT, **env}
        return self.start(python, "-um", "pytest", "-qs", "-Werror", "-pno:cacheprovider", *arguments, **env)

    def script(self, name: str, text: str) -> str:
        path = self.dir / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(f"#!/bin/sh\n{text}\n")
        path.chmod(0o755)
        return str(path)

    def write_examples(self, *names: str) -> None:
        examples = {code.splitlines()[0].removeprefix("# "): code for code in blocks("docs/python-tools.md", "python")}
        for name in names:
            (self.dir / name).write_text(examples[name])

    def test_parallel_runs_and_their_tests_are_isolated_from_each_other_and_from_the_environment(self) -> None:
        (self.dir / "test_it.py").write_text(APPLICATION)
        [closed] = free_addresses(1)
        env = {"CLOSED": closed, "QUORATE_SERVERS": closed, "QUORATE_DATA_DIR": str(self.dir / "real")}
        for run in [self.pytest(**env) for _ in range(2)]:
            self.assertIn("3 passed", run.finish())
        self.assertEqual([*self.dir.glob("real"), *self.dir.glob("quorate-pytest-*")], [])

    def test_the_server_ends_with_pytest(self) -> None:
        (self.dir / "test_it.py").write_text(WAITING)
        for number in (signal.SIGINT, signal.SIGKILL):
            run = self.pytest(QUORATE=self.script("noting", f'echo $$ > {self.dir}/pid; exec {PROGRAM} "$@"'))
            run.expect("waiting")
            pid = int((self.dir / "pid").read_text())
            self.assertFalse(has_ended(pid))
            # A terminal sends Ctrl-C to the whole group.
            os.killpg(run._child.pid, number)
            if number == signal.SIGINT:
                run.expect("cleaned up with j1")
            until(partial(has_ended, pid))

    def test_the_search_for_the_program(self) -> None:
        (self.dir / "test_it.py").write_text("def test_with(quorate_server): pass\ndef test_without(): pass\n")
        venv.create(self.dir / "venv", symlinks=True)

        def expect(text: str, program: str = "") -> None:
            env = {"QUORATE": program, "PATH": str(self.dir / "path"), "PYTHONPATH": os.pathsep.join(sys.path)}
            run = self.pytest(python=str(self.dir / "venv/bin/python"), **env)
            run.expect("1 passed, 1 error")
            self.assertIn(text, run.output)

        expect("nor on PATH; install it")
        self.script("path/quorate", "echo from the path; exit 3")
        expect("exited with status 3:\nfrom the path")
        self.script("venv/bin/quorate", "echo from the environment")
        expect("from the environment")
        expect("the variable QUORATE is 'absent', which is not a program", "absent")

    def test_the_examples_of_the_documentation(self) -> None:
        self.write_examples("shop.py", "test_shop.py")
        self.assertIn("2 passed", self.pytest().finish())
        self.write_examples("conftest.py")
        shared = "import shop\ndef test_1(): shop.sign_up('a')\ndef test_2(): assert len(list(shop.mail.jobs())) == 1\n"
        (self.dir / "test_with_shared.py").write_text(shared)
        self.assertIn("4 passed", self.pytest().finish())

    def test_each_example_of_the_page_is_run_and_has_correct_types(self) -> None:
        names = [code.splitlines()[0].removeprefix("# ") for code in blocks("docs/python-tools.md", "python")]
        self.assertEqual(names, ["shop.py", "test_shop.py", "conftest.py", "total.py", "traced.py"])
        self.write_examples(*names)
        self.python("-m", "mypy", "--strict", *names).finish()

    def test_the_installed_package_registers_the_fixture(self) -> None:
        if not list(importlib.metadata.distributions(name="quorate-client")):
            self.skipTest("the package is not installed")
        (self.dir / "test_it.py").write_text("def test_with(quorate_server): pass\n")
        self.assertIn("1 passed", self.python("-m", "pytest", "-Werror", QUORATE=PROGRAM).finish())

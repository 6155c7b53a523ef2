"""The example for FastAPI, in real processes of uvicorn."""

import re
import shutil
import signal
import time
from pathlib import Path

from support import Process, Test, api, free_addresses, until
from test_pytest_plugin import EXPLICIT, PROGRAM

import quorate

EXAMPLE = Path(__file__).resolve().parents[3] / "examples/fastapi"
# The time within which the README promises an exit.
GRACE_PERIOD = 10

# The example has the default ports, which a test must not use.
REDIRECTED = """
import os
from quorate._servers import redirects
redirects.update({7072: os.environ["QUEUE"], 7071: os.environ["ELECTION"]})
from app import app
"""


class FastApiTest(Test):
    def setUp(self) -> None:
        super().setUp()
        for name in ("app.py", "test_app.py"):
            shutil.copy(EXAMPLE / name, self.dir)

    def uvicorn(self) -> tuple[Process, str]:
        [address] = free_addresses(1)
        port = address.partition(":")[2]
        process = self.python(
            "-m", "uvicorn", "redirected:app", "--port", port, QUEUE=self.queue, ELECTION=self.election
        )
        process.expect("Uvicorn running on")
        return process, address

    def interrupt(self, process: Process) -> None:
        start = time.monotonic()
        process.signal(signal.SIGINT)
        output = process.finish()
        self.assertLess(time.monotonic() - start, GRACE_PERIOD)
        self.assertIn("Application shutdown complete", output)
        self.assertNotRegex(output, "Traceback|ERROR")

    def candidates(self) -> int:
        return len(api(self.election, "GET", "/v1/elections/monitor")["candidates"])

    def test_the_processes_share_the_work_and_shut_down(self) -> None:
        (self.dir / "redirected.py").write_text(REDIRECTED)
        self.queue, self.election = self.dev()
        leader, first = self.uvicorn()
        leader.expect("reports that wait: 0")
        # Only the leader runs yet, so it has this job when it shuts down.
        long = api(first, "POST", "/reports", {"title": "Year", "pages": 1000})["id"]
        until(lambda: api(first, "GET", f"/reports/{long}")["progress"])
        successor, second = self.uvicorn()

        short = api(first, "POST", "/reports", {"title": "May", "pages": 3})["id"]
        self.assertEqual(until(lambda: api(second, "GET", f"/reports/{short}")["result"]), "May: 3 pages")

        batch = api(first, "POST", "/primes")["id"]
        until(lambda: api(second, "GET", f"/primes/{batch}")["result"])
        expected = {"state": "completed", "completed": 1000, "result": 9592}
        self.assertEqual(api(first, "GET", f"/primes/{batch}"), expected)

        ticks = until(lambda: re.findall(r"cleaning up in job (\w+)", leader.output + successor.output))
        self.assertEqual(len(ticks), len(set(ticks)))
        self.assertEqual([it["name"] for it in api(self.queue, "GET", "/v1/schedules")["items"]], ["cleanups"])

        follower, _ = self.uvicorn()
        until(lambda: self.candidates() == 3)
        self.interrupt(follower)
        self.assertEqual(self.candidates(), 2)
        self.assertNotIn("leading", follower.output + successor.output)

        self.interrupt(leader)
        self.assertEqual(self.candidates(), 1)
        successor.expect("reports that wait")
        tokens = re.findall(r"leading with token (\d+)", leader.output + successor.output)
        self.assertLess(*map(int, tokens))
        reports = quorate.Queue("reports", self.queue)
        until(lambda: reports.status(long).attempts == 2)
        self.assertEqual((reports.status(long).state, reports.status(long).error), ("leased", ""))

    def test_its_own_tests_pass(self) -> None:
        env = {"QUORATE": PROGRAM, "QUORATE_SERVERS": free_addresses(1)[0], **EXPLICIT}
        self.assertIn("4 passed", self.python("-m", "pytest", "-q", **env).finish())

    def test_it_has_correct_types_and_the_format_of_the_package(self) -> None:
        self.python("-m", "mypy", "--strict", "app.py", "test_app.py").finish()
        self.python("-m", "ruff", "format", "--check", "--no-cache", "--line-length=120", ".").finish()

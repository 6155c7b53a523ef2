"""`python -m quorate worker`, with threads and with processes."""

import json
import os
import re
import signal
from pathlib import Path

from support import TIMEOUT, Process, Test, api, has_ended, until

import quorate

APP = """
import asyncio, os, re, subprocess, sys, time, quorate

@quorate.Queue("first").worker(lease=2, grace=0.5)
def first(job):
    if job.payload == "hangs":
        child = subprocess.Popen(["sleep", "600"])
        print("processes", os.getpid(), child.pid, "run", flush=True)
        re.match("(a*)*b", "a" * 100)  # keeps the interpreter lock
    if job.payload == "crashes":
        os._exit(3)
    if job.payload == "cooperates":
        job.progress(1, 2)
        try:
            job.sleep(600)
        finally:
            job.save_checkpoint("cleaned up")
    if job.payload == "stops":
        first.stop()
    if isinstance(job.payload, float):
        job.sleep(job.payload)
    return os.getpid()

@quorate.AsyncQueue("second").worker(grace=0.5)
async def second(job: quorate.AsyncJob[float]):
    await asyncio.sleep(job.payload)
    return os.getpid()

alias = first
"""
# A child that cannot catch the signal yet ends before its parent has noticed it.
ENDS_WITH_SIGNAL = """
import multiprocessing, signal
if multiprocessing.parent_process():
    time.sleep(0.5)
    os.kill(os.getppid(), signal.SIGTERM)
    os._exit(1)
"""


class CommandTest(Test):
    def setUp(self) -> None:
        super().setUp()
        self.server, _ = self.dev()
        self.first, self.second = quorate.Queue("first", self.server), quorate.Queue("second", self.server)
        (self.dir / "app.py").write_text(APP)

    def worker(self, *arguments: str) -> Process:
        return self.python("-m", "quorate", "worker", *arguments, QUORATE_SERVERS=self.server)

    def outcomes(self, job_id: str) -> list[str]:
        return [attempt["outcome"] for attempt in api(self.server, "GET", f"/v1/jobs/{job_id}")["attempts"]]

    def processes(self, worker: Process) -> list[str]:
        return until(lambda: re.search(r"processes ([\d ]+) run", worker.output))[1].split()

    def test_all_handlers_run_and_shut_down_together(self) -> None:
        for options in [], ["--processes", "2"]:
            with self.subTest(options):
                worker = self.worker("app", *options)
                running = [self.first.enqueue("cooperates"), self.second.enqueue(600)]
                until(lambda: all(map(self.outcomes, running)) and self.first.status(running[0]).progress)  # noqa: B023
                worker.signal(signal.SIGINT)
                self.assertIn("working on first, second\n", worker.finish())
                self.assertEqual([self.outcomes(job_id)[-1] for job_id in running], ["released"] * 2)
                lease = api(self.server, "POST", "/v1/queues/first/leases", {"worker": "test"})["leases"][0]
                self.assertEqual(lease["checkpoint"], "cleaned up")
                api(self.server, "POST", f"/v1/leases/{lease['lease_id']}/complete", {})
                self.second.purge()

    def test_the_queues_take_turns_in_the_processes(self) -> None:
        first, second = self.first.enqueue_many([0.05] * 30), self.second.enqueue_many([0.05] * 30)
        self.worker("app.py", "--processes", "2")
        self.assertLessEqual(len({self.first.wait(job_id, TIMEOUT) for job_id in first + second}), 2)
        jobs = [self.first.status(job_id) for job_id in first + second]
        self.assertEqual({job.attempts for job in jobs}, {1})
        order = [job.details["queue"] for job in sorted(jobs, key=lambda job: job.details["finished_at"])]
        self.assertEqual(set(order[:15]), {"first", "second"})

    def test_a_process_is_killed_at_the_time_limit_and_replaced(self) -> None:
        worker = self.worker("app:first", "--processes", "1")
        # The handler keeps the interpreter lock for longer than a lease.
        hanging = self.first.enqueue("hangs", timeout=2.5, max_attempts=1)
        crashing, quick = self.first.enqueue("crashes", max_attempts=1), self.first.enqueue(2.5)
        self.assertRaisesRegex(quorate.JobFailed, "dead: timeout$", self.first.wait, hanging, TIMEOUT)
        self.assertRaisesRegex(quorate.JobFailed, "exited with code 3", self.first.wait, crashing, TIMEOUT)
        pid = self.first.wait(quick, TIMEOUT)
        self.assertEqual([self.outcomes(job) for job in (hanging, quick)], [["failed"], ["completed"]])
        until(lambda: all(map(has_ended, self.processes(worker))))
        os.kill(pid, signal.SIGKILL)
        until(lambda: not Path(f"/proc/{pid}").exists())
        self.assertNotEqual(self.first.wait(self.first.enqueue(1, max_attempts=1), TIMEOUT), pid)

    def test_a_process_can_get_any_payload_and_stop_its_worker(self) -> None:
        ids = self.first.enqueue_many([json.loads("[" * 600 + "]" * 600), "stops"])
        self.worker("app", "--processes", "1").finish()
        self.assertEqual([self.outcomes(job_id) for job_id in ids], [["completed"]] * 2)

    def test_a_shutdown_during_the_start_of_a_process_is_no_error(self) -> None:
        (self.dir / "slow.py").write_text(APP + ENDS_WITH_SIGNAL)
        self.assertNotIn("ERROR", self.worker("slow", "--processes", "1").finish())

    def test_a_mistake_has_a_message(self) -> None:
        (self.dir / "empty.py").touch()
        (self.dir / "broken.py").write_text("import absent_dependency")
        (self.dir / "parent.py").write_text(
            f"{APP}\nimport multiprocessing\nassert not multiprocessing.parent_process()"
        )
        (self.dir / "rejected.py").write_text(APP.replace("lease=2", "lease=0.1"))
        (self.dir / "runs.py").write_text(f"{APP}\nfirst.run()")
        (self.dir / "wrapped.py").write_text(f"{APP}\nimport functools\nthird = functools.wraps(first)(lambda: 1)")
        cases = {
            "runs": "runs a worker when it is imported",
            "wrapped": "wrapped:third has a decorator above",
            "absent.jobs": "no module 'absent.jobs'",
            "empty": "empty has no handler",
            "app:third": "app:third has no handler",
            "broken": "No module named 'absent_dependency'",
            "app --processes 0": "out of range",
            "app --processes 1 --replace-after 0": "--replace-after is out of range",
            "app --replace-after 1": "use it with --processes",
            "parent --processes 1": "error: a process could not load",
            "rejected": "error: lease_ms",
        }
        for worker, message in [(self.worker(*line.split()), message) for line, message in cases.items()]:
            self.assertRaisesRegex(AssertionError, message, worker.finish)

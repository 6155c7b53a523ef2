"""`python -m quorate worker`, with threads and with processes."""

import json
import os
import re
import signal
from pathlib import Path

from support import TIMEOUT, Process, Test, api, until

import quorate

APP = """
import asyncio, ctypes, os, re, subprocess, sys, time, quorate

@quorate.Queue("first").worker(lease=2, grace=0.5)
def first(job):
    if job.payload == "hangs":
        child = subprocess.Popen(["sleep", "600"])
        print("processes", os.getpid(), child.pid, "run", flush=True)
        re.match("(a*)*b", "a" * 100)  # keeps the interpreter lock
    if job.payload == "blocks":
        print("processes", os.getpid(), "run", flush=True)
        time.sleep(600)
    if job.payload == "crashes":
        os._exit(3)
    if job.payload == "cooperates":
        job.progress(1, 2)
        try:
            job.sleep(600)
        finally:
            job.save_checkpoint("cleaned up")
    if job.payload == "keeps the lock":
        ctypes.PyDLL(None).sleep(3)
        job.check()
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


def has_ended(pid: str) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().split()[2] == "Z"
    except OSError:
        return True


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

    def test_a_process_can_keep_the_interpreter_lock_get_any_payload_and_stop_its_worker(self) -> None:
        ids = self.first.enqueue_many(["keeps the lock", json.loads("[" * 600 + "]" * 600), "stops"])
        self.worker("app", "--processes", "1").finish()
        self.assertEqual([self.outcomes(job_id) for job_id in ids], [["completed"]] * 3)

    def test_a_signal_to_all_processes_returns_the_job_of_a_blocked_handler(self) -> None:
        job_id, worker = self.first.enqueue("blocks"), self.worker("app", "--processes", "1")
        (child,) = self.processes(worker)
        os.kill(int(child), signal.SIGTERM)
        worker.signal(signal.SIGTERM)
        worker.finish()
        self.assertEqual((self.outcomes(job_id), has_ended(child)), (["released"], True))

    def test_the_processes_end_with_their_parent(self) -> None:
        self.first.enqueue("hangs")
        worker = self.worker("app", "--processes", "1")
        child = self.processes(worker)
        worker.signal(signal.SIGKILL)
        self.addCleanup(lambda: has_ended(child[1]) or os.kill(int(child[1]), signal.SIGKILL))
        until(lambda: has_ended(child[0]))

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
            "parent --processes 1": "error: a process could not load",
            "rejected": "error: lease_ms",
        }
        for worker, message in [(self.worker(*line.split()), message) for line, message in cases.items()]:
            self.assertRaisesRegex(AssertionError, message, worker.finish)

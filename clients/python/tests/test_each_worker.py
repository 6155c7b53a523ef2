"""What holds for one kind of worker holds for all. The classes at the end are the kinds.

Without FULL=1, a scenario runs only with the kinds that its decorator names.
"""

import os
import re
import signal
import sys
import time
import unittest
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from each_worker import Native, OfCelery, OfDjango, Worker
from support import has_ended, until

LEASE = 2
# The exceptions of each_app.py that are ordinary failures, with a part of their text.
FAILURES = {
    "error": "KeyError: 'bug'",
    "exit": "SystemExit: 3",
    "interrupt": "KeyboardInterrupt",
    "stop": "StopIteration",
    "unprintable": "Unprintable",
    "untraceable": "SyntaxError",
    "surrogate": "ValueError: bad ? text",
    "asyncio": "CancelledError",
    "child": "CalledProcessError",
    "forked": "Cancelled: forked",
    "group with error": "KeyError: 'bug'",
}
DEATHS = "dead", "unprintable dead", "group with dead"
RETURNS = "retry", "unprintable retry", "cancelled", "group of retries", "group with cancelled"


def always(kinds: str) -> Callable[[Any], Any]:
    def mark(test: Any) -> Any:
        test.kinds = kinds.split()
        return test

    return mark


def load_tests(loader: unittest.TestLoader, *_: object) -> unittest.TestSuite:
    suite = unittest.TestSuite()
    for kind in (kind for framework in (Native, OfDjango, OfCelery) for kind in framework.__subclasses__()):
        for name in loader.getTestCaseNames(kind):
            if os.environ.get("FULL") or kind.__name__ in getattr(kind, name).kinds:
                suite.addTest(kind(name))
    return suite


def threads_and_sockets(process: int) -> tuple[int, int]:
    sockets = 0
    for file in Path(f"/proc/{process}/fd").iterdir():
        with suppress(FileNotFoundError):
            sockets += os.readlink(file).startswith("socket:")
    return len(os.listdir(f"/proc/{process}/task")), sockets


class Each(Worker):
    @always("Threads Processes CelerySolo CeleryGevent")
    def test_a_task_that_keeps_the_interpreter_lock_beyond_its_lease_runs_once(self) -> None:
        self.configure(lease_ms=LEASE * 1000)
        job_id = self.send("keep the lock", LEASE + 1)
        self.worker()
        self.assertEqual((self.outcomes(job_id), len(self.notes())), (["completed"], 1))

    def kill_during(self, *task: Any) -> None:
        self.configure(lease_ms=LEASE * 1000)
        job_id, worker = self.send(*task), self.worker()
        until(self.notes)
        time.sleep(LEASE / 2)
        family = worker.family()
        self.assertGreater(len(family), 1)
        worker.signal(signal.SIGKILL)
        # The margin is for a busy host.
        end = time.monotonic() + 5 * LEASE
        self.assertEqual(self.outcomes(job_id), ["lost"])
        self.assertLess(time.monotonic(), end)
        until(lambda: all(map(has_ended, family)))

    @always("CeleryPrefork")
    def test_a_kill_of_the_main_process_frees_the_job_and_ends_the_others(self) -> None:
        self.kill_during("wait")

    @always("Asyncio Processes")
    def test_a_kill_does_so_while_the_interpreter_lock_is_kept(self) -> None:
        self.kill_during("keep the lock", 600)

    def stop_during(self, kill: Callable[[int, int], None], *task: Any) -> None:
        self.configure(lease_ms=LEASE * 1000)
        running, others, worker = self.send(*task), [self.send() for _ in range(5)], self.worker()
        until(self.notes)
        family = worker.family()
        kill(worker.pid, signal.SIGTERM)
        # The lease must be renewed during the shutdown.
        time.sleep(LEASE + 0.5)
        (self.dir / "go").touch()
        self.assertNotIn("Traceback", worker.finish())
        self.assertEqual((self.outcomes(running), len(self.notes())), (["completed"], 1))
        self.assertEqual({(job["state"], job["failures"]) for job in map(self.job, others)}, {("ready", 0)})
        until(lambda: all(map(has_ended, family)))

    @always("CeleryThreads")
    def test_sigterm_finishes_the_running_task_and_returns_the_others(self) -> None:
        self.stop_during(os.kill, "wait")

    @always("DjangoThreads")
    def test_sigterm_to_the_group_does_so_while_the_interpreter_lock_is_kept(self) -> None:
        self.stop_during(os.killpg, "keep the lock", LEASE + 2)

    @always("DjangoThreads CeleryPrefork")
    def test_idle_queues_take_few_threads_and_sockets_and_get_their_jobs(self) -> None:
        queues = ["default", *(f"q{number}" for number in range(49))]
        worker = self.worker(queues=queues)
        self.finished(self.send(queue=queues[-1]))
        until(lambda: max(threads_and_sockets(worker.pid)) < len(queues) / 2)
        jobs = [self.finished(job_id) for job_id in [self.send(queue=queue) for queue in queues]]
        self.assertEqual({(job["state"], job["failures"]) for job in jobs}, {("completed", 0)})
        self.assertEqual(len(self.notes()), len(queues) + 1)

    @always("")
    def test_the_worker_continues_after_an_exception(self) -> None:
        ids = [self.send("raise", name) for name in ("error", "stop", "surrogate")]
        self.worker()
        for job_id in ids:
            self.finished(job_id)
        self.assertEqual(self.outcomes(self.send()), ["completed"])


class Ours(Each):
    """Celery has its own rules for these."""

    @always("Asyncio DjangoThreads")
    def test_an_exception_decides_the_outcome(self) -> None:
        expected = dict.fromkeys(FAILURES, ("dead", 2, 2)) | dict.fromkeys(DEATHS, ("dead", 1, 1))
        expected |= dict.fromkeys(RETURNS, ("completed", 2, 0))
        names = [name for name in expected if sys.version_info >= (3, 11) or "group" not in name]
        ids = {name: self.send("raise once" if name in RETURNS else "raise", name) for name in names}
        self.worker()
        for name, job_id in ids.items():
            with self.subTest(name):
                job = self.finished(job_id)
                self.assertEqual((job["state"], len(job["attempts"]), job["failures"]), expected[name])
                self.assertIn(FAILURES.get(name, ""), job["attempts"][0]["error"] + job["attempts"][0]["log_tail"])

    @always("Processes DjangoThreads DjangoAsync")
    def test_a_forked_child_ends_when_it_leaves_the_task(self) -> None:
        ids, worker = [self.send("fork", code) for code in (0, 7)], self.worker()
        self.assertEqual([self.outcomes(job_id) for job_id in ids], [["completed"]] * 2)
        self.assertEqual(self.notes("exits"), [0, 7])
        if isinstance(self, OfDjango):
            self.assertEqual(re.findall(r"^finished (\w+)", worker.output, re.MULTILINE), ids)

    @always("DjangoProcesses")
    def test_a_job_returns_if_the_shutdown_ends_its_program(self) -> None:
        job_id, worker = self.send("run a program"), self.worker()
        os.kill(until(lambda: self.notes("programs"))[0], signal.SIGTERM)
        worker.signal(signal.SIGTERM)
        worker.finish()
        self.assertEqual(self.outcomes(job_id), ["released"])


class Interrupting(Ours):
    """These can stop a task that does not check its lease."""

    @always("DjangoAsync")
    def test_a_task_is_stopped_at_its_time_limit(self) -> None:
        self.configure(timeout_ms=1000)
        job_id = self.send("wait")
        self.worker()
        until(lambda: len(self.notes()) > 1)
        attempt = self.job(job_id)["attempts"][0]
        self.assertEqual((attempt["outcome"], attempt["error"]), ("failed", "timeout"))

    @always("Processes DjangoAsync")
    def test_after_a_signal_to_all_processes_a_task_returns_at_the_end_of_the_grace(self) -> None:
        job_id, worker = self.send("wait"), self.worker(grace=0.2)
        until(self.notes)
        for process in (family := worker.family()):
            os.kill(process, signal.SIGTERM)
        worker.finish()
        self.assertEqual(self.outcomes(job_id), ["released"])
        until(lambda: all(map(has_ended, family)))


class Pool(Each):
    @always("DjangoProcesses")
    def test_a_process_is_replaced_after_a_number_of_jobs(self) -> None:
        ids = [self.send() for _ in range(5)]
        self.worker(f"{self.replace_after} 2")
        self.assertEqual([self.outcomes(job_id) for job_id in ids], [["completed"]] * 5)
        self.assertEqual(list(Counter(self.notes()).values()), [2, 2, 1])
        until(lambda: all(map(has_ended, self.notes()[:4])))


class OurPool(Pool, Interrupting):
    options = "--processes 1"

    @always("Processes")
    def test_a_slow_replacement_runs_the_exit_handlers_and_costs_no_attempt(self) -> None:
        worker = self.worker("--replace-after 2", queues=["default", "other"])
        self.finished(self.send("note the exit", 1.5))
        # Both queues have a request that waits for the only process.
        time.sleep(0.2)
        ids = [self.send("note the exit", 0, queue) for queue in ("default", "other")]
        self.assertEqual([self.outcomes(job_id) for job_id in ids], [["completed"]] * 2)
        worker.signal(signal.SIGTERM)
        self.assertNotRegex(worker.finish(), "WARNING|ERROR|Traceback")
        self.assertEqual(self.notes("exits"), self.notes())

    @always("")
    def test_many_replacements_repeat_no_job(self) -> None:
        queues = ["default", "other"]
        ids = [self.send(queue=queue) for queue in queues * 10]
        self.worker("--processes 3 --replace-after 1", queues)
        self.assertEqual([self.outcomes(job_id) for job_id in ids], [["completed"]] * len(ids))
        self.assertEqual(list(Counter(self.notes()).values()), [1] * len(ids))


class Threads(Native, Ours):
    pass


class Asyncio(Native, Interrupting):
    is_async = True


class Processes(Native, OurPool):
    pass


class AsyncProcesses(Native, OurPool):
    is_async = True


class DjangoThreads(OfDjango, Ours):
    pass


class DjangoAsync(OfDjango, Interrupting):
    is_async = True


class DjangoProcesses(OfDjango, OurPool):
    pass


class CeleryPrefork(OfCelery, Pool):
    options = "--pool prefork"
    # Celery does not protect the processes of this pool from the signal.
    test_sigterm_to_the_group_does_so_while_the_interpreter_lock_is_kept = None


class CeleryThreads(OfCelery, Each):
    options = "--pool threads"


class CelerySolo(OfCelery, Each):
    options = "--pool solo"


class CeleryGevent(OfCelery, Each):
    options = "--pool gevent"


class CeleryEventlet(OfCelery, Each):
    options = "--pool eventlet"

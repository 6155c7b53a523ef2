"""What the tasks of test_each_worker.py do, and an application around it for the framework in `APP`."""

import asyncio
import atexit
import builtins
import ctypes
import os
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import quorate


class Unprintable(Exception):
    def __str__(self) -> str:
        raise RuntimeError("broken")


def group(*errors: BaseException) -> BaseException:
    return vars(builtins)["BaseExceptionGroup"]("several", errors)


ERRORS = {
    "error": lambda: KeyError("bug"),
    "exit": lambda: SystemExit(3),
    "interrupt": KeyboardInterrupt,
    "stop": StopIteration,
    "unprintable": Unprintable,
    "untraceable": lambda: SyntaxError("", ("file", 1, "column", 7)),
    "surrogate": lambda: ValueError("bad \udc80 text"),
    "asyncio": asyncio.CancelledError,
    "child": lambda: subprocess.CalledProcessError(-15, "convert"),
    "forked": lambda: quorate.Cancelled("forked"),
    "cancelled": lambda: quorate.Cancelled("shutdown"),
    "dead": lambda: quorate.Dead("hopeless"),
    "unprintable dead": lambda: quorate.Dead(Unprintable()),
    "retry": lambda: quorate.Retry(delay=0),
    "unprintable retry": lambda: quorate.Retry(Unprintable(), delay=0),
    "group with dead": lambda: group(quorate.Retry(), quorate.Cancelled("shutdown"), group(quorate.Dead("hopeless"))),
    "group with cancelled": lambda: group(KeyError(), quorate.Cancelled("shutdown")),
    "group of retries": lambda: group(quorate.Retry(delay=0), group(quorate.Retry(delay=0))),
    "group with error": lambda: group(quorate.Retry(delay=0), KeyError("bug")),
}


def note(file: str, line: object) -> None:
    with open(file, "a") as lines:
        lines.write(f"{line}\n")


def act(action: str, argument: Any) -> None:
    note("runs", os.getpid())
    match action:
        case "keep the lock":
            # A signal ends the call early.
            while argument := ctypes.PyDLL(None).sleep(argument):
                pass
        case "wait":
            while not Path("go").exists():
                time.sleep(0.02)
        case "raise":
            raise ERRORS[argument]()
        case "raise once" if not Path(argument).exists():
            Path(argument).touch()
            raise ERRORS[argument]()
        case "note the exit":
            atexit.register(note, "exits", os.getpid())
            atexit.register(time.sleep, argument)
        case "run a program":
            subprocess.run("echo $$ >> programs; exec sleep 600", shell=True, check=True)
        case "fork":
            if child := os.fork():
                note("exits", os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
            elif argument:
                sys.exit(argument)


async def act_on_loop(action: str, argument: Any) -> None:
    act("" if action == "wait" else action, argument)
    while action == "wait" and not Path("go").exists():
        await asyncio.sleep(0.02)


def handle(job: quorate.Job) -> None:
    act(*job.payload)
    if job.payload[0] == "keep the lock":
        job.check()


async def handle_on_loop(job: quorate.AsyncJob) -> None:
    await act_on_loop(*job.payload)
    if job.payload[0] == "keep the lock":
        job.check()


if os.environ["APP"] == "celery":
    from celery import Celery

    app = Celery(broker=f"quorate://{os.environ['QUORATE_SERVERS']}")
    app.conf.update(broker_transport="quorate.celery:Transport", task_acks_late=True)
    app.task(name="act")(act)
elif os.environ["APP"] == "django":
    from django_shop.tasks import task

    @task()
    def blocking(*arguments: Any) -> None:
        act(*arguments)

    @task()
    async def awaiting(*arguments: Any) -> None:
        await act_on_loop(*arguments)
else:
    for name in os.environ["QUEUES"].split():
        decorate = quorate.Queue(name).worker(grace=float(os.environ["GRACE"]))
        globals()[name] = decorate(globals()[os.environ["APP"]])

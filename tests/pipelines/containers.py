#!/usr/bin/env python3
"""Tests commands that run in images, on the container engine of this host."""

import argparse
import json
import os
import select
import shlex
import shutil
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from unittest import SkipTest

from container_case import FILE, Case, Process, Shared, children, command_line, supervisor
from engines import Engine
from films import check_films
from support import ROOT, TIMEOUT, Server, run, until

Test = Callable[[Case], None]
SHORT: list[Test] = []
LONG: list[Test] = []

TO_TEXT = 'exec > "$WORK_OUTPUT_DIR/text"; '
# Each execution has another result, so an equal result comes from the cache.
COLOR = {"command": ["sh", "-c", TO_TEXT + 'echo "$COLOR"; cat /proc/sys/kernel/random/uuid']}
# Only SIGKILL ends it before the test gives up.
HANG = f"trap '' TERM INT HUP; : > \"$WORK_JOB_ID\"; : > started; sleep {5 * TIMEOUT}"
ALLOCATE = "dd if=/dev/zero bs=200M count=1"
MISSING = "127.0.0.1:1/none"
REFUSED = (1, 78)


def short(test: Test) -> Test:
    SHORT.append(test)
    return test


def long(test: Test) -> Test:
    LONG.append(test)
    return test


def contains(text: object, part: str) -> None:
    assert part in str(text), f"{part!r} is not in:\n{text}"


def equal(found: object, expected: object) -> None:
    assert found == expected, f"\nfound    {found!r}\nexpected {expected!r}"


# What a command sees


@short
def pipeline_in_odd_directory(case: Case) -> None:
    """Emitted items, parameters, declared files, scripts and a join work across two images."""
    case.dir = case.dir.rename(case.base / "a b,c:d\"e'f")
    case.write("in/a/b c.txt", "one two\n")
    case.write("logo.txt", "logo\n")
    case.write(
        "bin/step.sh", f'#!/bin/sh\n{TO_TEXT}echo "$COLOR $WORK_PARAM_CRF"; cat "$WORK_INPUT" "$WORK_FILES_DIR"/*'
    )
    split = 'cd "$WORK_OUTPUT_DIR/items"; for it in $(cat "$WORK_INPUT"); do echo $it > .next; mv .next $it; done'
    join = TO_TEXT + 'echo "$COLOR $WORK_ORIGIN_STEM"; cat "$WORK_INPUT_DIR"/*'
    step = {"command": ["./bin/step.sh"], "params": {"crf": 1}, "files": ["logo.txt"]}
    case.define(
        {"name": "split", "emits": True, "shell": split},
        {"from": ["split"], "image": case.blue, **step},
        {"name": "join", "from": ["step"], "kind": "join", "by": "input", "shell": join},
    )
    text = case.result(*case.local, "--param=crf=28", item="in/a/*.txt")
    equal(text, "red b c\nblue 28\none\nlogo\nblue 28\ntwo\nlogo\n")
    equal(case.containers(), set())


@short
def shell_of_a_dead_job(case: Case) -> None:
    """`pipeline shell` runs in the image, with the files of the job, and leaves no container."""
    case.write("a.txt", "input\n")
    case.write("logo.txt", "logo\n")
    case.define({"shell": 'echo "$COLOR $X" $(cat "$WORK_INPUT" "$WORK_FILES_DIR"/*); exit 7', "files": ["logo.txt"]})
    said = case.call("pipeline", "run", FILE, "a.txt", *case.local, "--env=X=1", codes=(1,))
    contains(said, "| red 1 input logo")
    job = said.split(" for a.txt")[0].split()[-1]
    said = case.call("pipeline", "shell", FILE, job, *case.local, "--env=X=2", codes=(7,), stdin='eval "$WORK_COMMAND"')
    contains(said, "red 2 input logo")
    equal(case.containers(), set())


@short
def environment(case: Case) -> None:
    """ENV and PATH count, but ENTRYPOINT, USER and WORKDIR do not. No value of `--env` is in a command line."""
    secret = "hunter2\n# $HOME 'a' \"b\" = \\n "
    case.env |= {"SECRET": secret, "PRIVATE": "leaked", "COLOR": "host"}
    worker = case.worker("--env=SECRET", "--env=EMPTY=", "--env=SIZE=large")
    script = ": > started; until [ -e go ]; do sleep 0.05; done; show COLOR PATH SIZE SECRET EMPTY; id -u; "
    job = case.submit(script + 'printf %s "${PRIVATE-unset}"')
    directory = case.wait_for_file("started")
    assert "hunter2" not in case.calls.read_text() + command_line(supervisor(worker))
    (directory / "go").touch()
    equal(case.finished(job, "completed")["result"], f"red\n/opt/tools:/bin\nlarge\n{secret}\n\n{os.getuid()}\nunset")
    case.wait_for_no_container()


@short
def same_variables(case: Case) -> None:
    """Neither engine adds its own variables or its proxies. Those of the image and of `--env` stay."""
    proxy = "http://user:password@127.0.0.1:1"
    proxies = dict.fromkeys(["httpProxy", "httpsProxy", "ftpProxy", "allProxy", "noProxy"], proxy)
    case.write("docker/config.json", json.dumps({"proxies": {"default": proxies}}))
    case.env |= {"DOCKER_CONFIG": str(case.dir / "docker"), "http_proxy": proxy, "HTTPS_PROXY": proxy}
    image = case.engine.image("ENV PATH=/bin", "ENV no_proxy=image")
    options = [case.engine_option, f"--image={image}", "--stdout=result", "--env=ftp_proxy=own"]
    case.connect(["work", case.name], *options, "--", "env")
    lines = case.finished(case.submit(":"), "completed")["result"].splitlines()
    found = dict(it.split("=", 1) for it in lines if not it.startswith(("WORK_", "TRACEPARENT=")))
    assert found.pop("HOSTNAME")
    equal(found, {"PATH": "/bin", "HOME": "/", "no_proxy": "image", "ftp_proxy": "own", "TINI_KILL_PROCESS_GROUP": "1"})


@short
def secret(case: Case) -> None:
    """A secret is in no command line, in no file of the worker, and in no log."""
    case.env["TOKEN"] = "hunter2"
    options = [case.engine_option, f"--image={case.red}", "--stdout=log", "--secret=TOKEN"]
    worker = case.connect(["work", case.name], *options, "--", "sh", "-c", '. "$WORK_ITEM_FILE"')
    wait = ": > started; until [ -e go ]; do sleep 0.05; done; "
    job = case.submit(wait + 'echo "out $TOKEN ${#TOKEN}"; echo "denied $TOKEN" >&2; exit 1')
    directory = case.wait_for_file("started")
    files = "".join(it.read_text() for it in directory.parent.iterdir() if it.is_file())
    assert "hunter2" not in case.calls.read_text() + command_line(supervisor(worker)) + files
    (directory / "go").touch()
    [attempt] = case.finished(job, "dead")["attempts"]
    contains(attempt["error"], "denied ***")
    contains(case.log.read_text(), "out *** 7")


@long
def variables_of_the_engine(case: Case) -> None:
    """The command receives variables that would break the engine's client."""
    values = {"PATH": "/none:/bin:/opt/tools", "HOME": "/none", "XDG_RUNTIME_DIR": "/none"}
    values |= dict.fromkeys(["DOCKER_HOST", "CONTAINER_HOST"], f"unix://{case.base}/none")
    case.define({"shell": f"{TO_TEXT}show {' '.join(values)}"})
    text = case.result(*case.local, *(f"--env={name}={value}" for name, value in values.items()))
    equal(text.splitlines(), list(values.values()))


@short
def image_without_shell(case: Case) -> None:
    """The image needs only the program, which this host lacks. `--env` replaces PATH."""
    image = case.engine.image(files=case.engine.pack({"/opt/show": "printenv"}))
    options = [case.engine_option, f"--image={image}", "--stdout=result", "--env=PATH=/opt"]
    case.connect(["work", case.name], *options, "--", "show", "PATH")
    equal(case.finished(case.submit(":"), "completed")["result"].strip(), "/opt")


@short
def failure_within_a_script(case: Case) -> None:
    """A failure before a pipe or in a substitution fails the job, and SIGPIPE does not, whether or not the image has bash."""
    programs = {f"/bin/{it}": it for it in ("sh", "cat", "head", "yes")}
    for shells in {}, {"/bin/bash": "bash"}:
        image = case.engine.image("ENV PATH=/bin", files=case.engine.pack(programs | shells))
        case.define({"shell": TO_TEXT + 'echo "$(yes | head -n 1)" ${BASH_VERSION+bash}'}, image=image)
        equal(case.result(*case.local), "y bash\n" if shells else "y\n")
        for script, place in ("(exit 3) | cat", "before a pipe"), ('echo "$( (exit 3) )"', "in a substitution"):
            case.define({"shell": script}, image=image)
            said = case.call("pipeline", "run", FILE, "1", *case.local, codes=(1,))
            contains(said, f"code 3: `(exit 3)` failed {place}")


@long
def absolute_paths(case: Case) -> None:
    """An absolute path is the image's, and emitted lines reach the next stage."""
    emit = f'test ! -e {shlex.quote(str(case.base / "log"))}; /opt/tools/show COLOR SIZE >> "$WORK_EMIT_FILE"'
    case.define(
        {"emits": True, "shell": emit},
        {
            "name": "keep",
            "from": ["step"],
            "kind": "filter",
            "drop_exit_code": 1,
            "command": ["/opt/tools/show", "COLOR"],
        },
        {"name": "join", "from": ["keep"], "kind": "join", "shell": TO_TEXT + 'cat "$WORK_ITEM_FILE"'},
    )
    equal(case.result(*case.local).replace('"', "").split(), ["red", "small"])


@short
def owner_of_outputs(case: Case) -> None:
    """Files belong to the user of `--user`, whom the image does not know and who cannot use the engine."""
    if os.getuid():
        raise SkipTest("needs root")
    case.worker("--user=4321:4322")
    job = case.submit(TO_TEXT + "echo mine; until [ -e go ]; do : > started; sleep 0.05; done")
    directory, file = case.wait_for_file("started"), (case.wait_for_file("text") / "text").stat()
    equal((file.st_uid, file.st_gid), (4321, 4322))
    (directory / "go").touch()
    equal([it["size"] for it in case.finished(job, "completed")["outputs"]], [5])


@long
def unpacked_archive(case: Case) -> None:
    """The files of an archive belong to the user of the worker, also with a rootless Podman."""
    if not os.getuid():
        raise SkipTest("needs another user than root")
    case.write("in/film/a", "picture")
    run("tar", "--owner=4321", "--group=4321", "--mode=700", "-C", case.dir / "in", "-cf", case.dir / "a.tar", "film")
    image = case.engine.image(files=case.engine.pack({f"/bin/{it}": it for it in ("sh", "tar", "mv")}))
    case.define({"shell": 'tar -xf "$WORK_INPUT"; mv film/a "$WORK_OUTPUT_DIR/text"'}, image=image)
    equal(case.result(*case.local, item="a.tar"), "picture")
    shutil.rmtree(case.dir / ".quorate")


# The end of the output

# The buffers of Docker 20.10 hold about 1.36 MB. A command with a little more exits although they are full.
BEYOND_BUFFERS = (1_360_000, 1_420_000, 1_480_000)


def submit_waiting(case: Case, script: str) -> str:
    return case.submit(f': > "$WORK_JOB_ID"; until [ -e go ]; do sleep 0.05; done; {script}')


def submit_output(case: Case, size: int) -> str:
    return submit_waiting(case, f"dd if=/dev/zero bs={size} count=1 2> /dev/null | tr '\\0' x")


def start_with_pipe(case: Case, slots: int, *options: str) -> tuple[Process, int]:
    """Starts a worker with `--stdout log`. Also returns the other end of its stdout."""
    os.mkfifo(pipe := case.base / "pipe")
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    case.stack.callback(os.close, reader)
    options += (case.engine_option, f"--image={case.red}", "--stdout=log", f"--slots={slots}", "--kill-grace=200ms")
    return case.start("work", case.name, *options, "--", "sh", "-c", '. "$WORK_ITEM_FILE"', out=pipe), reader


@short
def paused_reader(case: Case) -> None:
    """A reader of `--stdout log` that pauses gets all output, and no job is completed before that."""
    _, reader = start_with_pipe(case, len(BEYOND_BUFFERS))
    jobs = [submit_output(case, size) for size in BEYOND_BUFFERS]
    for job in jobs:
        (case.wait_for_file(job) / "go").touch()
    case.wait_for_no_container()
    equal([case.job(job)["state"] for job in jobs], ["leased"] * len(jobs))
    missing = sum(BEYOND_BUFFERS)
    while missing and select.select([reader], [], [], TIMEOUT)[0] and (chunk := os.read(reader, missing)):
        missing -= len(chunk)
    equal(missing, 0)
    for job in jobs:
        case.finished(job, "completed")


@long
def slow_reader_of_an_adapter(case: Case) -> None:
    """The lines that an adapter converts are complete too."""
    case.write("adapters.toml", "logs = true")
    counts = range(1_300, 1_550, 25)
    _, reader = start_with_pipe(case, len(counts), "--adapters-file=adapters.toml")
    line = "#" * 999
    jobs = [submit_waiting(case, f"i=0; while [ $((i += 1)) -le {it} ]; do echo '{line}'; done") for it in counts]
    for directory in [case.wait_for_file(job) for job in jobs]:
        (directory / "go").touch()
    missing, slow_until = sum(counts) * len(line), time.monotonic() + 10
    while missing and select.select([reader], [], [], TIMEOUT)[0] and (chunk := os.read(reader, 4096)):
        missing -= chunk.count(b"#")
        if time.monotonic() < slow_until:
            time.sleep(0.2)
    equal(missing, 0)


@long
def stopped_reader(case: Case) -> None:
    """Output that nobody reads prevents neither a cancellation nor a shutdown."""
    worker, _ = start_with_pipe(case, len(BEYOND_BUFFERS), "--lease=8s")
    jobs = [submit_output(case, size) for size in BEYOND_BUFFERS]
    for job in jobs:
        (case.wait_for_file(job) / "go").touch()
    case.wait_for_no_container()
    case.call("jobs", "cancel", jobs[0])
    case.finished(jobs[0], "cancelled")
    worker.terminate()
    equal(worker.wait(TIMEOUT), 0)
    equal([(case.job(job)["state"], case.job(job)["failures"]) for job in jobs[1:]], [("ready", 0)] * 2)


@long
def paused_worker(case: Case) -> None:
    """The result in stdout is complete, although the worker is stopped while the command exits."""
    # The size of the buffers varies with the timing.
    sizes = list(range(1_300_000, 1_550_000, 25_000))
    worker = case.worker(f"--slots={len(sizes)}", "--lease=1h")
    jobs = [submit_output(case, size) for size in sizes]
    directories = [case.wait_for_file(job) for job in jobs]
    worker.send_signal(signal.SIGSTOP)
    for directory in directories:
        (directory / "go").touch()
    # Docker discards the remaining output 2 s after an exit.
    time.sleep(8)
    worker.send_signal(signal.SIGCONT)
    # The result is a JSON string, in a file.
    equal([case.finished(job, "completed")["outputs"][0]["size"] - 2 for job in jobs], sizes)


# No container outlives its attempt


def hang(case: Case) -> str:
    """Submits a job that does not end, and waits until it runs."""
    job = case.submit(HANG)
    case.wait_for_file(job)
    assert case.containers(), "the test does not see the container"
    return job


@short
def time_limit(case: Case) -> None:
    case.worker()
    job = case.finished(case.submit(HANG, timeout_ms=2000), "dead")
    equal(job["attempts"][0]["error"], "timeout")
    case.wait_for_no_container()


@short
def cancellation(case: Case) -> None:
    """SIGTERM reaches the command, which then has time to end."""
    case.worker("--lease=8s", grace="10m")
    job = case.submit("trap ': > terminated' TERM; : > started; until [ -e go ]; do sleep 0.05; done")
    case.wait_for_file("started")
    case.call("jobs", "cancel", job)
    (case.wait_for_file("terminated") / "go").touch()
    case.finished(job, "cancelled")
    case.wait_for_no_container()


@long
def cancellation_that_is_ignored(case: Case) -> None:
    case.worker("--lease=8s")
    case.call("jobs", "cancel", job := hang(case))
    case.finished(job, "cancelled")
    case.wait_for_no_container()


@short
def lost_lease(case: Case) -> None:
    """The container ends while the worker is still stopped."""
    worker = case.worker("--lease=3s")
    hang(case)
    worker.send_signal(signal.SIGSTOP)
    case.wait_for_no_container()


@short
def ctrl_c(case: Case) -> None:
    case.define({"shell": HANG})
    process = case.start("pipeline", "run", FILE, "1", *case.local)
    case.wait_for_file("started")
    os.killpg(process.pid, signal.SIGINT)
    equal(process.wait(TIMEOUT), 75)
    case.wait_for_no_container()


@long
def shutdown(case: Case) -> None:
    worker, job = case.worker(), hang(case)
    worker.terminate()
    equal(worker.wait(TIMEOUT), 0)
    case.wait_for_no_container()
    equal(case.job(job)["failures"], 0)


@short
def killed_worker(case: Case) -> None:
    """The container ends long before the lease."""
    worker = case.worker("--lease=1h")
    hang(case)
    worker.kill()
    case.wait_for_no_container()


@long
def killed_worker_during_start(case: Case) -> None:
    """This holds at each moment of the start of a container, also of the one with which a worker tests the engine."""
    for is_probe in False, True:
        for delay in 0, 0.02, 0.04, 0.07, 0.1, 0.15, 0.25, 0.4, 0.7:
            case.calls.write_text("")
            case.submit(":")
            options = [case.engine_option, f"--image={case.red}", "--lease=1h", "--kill-grace=200ms"]
            worker = case.start("work", case.name, *options, "--", "sh", "-c", HANG)
            end = time.monotonic() + TIMEOUT
            # `until` would miss the early moments.
            while case.calls.read_text().count("\nrun ") < (1 if is_probe else 2):
                assert worker.poll() is None and time.monotonic() < end, "the worker starts no container"
                time.sleep(0.002)
            time.sleep(delay)
            worker.send_signal(signal.SIGSTOP)
            orphans = children(worker.pid)
            worker.kill()
            for pid in orphans:
                wait_for_exit(pid)
            # The engine can still create a container for a client that is gone.
            time.sleep(1)
            assert not case.containers(), f"a container is left: {delay=}, {is_probe=}"


def wait_for_exit(pid: int) -> None:
    until(f"the process {pid} ends", lambda: not command_line(pid))


@short
def killed_supervisor(case: Case) -> None:
    worker = case.worker("--lease=1h")
    hang(case)
    first = case.containers()
    os.kill(supervisor(worker), signal.SIGKILL)
    until("the container is gone", lambda: not first & case.containers())


@short
def killed_worker_and_supervisor(case: Case) -> None:
    """The next worker in the directory removes the container, but not that of a live worker."""
    case.worker("--lease=1h")
    job, alive = hang(case), case.containers()
    worker = case.worker("--lease=1h")
    hang(case)
    worker.send_signal(signal.SIGSTOP)
    os.waitpid(worker.pid, os.WUNTRACED)
    os.kill(pid := supervisor(worker), signal.SIGKILL)
    worker.kill()
    worker.wait()
    wait_for_exit(pid)
    equal(len(case.containers()), 2)
    case.worker()
    until("the container is gone", lambda: case.containers() <= alive)
    equal((case.containers(), case.job(job)["state"]), (alive, "leased"))


# The cache


@short
def rebuilt_tag(case: Case) -> None:
    case.engine("tag", case.red, tag := case.engine.new_tag())
    # Only the content of an image counts, and not its name.
    case.define(COLOR, image=case.red)
    contains(first := case.result(*case.local), "red")
    case.define(COLOR, image=tag)
    equal(case.result(*case.local), first)
    case.engine("tag", case.blue, tag)
    contains(case.call("pipeline", "run", FILE, "1", *case.local, "--dry-run"), "the image has changed")
    contains(case.result(*case.local), "blue")


@short
def rebuilt_tag_with_running_worker(case: Case) -> None:
    case.engine("tag", case.red, tag := case.engine.new_tag())
    case.define(COLOR, image=tag)
    case.stage_worker(case.engine_option)
    contains(first := case.result(), "red")
    case.engine("tag", case.blue, tag)
    contains(case.result(), "blue")
    case.engine("tag", case.red, tag)
    equal(case.result(), first)


@short
def stored_image(case: Case) -> None:
    """A job of a definition with another image runs in neither image, although it is first in the queue."""
    case.define(COLOR, image=case.blue)
    case.call("pipeline", "run", FILE, "2", "--key=other")
    [other] = until("the run has a job", case.stage_jobs)
    case.define(COLOR)
    case.stage_worker(case.engine_option)
    contains(case.result(), "red")
    assert case.job(other["id"])["state"] not in ("completed", "dead")
    assert case.blue not in case.calls.read_text()


# Failures


def check_refusal(case: Case, message: str, *options: str) -> None:
    """A local run and a worker fail with this message, and the job that waits has no attempt."""
    contains(case.call("pipeline", "run", FILE, "1", "--local", *options, codes=REFUSED).lower(), message)
    assert "STAGE " not in case.output, f"the run has begun:\n{case.output}"
    case.call("pipeline", "run", FILE, "1")
    contains(case.call("pipeline", "work", FILE, *options, codes=REFUSED).lower(), message)
    equal([it["attempts"] for it in case.stage_jobs()], [[]])
    equal(case.containers(), set())


@short
def missing_engine(case: Case) -> None:
    case.define(COLOR)
    case.env["PATH"] = str(case.dir)
    check_refusal(case, "no container engine")
    refusal = case.call("work", case.name, f"--image={case.red}", "--engine=/none", "--", "sh", codes=REFUSED)
    contains(refusal, "no container engine")


@long
def stopped_engine(case: Case) -> None:
    case.define(COLOR)
    case.fault.write_text("echo the daemon is down >&2; exit 1")
    check_refusal(case, "the daemon is down", case.engine_option)


@short
def missing_image(case: Case) -> None:
    case.define(COLOR, image=MISSING)
    check_refusal(case, "cannot pull the image", case.engine_option)
    contains(case.output, MISSING)


@long
def missing_device(case: Case) -> None:
    if shutil.which("nvidia-smi"):
        raise SkipTest("needs a host without a GPU")
    case.define({**COLOR, "resources": {"gpu": 1}})
    check_refusal(case, "gpu", case.engine_option)


def check_uncounted(case: Case, job: str) -> None:
    """The first attempt of the job ends with a failure of the engine, and is not counted."""
    until("the attempt ends", lambda: any(it.get("error") for it in case.job(job)["attempts"]))
    found = case.job(job)
    equal(found["failures"], 0)
    contains(found["attempts"][0]["error"], "the container engine failed")


def check_fault(case: Case, fault: str) -> None:
    case.fault.write_text(fault)
    check_uncounted(case, job := case.submit(":"))
    case.fault.write_text("")
    case.finished(job, "completed")


@short
def failed_engine(case: Case) -> None:
    """A failure of the engine costs no attempt, but a command with the same exit code does."""
    case.worker()
    check_fault(case, '[ "$1" != run ] || exit 125')
    for code in 125, 137:
        [attempt] = case.finished(case.submit(f"echo my fault >&2; exit {code}"), "dead")["attempts"]
        equal((attempt["exit_code"], attempt["log_tail"].strip()), (code, "my fault"))
        assert "memory" not in attempt["error"], attempt
    case.wait_for_no_container()


@long
def engine_that_stops_later(case: Case) -> None:
    case.worker()
    check_fault(case, "exit 1")


@long
def killed_client(case: Case) -> None:
    """The engine's client dies while its container runs."""
    worker = case.worker()
    job, first = hang(case), case.containers()
    [client] = [it for it in children(supervisor(worker)) if "\0run\0" in command_line(it)]
    os.kill(client, signal.SIGKILL)
    check_uncounted(case, job)
    until("the container is gone", lambda: not first & case.containers())


@long
def missing_program(case: Case) -> None:
    """The run ends with the name of the program, and neither waits for the engine nor drops the item."""
    case.define({"kind": "filter", "drop_exit_code": 1, "command": ["no-such-program"]})
    contains(case.call("pipeline", "run", FILE, "1", *case.local, codes=REFUSED), "no-such-program")
    equal(case.containers(), set())


# Resources


def check_out_of_memory(case: Case, *items: str) -> None:
    case.call("pipeline", "run", FILE, *items, "--watch", "--exit-when-held", codes=(1,))
    dead = [it for it in case.stage_jobs() if it["state"] == "dead"]
    equal(len(dead), len(items))
    for job in dead:
        contains(job["attempts"][-1]["error"], "exceeded its memory")


@short
def limits(case: Case) -> None:
    """A command above its memory fails with that reason, even if a pipe hides its end from the shell."""
    quota = "cat /sys/fs/cgroup/cpu.max || cat /sys/fs/cgroup/cpu/cpu.cfs_quota_us /sys/fs/cgroup/cpu/cpu.cfs_period_us"
    cases = f"1) {TO_TEXT}{quota};; 2) exec {ALLOCATE} of=/dev/null;; 3) {ALLOCATE} | cat > /dev/null;;"
    shell = f'case $(cat "$WORK_ITEM_FILE") in {cases} esac'
    case.define({"shell": shell, "resources": {"cpu": "500m", "memory": "32Mi"}})
    case.stage_worker(case.engine_option)
    quota_us, period_us = case.result().split()
    equal(int(quota_us) / int(period_us), 0.5)
    check_out_of_memory(case, "2", "3")
    case.wait_for_no_container()


@short
def shared_memory(case: Case) -> None:
    """`/dev/shm` holds more than the 64 MiB of an engine, with and without a limit."""
    fill = "dd if=/dev/zero of=/dev/shm/a bs=1M count=80; "
    limited = {"name": "limited", "shell": fill, "resources": {"memory": "128Mi"}}
    case.define(limited, {"from": ["limited"], "shell": fill + TO_TEXT + "echo filled"})
    equal(case.result(*case.local), "filled\n")


@long
def video_encoder(case: Case) -> None:
    """A stage with a GPU asks for the encoder. The engine leaves out the device, which this host lacks."""
    case.fault.write_text('for it; do shift; case $it in --gpus* | --device*) ;; *) set -- "$@" "$it";; esac; done')
    case.define({"shell": TO_TEXT + "show NVIDIA_DRIVER_CAPABILITIES", "resources": {"gpu": 1}})
    equal(case.result(*case.local), "compute,utility,video\n")
    equal(case.result(*case.local, "--env=NVIDIA_DRIVER_CAPABILITIES=all"), "all\n")


@long
def more_cores_than_the_host(case: Case) -> None:
    """A file that is written for a cluster also runs on a laptop."""
    case.define({**COLOR, "resources": {"cpu": (os.cpu_count() or 1) + 2}})
    contains(case.result(*case.local), "red")


# The worker in a pod, for which this host stands in


def start_in_image(case: Case, image: str) -> Process:
    file = case.base / "environment"
    file.unlink(missing_ok=True)
    run("env", "-i", "COLOR=light\ngreen", "PATH=/bin:/usr/bin", case.quorate, "kubernetes", "environment", file)
    case.env |= {"PRIVATE": "leaked"}
    return case.stage_worker("--stage=step", f"--in-image={image}", f"--image-env={file}")


@short
def in_image(case: Case) -> None:
    """A command has the ENV of the image, no variable of the pod, and a limit on its memory."""
    shell = f'[ "$(cat "$WORK_ITEM_FILE")" = 1 ] || {ALLOCATE} | sleep {5 * TIMEOUT}; '
    shell += TO_TEXT + 'echo "$COLOR $PATH ${PRIVATE-unset} ${QUORATE_SERVERS-unset}"'
    case.define({"shell": shell, "resources": {"memory": "64Mi"}}, image=MISSING)
    start_in_image(case, MISSING)
    equal(case.result(), "light\ngreen /bin:/usr/bin unset unset\n")
    check_out_of_memory(case, "2")


@short
def in_image_cache(case: Case) -> None:
    """Results are cached for each digest, and not without one."""
    case.define(COLOR, image=MISSING)
    results: set[str] = set()
    for digest, executions in (f"@sha256:{'a' * 64}", 1), (f"@sha256:{'b' * 64}", 2), ("", 4):
        worker = start_in_image(case, MISSING + digest)
        results |= {case.result(), case.result()}
        equal(len(results), executions)
        equal("stage step is not cached, because the digest of its image is unknown" in case.output, not digest)
        worker.terminate()
        equal(worker.wait(TIMEOUT), 0)


@long
def example_films(case: Case) -> None:
    """The example keeps each frame and the sound, and gives the same bytes again."""
    example, tag = ROOT / "examples/films", f"test-{os.urandom(8).hex()}"
    case.engine.tags += [f"example/film-{it}:{tag}" for it in ("encoder", "tools")]
    run("env", f"ENGINE={Path(case.engine.program).name}", f"TAG={tag}", example / "build-images.sh")
    run(example / "make-films.sh", case.dir / "in")
    case.write("films.toml", (example / "films.toml").read_text().replace(':1"', f':{tag}"'))
    results = []
    for out in "first", "second":
        case.call("pipeline", "run", "films.toml", "in/**/*.mkv", *case.local, f"--to={out}")
        results.append(check_films(case.dir / "in", case.dir / out))
        shutil.rmtree(case.dir / ".quorate")
    assert results[0] == results[1], "the results of two runs differ"


def passes(shared: Shared, test: Test) -> bool:
    start, verdict, details = time.monotonic(), "ok", ""
    with ExitStack() as stack:
        case = Case(stack, shared, test.__name__)
        try:
            test(case)
        except SkipTest as reason:
            verdict = f"skipped, {reason}"
        except Exception:  # noqa: BLE001 - The other tests still run.
            verdict, details = "FAILED", traceback.format_exc()
            details += "".join(f"--- {it.name}\n{it.read_text()[-2000:]}" for it in (case.log, case.calls))
    print(f"{test.__name__}: {verdict} ({time.monotonic() - start:.1f} s)\n{details}", end="", flush=True)
    return not details


def main() -> None:
    names = {it.__name__: it for it in SHORT + LONG}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quorate", type=Path)
    parser.add_argument("--engine", default="docker")
    parser.add_argument("--only", nargs="+", choices=names, default=[], metavar="NAME", help="%(choices)s")
    parser.add_argument("--long", action="store_true", help="run all tests, which needs ffmpeg")
    arguments = parser.parse_args()
    tests = [names[it] for it in arguments.only] or SHORT + (LONG if arguments.long else [])
    # The user of `--user` must reach its directory and the programs of the image.
    os.umask(0o022)
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory, ExitStack() as stack:
        base, quorate = Path(directory).resolve(), arguments.quorate.resolve()
        base.chmod(0o755)
        engine = Engine(stack, arguments.engine, base)
        stack.callback(engine.remove_containers, base)
        common = ["ENV PATH=/opt/tools:/bin", "ENV SIZE=small", 'ENTRYPOINT ["/none"]', "USER 1234", "WORKDIR /opt"]
        red, blue = (engine.image(*common, f"ENV COLOR={it}") for it in ("red", "blue"))
        shared = Shared(quorate, base, engine, Server(stack, "work-queue", base / "data").start(quorate), red, blue)
        # The tests mostly wait for the engine or for a lease.
        pool = ThreadPoolExecutor(3)
        stack.callback(pool.shutdown, cancel_futures=True)
        failures = list(pool.map(lambda test: passes(shared, test), tests)).count(False)
    if failures:
        sys.exit(f"{failures} of {len(tests)} tests have failed")


if __name__ == "__main__":
    main()

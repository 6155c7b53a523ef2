#!/usr/bin/env python3
"""Proves that the results of a run equal those of a run without any stored state, after random edits and faults.

A seed decides the steps. It does not decide the timing of the processes, or the names of the blobs.
"""

import argparse
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from copy import deepcopy
from pathlib import Path
from random import Random

from blob_stores import files_below
from inotify import CREATE, Watch
from model import KEPT, POINTS, SETTINGS, VERSIONS, Model
from projects import MODES, ClusterProject, Project, open_project
from support import TIMEOUT

# This film always exists and keeps a part, so each stage has a job. The others come before and after it.
MAIN_FILM = "b"
OTHER_FILMS = ("a", "c", "x/a", "x/b", "x/y/d e")
EDITS = (*SETTINGS, "content", "add", "remove", "rename")
# The exit code if another process uses the local state.
BUSY = 75
# The cache has room for nothing, for some of the results, or for all of them.
CACHE_SIZES = (0, 10_000, 1 << 30)


class Sequence:
    def __init__(self, project: Project, seed: int, history: list[str]) -> None:
        self.project, self.random, self.note = project, Random(seed), history.append
        self.model = Model({MAIN_FILM: [f"{KEPT} 000000", "1 000000"], "x/a": ["0 000000", "2 000000"]})
        self.earlier: list[Model] = []
        self.decks: dict[tuple[str, ...], list[str]] = {}
        self.cache_max_bytes = CACHE_SIZES[seed % len(CACHE_SIZES)]

    def draw(self, *choices: str) -> str:
        """Returns each choice once before any is repeated, so that a short sequence has many different ones."""
        if not self.decks.get(choices):
            self.decks[choices] = self.random.sample(choices, len(choices))
        return self.decks[choices].pop()

    def save(self, project: Project) -> None:
        project.write(self.model.files(project.base, self.cache_max_bytes))
        project.variables = self.model.variables()

    def edit(self, kind: str | None = None) -> None:
        self.earlier.append(deepcopy(self.model))
        kind, settings = kind or self.draw(*EDITS), self.model.settings
        if kind in settings:
            settings[kind] = self.random.choice([it for it in VERSIONS if it != settings[kind]])
        else:
            self.edit_films(kind)
        self.note(f"  edit {kind}: {settings.get(kind, self.model.films)}")
        self.save(self.project)

    def edit_films(self, kind: str) -> None:
        films, choose = self.model.films, self.random.choice
        present = [name for name in OTHER_FILMS if name in films]
        # There are few different lines, so that films have equal parts.
        lines = [f"{digit} 000000" for digit in (*VERSIONS, KEPT)]
        if kind == "main film":
            films[MAIN_FILM][0] = f"{KEPT} {self.random.randrange(1_000_000):06}"
        elif kind == "add" or not present:
            films[choose(OTHER_FILMS)] = self.random.choices(lines, k=self.random.randrange(4))
        elif kind == "content":
            name = choose(present)
            films[name] = [choose([it for it in lines if it != line]) for line in films[name]]
        elif kind == "remove":
            del films[choose(present)]
        else:
            old = choose(present)
            new = choose([name for name in OTHER_FILMS if name != old])
            films[new], path = films.pop(old), self.project.dir / f"in/{new}.mkv"
            path.parent.mkdir(parents=True, exist_ok=True)
            (self.project.dir / f"in/{old}.mkv").rename(path)

    def undo(self) -> None:
        if self.earlier:
            self.note("  undo the last edit")
            self.model = self.earlier.pop()
            self.save(self.project)

    def delete_blobs(self) -> None:
        # The number of files depends on the timing, and must not change the later steps.
        store, share, random = self.project.store(), self.random.choice((0.1, 0.5, 1)), Random(self.random.random())
        self.note(f"  delete {share:.0%} of the blobs")
        for name in store.names():
            if random.random() < share:
                store.delete(name)

    def delete_results(self) -> None:
        out, random = self.project.dir / "out", Random(self.random.random())
        self.note("  delete some results")
        for name in sorted(set(files_below(out)) - set(self.project.hidden_results())):
            if random.random() < 0.3:
                (out / name).unlink()

    def change_between_runs(self) -> None:
        match self.draw(*["edit"] * 4, "undo", "clean", "delete blobs", "delete results", "resize", "rename"):
            case "edit":
                self.edit()
            case "undo":
                self.undo()
            case "clean":
                self.note("  clean")
                self.project.pipeline("clean", "films")
            case "delete blobs":
                self.delete_blobs()
            case "delete results":
                self.delete_results()
            case "resize":
                self.cache_max_bytes = self.random.choice(CACHE_SIZES)
                self.note(f"  set cache_max_bytes to {self.cache_max_bytes}")
                self.save(self.project)
            case "rename":
                self.note("  rename the project")
                self.project.rename()

    def start(self, *pauses: str) -> None:
        """Starts a run in which each stage has work, and whose commands wait at these points."""
        self.edit("main film")
        for point in pauses:
            (self.project.base / f"pause-{point}").mkdir()
        self.note("  start a run")
        self.process = self.project.start(*self.model.options())

    def wait_for(self, condition: Callable[[], object]) -> None:
        """Also returns if the run has ended. It polls often, because the copying of the results takes milliseconds."""
        end = time.monotonic() + TIMEOUT
        while not condition() and self.process.poll() is None:
            assert time.monotonic() < end, "the run hangs"
            time.sleep(0.002)

    def at(self, point: str, *actions: Callable[[], object]) -> None:
        """Acts while a command waits at this point, and lets it continue."""
        self.note(f"  wait for the point {point}")
        self.wait_for(lambda: point in self.project.logged())
        for action in actions:
            action()
        (self.project.base / f"pause-{point}").rmdir()

    def kill(self, after_s: float = 0) -> None:
        self.note(f"  kill the run after {after_s:.2f} s")
        with suppress(subprocess.TimeoutExpired):
            self.process.wait(after_s)
        self.process.kill()
        self.process.wait()

    def kill_worker(self) -> None:
        if isinstance(self.project, ClusterProject):
            self.note("  kill the worker")
            self.project.kill_worker()
        else:
            self.kill()

    def disturb_run(self) -> None:
        project, point = self.project, self.draw(*POINTS)
        fault = self.draw(
            "edit", "script", "env", "fail", "kill", "kill worker", "kill early", "kill late", "clean", "blobs"
        )
        self.note(f"  fault: {fault}")
        match fault:
            case "edit":
                self.start(point)
                self.at(point, self.edit, self.edit)
            case "script":
                # A job runs another script or module than the one that it has begun with. The edit may be undone before it ends.
                self.start("encode", "encoded", "index")
                self.at("encode", lambda: self.edit(self.draw("script", "module")))
                self.at("encoded", *self.random.choice([[], [self.undo]]))
                self.at("index", *self.random.choice([[], [self.kill]]))
            case "env":
                self.start(point)
                self.at(point, lambda: self.edit("env"), self.kill_worker, self.kill)
            case "fail":
                self.start(point)
                self.at(point, (project.base / f"fail-{point}").mkdir)
            case "kill" | "kill worker":
                self.start(point)
                self.at(point, self.kill if fault == "kill" else self.kill_worker)
            case "kill early":
                self.start()
                self.kill(after_s=self.random.uniform(0, 0.4))
            case "kill late":
                self.start("index")
                with ExitStack() as stack:
                    created = Watch(stack, project.dir / "out", CREATE)
                    # Earlier files only test whether the directory is usable.
                    self.at("index", created.files)
                    self.wait_for(created.files)
                    self.kill()
            case "clean":
                self.start(point)
                self.at(point, lambda: project.pipeline("clean", "films", codes=(0, BUSY)))
            case "blobs":
                self.start(point)
                self.at(point, self.delete_blobs)
        code = self.process.wait(TIMEOUT)
        self.note(f"  the run exits with {code}")
        assert code in (0, 1, BUSY, 78, -9), "the run has crashed"
        if fault == "clean" or (fault == "kill worker" and isinstance(project, ClusterProject)):
            assert code == 0, "the run must survive this fault"
            project.check_results(self.model.results())

    def check_run(self, project: Project) -> str:
        run = project.run(*self.model.options())
        project.check_results(self.model.results())
        return run

    def check(self, steps: int) -> None:
        project = self.project
        self.save(project)
        assert set(project.logged(self.check_run(project))) == set(POINTS), "the log misses commands"
        is_emptied = self.cache_max_bytes < CACHE_SIZES[-1]
        assert project.store().names() or is_emptied, "the test does not find the blobs"
        record = project.hidden_results()
        # A short sequence draws only a few edits, and each sequence has these.
        for kind in "module", "padding":
            self.edit(kind)
            self.check_run(project)
        for step in range(1, steps + 1):
            self.note(f"step {step}")
            if self.draw("disturbed", "quiet") == "quiet":
                self.change_between_runs()
            else:
                self.disturb_run()
                for change in self.random.choice([[], [self.undo], [self.change_between_runs]]):
                    change()
            self.note("  run")
            self.check_run(project)
            assert project.hidden_results() == record, f"temporary files remain: {project.hidden_results()}"
            self.note("  run again")
            # On a cluster, the run of a killed client can still start commands.
            started = project.logged(self.check_run(project))
            assert not started, f"a run without changes has started commands: {started}"
        self.note("compare the model with a run in a new directory")
        with open_project(project.quorate, "local") as fresh:
            self.save(fresh)
            self.check_run(fresh)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quorate", type=Path)
    parser.add_argument("--seed", type=int, default=1, help="the first seed")
    parser.add_argument("--seeds", type=int, default=1, help="the number of seeds for each mode")
    parser.add_argument("--steps", type=int, default=4)
    parser.add_argument("--modes", nargs="+", choices=MODES, default=MODES[:2])
    arguments = parser.parse_args()
    for seed, mode in enumerate(arguments.modes * arguments.seeds, arguments.seed):
        print(f"{mode}, seed {seed}", flush=True)
        history: list[str] = []
        try:
            with open_project(arguments.quorate.resolve(), mode, lease="2s") as project:
                Sequence(project, seed, history).check(arguments.steps)
        except Exception as error:
            error.add_note("\n".join([f"--- the steps of seed {seed}", *history]))
            options = f"--modes {mode} --seed {seed} --steps {arguments.steps}"
            error.add_note(f"repeat them: PYTHONPATH=tests/upgrade {__file__} {arguments.quorate} {options}")
            raise


if __name__ == "__main__":
    main()

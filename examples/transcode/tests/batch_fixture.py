"""A directory with tiny films, the commands that run in it, and an ffmpeg that counts, holds and fails encodes.

Each film has its own frame rate. A chunk lasts one second, so its number of frames identifies its film.
"""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

sys.path.extend(str(Path(__file__).resolve().parents[3] / "tests" / it) for it in ("pipelines", "upgrade"))

from blob_stores import Bucket, files_below
from films import timestamps
from support import ROOT, TIMEOUT, Server, run, until

__all__ = ["ROOT", "Case", "Command", "open_bucket", "open_case", "packets", "run", "until"]

# A hold lasts longer than any timeout, so that it cannot hide an ffmpeg that survives its worker.
# The first `-frames:v` is that of the encoder. Later ones belong to further outputs of the same call.
WRAPPER = """#!/bin/sh
control={control}
echo $$ >> "$control/pids"
case "$*" in *' -frames:v '*' libx264 '*)
    for word; do
        case $previous in -frames:v) rate=${{rate:-$word}} ;; -i) input=$word ;; esac
        previous=$word
    done
    number=1
    until ln -sT "$input" "$control/encodes/$rate-$number" 2> /dev/null; do
        [ $((number += 1)) -lt 100 ] || exit 1
    done
    while [ -e "$control/hold-$rate-$number" ] && [ $((polls += 1)) -lt {polls} ]; do sleep 0.1; done
    if [ -e "$control/fail-$rate" ]; then echo 'injected failure' >&2; exit 1; fi
esac
exec {ffmpeg} "$@"
"""


def packets(film: Path) -> list[slice]:
    """Returns the places of the pictures in an MP4 file."""
    report = run("ffprobe", "-v", "quiet", "-select_streams", "v", "-show_packets", "-of", "json", film)
    return [slice(int(it["pos"]), int(it["pos"]) + int(it["size"])) for it in json.loads(report)["packets"]]


@dataclass(frozen=True)
class Film:
    path: Path
    rate: int
    seconds: int


@dataclass
class Command:
    process: "subprocess.Popen[bytes]"
    log: Path

    def text(self, stream: str = "out") -> str:
        return self.log.with_suffix(f".{stream}").read_text(errors="replace")

    def lines(self, word: str) -> list[str]:
        return re.findall(rf"^{word}  +(.*)", self.text(), re.MULTILINE)

    def until(self, what: str, condition: Callable[[], object]) -> None:
        """Waits for a condition, and fails at once if the command ends."""
        until(what, lambda: self.process.poll() is not None or condition())
        assert self.process.poll() is None, f"the command has ended before {what}"

    def exits(self, *codes: int) -> "Command":
        assert self.process.wait(TIMEOUT) in codes, f"the exit code is {self.process.returncode}, not in {codes}"
        return self

    def ends(self, done: int = 0, unchanged: int = 0, failed: int = 0) -> "Command":
        """Checks the exit code and the summary of a batch."""
        summary = f"{done} transcoded, {unchanged} unchanged, {failed} failed"
        assert self.exits(min(failed, 1)).text().rstrip().split("\n")[-1].startswith(summary), f"expected {summary}"
        assert len(self.lines("done")) == done
        return self


class Case:
    """The commands run in `dir`. `base` contains it, and the files that only the test needs."""

    def __init__(self, stack: ExitStack, base: Path, transcode: Path, quorate: Path) -> None:
        self.stack, self.base, self.dir, self.control = stack, base, base / "films", base / "control"
        self.commands: list[Command] = []
        self.rate, self.connection = 10, ["--local"]
        for name in "films", "control/encodes", "bin", "home", "tmp":
            (base / name).mkdir(parents=True)
        ffmpeg, ffprobe = shutil.which("ffmpeg"), shutil.which("ffprobe")
        assert ffmpeg and ffprobe, "install ffmpeg"
        script = WRAPPER.format(control=shlex.quote(str(self.control)), ffmpeg=shlex.quote(ffmpeg), polls=TIMEOUT * 50)
        (base / "bin/ffmpeg").write_text(script)
        (base / "bin/ffmpeg").chmod(0o755)
        (base / "bin/ffprobe").symlink_to(ffprobe)
        # Neither is on the PATH, because a local batch must not need that.
        self.transcode, self.quorate = transcode, quorate
        self.env = {"PATH": f"{base}/bin:{os.defpath}", "HOME": f"{base}/home", "TMPDIR": f"{base}/tmp"}

    def write(self, name: str, content: bytes = b"no film") -> Path:
        path = self.dir / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
        return path

    def film(self, name: str, seconds: int = 1, sound: bool = False, inputs: str = "", more: str = "") -> Film:
        """Writes a film that shares no picture with another one. ffmpeg gets further `inputs`, and `more` options."""
        self.rate += 1
        draft = self.base / f"draft{Path(name).suffix or '.mp4'}"
        options = f"-nostdin -y -f lavfi -i testsrc2=s=256x144:r={self.rate}:d={seconds},hue=h={self.rate * 7}"
        options += f" -f lavfi -i sine=d={seconds} {inputs} -c:a aac" if sound else f" {inputs}"
        options += f" -c:v libx264 -threads 1 -preset veryfast -crf 1 -g {self.rate} -sc_threshold 0 {more}"
        run("ffmpeg", *options.split(), draft)
        return Film(self.write(name, draft.read_bytes()), self.rate, seconds)

    def spawn(self, *command: str | Path, terminal: int | None = None) -> Command:
        """Starts a process in its own group. It is killed at the end of the test."""
        log = self.base / str(len(self.commands))
        with log.with_suffix(".out").open("wb") as out, log.with_suffix(".err").open("wb") as err:
            process = subprocess.Popen(
                command,
                cwd=self.dir,
                env=self.env,
                stdin=subprocess.DEVNULL,
                stdout=terminal or out,
                stderr=terminal or err,
                start_new_session=True,
            )
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        self.commands.append(Command(process, log))
        return self.commands[-1]

    def start(self, *options: str, paths: str = "in --output out", terminal: int | None = None) -> Command:
        """Starts `transcode run`, and resets the count of the encodes."""
        self.reset_encodes()
        arguments = [*paths.split(), *self.connection, "--preset=ultrafast", "--chunk-seconds=1", *options]
        return self.spawn(self.transcode, "run", *arguments, terminal=terminal)

    def follow_advice(self, command: Command, option: str) -> Command:
        """Runs the one command with this option that a summary advises, as a shell would."""
        (advice,) = (it for it in re.findall(r"^  (\S*transcode run .*)", command.text(), re.MULTILINE) if option in it)
        self.reset_encodes()
        return self.spawn("bash", "-c", advice)

    def reset_encodes(self) -> None:
        for link in (self.control / "encodes").iterdir():
            link.unlink()

    def start_cluster(self, slots: int = 1) -> None:
        server = Server(self.stack, "work-queue", self.base / "server")
        (self.base / "blobs").mkdir()
        self.env["QUORATE_BLOBS"] = f"file://{self.base}/blobs"
        dev = self.spawn(self.quorate, "dev", "--listen", server.address, "--ops-listen", server.ops)
        server.process, server.log = dev.process, dev.log.with_suffix(".err")
        until("the server is ready", server.is_ready)
        self.env["QUORATE_SERVERS"], self.connection = server.url, []
        options = f"--slots={slots}", "--progress-total=/frames"
        self.spawn(self.quorate, "work", "transcode", *options, "--", self.transcode, "item")

    def encodes(self) -> Counter[int]:
        """Returns the number of started encodes for each frame rate."""
        return Counter(int(it.name.split("-")[0]) for it in (self.control / "encodes").iterdir())

    def check_encoded(self, *films: Film) -> None:
        """Checks that the last command has encoded each chunk of these films once, and nothing else."""
        assert self.encodes() == {it.rate: it.seconds for it in films}, f"encoded {self.encodes()} for {films}"

    def check_continued(self, film: Film) -> None:
        """Checks that only the held chunk was repeated, and perhaps one whose completion was not yet recorded."""
        assert self.encodes() in ({film.rate: 1}, {film.rate: 2}), f"encoded {self.encodes()} for {film}"

    def hold(self, film: Film) -> Path:
        """The last encode of the film waits until the returned file is removed."""
        (flag := self.control / f"hold-{film.rate}-{film.seconds}").touch()
        return flag

    def fail(self, film: Film) -> Path:
        """The encodes of the film fail until the returned file is removed."""
        (flag := self.control / f"fail-{film.rate}").touch()
        return flag

    def is_held(self, film: Film) -> bool:
        """Whether the last encode has started, and the worker has removed the inputs of the others."""
        *others, last = (self.control / f"encodes/{film.rate}-{it + 1}" for it in range(film.seconds))
        return last.is_symlink() and not any(it.exists() for it in others)

    def has_ffmpeg(self) -> bool:
        for pid in (self.control / "pids").read_text().split():
            with suppress(OSError):
                if bytes(self.base) in Path(f"/proc/{pid}/cmdline").read_bytes():
                    return True
        return False

    def contents(self, directory: str) -> dict[str, bytes]:
        """Lists all files before it reads one, so the returned files have existed at the same time."""
        found = {}
        for name in files_below(self.dir / directory):
            with suppress(OSError):
                found[name] = (self.dir / directory / name).read_bytes()
        return found

    def snapshot(self) -> dict[Path, int]:
        """Returns a value that each write changes, also in the home and temporary directories."""
        roots = self.dir, self.base / "home", self.base / "tmp"
        return {it: it.lstat().st_ctime_ns for root in roots for it in root.rglob("*")}

    def results(self, directory: str = "out") -> set[str]:
        records = r"\.transcode/([\w.]+\.json|staging\.lock)"
        return {it for it in files_below(self.dir / directory) if not re.fullmatch(records, it)}

    def frames(self, name: str) -> int:
        path = self.dir / name
        if not name.isascii():
            # ffprobe prints the name, and `run` accepts only UTF-8.
            path = Path(shutil.copy(path, self.base / "probed"))
        return len(timestamps(path, "v"))

    def check_results(self, expected: dict[str, Film], directory: str = "out") -> None:
        assert self.results(directory) == set(expected), f"found {self.results(directory)}, not {set(expected)}"
        for name, film in expected.items():
            assert self.frames(f"{directory}/{name}") == film.rate * film.seconds, f"{name!r} has other frames"

    def check_no_state(self) -> None:
        left = [*self.dir.glob(".quorate/transcode/*/"), *self.base.glob("tmp/*")]
        assert not left, f"left behind: {left}"


def open_bucket(case: Case, objects: dict[str, Path]) -> Bucket:
    bucket = Bucket(case.stack)
    case.env |= {name: value for name, value in bucket.env.items() if name.startswith("AWS_")}
    for key, path in objects.items():
        bucket.evaluate(f"s3.upload_file({str(path)!r}, 'films', {key!r})")
    return bucket


@contextmanager
def open_case(transcode: Path, quorate: Path) -> Iterator[Case]:
    """Creates an empty directory. A failure shows the output of the last commands."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory, ExitStack() as stack:
        case = Case(stack, Path(directory).resolve(), transcode, quorate)
        try:
            yield case
        except Exception as error:
            for it in case.commands[-3:]:
                error.add_note(f"--- {it.process.args!r}\n{it.text()[-2000:]}{it.text('err')[-2000:]}")
            raise

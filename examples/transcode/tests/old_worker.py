#!/usr/bin/env python3
"""Proves with the released program that a worker of version 0.1.2 completes no job of a film with a newer option.

`old_worker.py TRANSCODE QUORATE OLD_TRANSCODE`
"""

import shlex
import sys
from pathlib import Path

from batch_fixture import Case, open_case

OPTIONS = ["--copy-same-codec", "--only-if-smaller", "--audio-codec=copy", "--sdr", "--encoder-option=tune=film"]
# The old program takes the jobs of the stage that a file names, and notes those that it completes.
WORKER = """#!/bin/sh
[ "$1 $WORK_STAGE" = "item $(cat {control}/stage)" ] || exec {new} "$@"
{old} "$@" && echo "$WORK_STAGE" >> {control}/completed
"""


def test(case: Case, old: Path) -> None:
    new, worker = case.transcode, case.base / "worker"
    paths = {"control": case.control, "new": new, "old": old}
    worker.write_text(WORKER.format(**{name: shlex.quote(str(path)) for name, path in paths.items()}))
    worker.chmod(0o755)
    case.transcode = worker
    case.start_cluster(slots=2)
    case.transcode = new
    case.film("in/a.mkv", sound=True, more="-c:v mpeg4")
    stage, completed = case.control / "stage", case.control / "completed"
    for name in "split", "encode", "package":
        for number, option in enumerate(OPTIONS):
            stage.write_text(name)
            output = f"in --output {name}-{number}"
            assert "update all workers" in case.start(option, paths=output).ends(failed=1).text()
            assert not completed.exists(), f"it has completed {completed.read_text()} with {option}"
        stage.write_text("none")
        case.start(option, paths=output).ends(done=1)
        stage.write_text(name)
        case.start(paths=f"in --output {name}").ends(done=1)
        assert name in completed.read_text()
        completed.unlink()
        # The same film would continue the run of this stage.
        (case.dir / "in/a.mkv").unlink()
        case.film("in/a.mkv", sound=True, more="-c:v mpeg4")


if __name__ == "__main__":
    transcode, quorate, old_transcode = (Path(it).resolve() for it in sys.argv[1:])
    with open_case(transcode, quorate) as new_case:
        test(new_case, old_transcode)
    print("a worker of version 0.1.2 completes only the jobs that it understands")

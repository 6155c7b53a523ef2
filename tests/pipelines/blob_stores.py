"""The blob stores, whose files a test can delete without the knowledge of Quorate."""

import json
import os
import subprocess
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from support import ROOT


def files_below(root: Path) -> list[str]:
    """Returns relative paths. Other processes may change the directory meanwhile."""
    return sorted(str(Path(parent, name).relative_to(root)) for parent, _, names in os.walk(root) for name in names)


class Directory:
    def __init__(self, path: Path) -> None:
        self.path, self.env = path, {"QUORATE_BLOBS": f"file://{path}"}

    def names(self) -> list[str]:
        return files_below(self.path)

    def delete(self, name: str) -> None:
        (self.path / name).unlink(missing_ok=True)


class Bucket:
    """A bucket on its own instance of tests/s3/server.py."""

    def __init__(self, stack: ExitStack) -> None:
        command, pipe = ROOT / "tools/run-s3-server.sh", subprocess.PIPE
        self.server = stack.enter_context(subprocess.Popen([command], stdin=pipe, stdout=pipe, text=True))
        assert self.server.stdout
        if not (port := self.server.stdout.readline().strip()):
            raise SystemExit(self.server.wait() or 1)
        self.evaluate("s3.create_bucket(Bucket='films')")
        self.env = {
            "QUORATE_BLOBS": "s3://films/blobs",
            "AWS_ENDPOINT_URL_S3": f"http://127.0.0.1:{port}",
            "AWS_ACCESS_KEY_ID": "key",
            "AWS_SECRET_ACCESS_KEY": "secret",
            "AWS_EC2_METADATA_DISABLED": "true",
        }

    def evaluate(self, expression: str) -> Any:
        assert self.server.stdin and self.server.stdout
        print(expression, file=self.server.stdin, flush=True)
        return json.loads(self.server.stdout.readline())

    def names(self) -> list[str]:
        keys = "s3.get_paginator('list_objects_v2').paginate(Bucket='films').search('Contents[].Key')"
        return [key for key in self.evaluate(f"list({keys})") if key]

    def delete(self, name: str) -> None:
        self.evaluate(f"s3.delete_object(Bucket='films', Key={name!r})")

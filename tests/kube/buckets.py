"""A bucket for the blobs of a release. MinIO runs beside this process, so it survives the loss of any node."""

import os
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path

from chart import BUCKETS
from support import ROOT, plain, run, send, until

PORT = 9100
USER, PASSWORD = "test", "only-for-this-bucket"


def is_ready(server):
    assert server.poll() is None, f"MinIO exited with {server.returncode}"
    try:
        return send(plain(BUCKETS, PORT), "GET /minio/health/cluster")[0] == 200
    except ConnectionError:
        return False


@contextmanager
def minio(space):
    """Serves the empty bucket `films`, and writes its variables to the Secret `bucket`."""
    program = run(ROOT / "tools/find-program.sh", "minio").strip()
    variables = {"AWS_ENDPOINT_URL": f"http://{BUCKETS}:{PORT}", "AWS_ACCESS_KEY_ID": USER}
    variables |= {"AWS_SECRET_ACCESS_KEY": PASSWORD, "AWS_EC2_METADATA_DISABLED": "true"}
    space.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "bucket"}, "stringData": variables})
    with tempfile.TemporaryDirectory() as home:
        Path(home, "data/films").mkdir(parents=True)
        env = {"PATH": os.environ["PATH"], "HOME": home, "MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
        env |= {"MINIO_ROOT_USER": USER, "MINIO_ROOT_PASSWORD": PASSWORD}
        server = subprocess.Popen(
            [program, "server", f"{home}/data", "--quiet", f"--address={BUCKETS}:{PORT}"], env=env
        )
        try:
            until("the bucket", lambda: is_ready(server))
            yield
        finally:
            server.kill()
            server.wait()

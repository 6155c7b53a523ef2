"""Jobs with files in the blob store, and a worker that runs during a failover."""

import hashlib
import json
import uuid
from pathlib import Path

from sites import Sites, urls
from support import Server, run, spawn, until
from traffic import LEASE_MS


class JobFiles:
    """A completed job with an output, and a waiting job with an input. Their worker lists both sites."""

    def __init__(self, sites: Sites) -> None:
        self.sites, self.queue, host = sites, f"f{uuid.uuid4().hex}", sites.east[0]
        self.log = sites.folder / f"{self.queue}.log"
        self.jobs: dict[str, Path] = {}
        self.start_worker()
        self.submit(host)
        self.check_outputs(host)
        run(sites.quorate, "queue", "pause", self.queue, "--servers", host.url)
        self.submit(host)

    def start_worker(self) -> None:
        sites = self.sites
        options = ["--servers", urls(sites.east + sites.west), "--blobs", sites.blobs.as_uri()]
        options += ["--lease", f"{LEASE_MS}ms", "--work-dir", str(sites.folder / "work")]
        copy = 'cp "$WORK_INPUT_DIR"/* "$WORK_OUTPUT_DIR"'
        self.worker = spawn(
            sites.stack, [sites.quorate, "work", self.queue, *options, "--", "sh", "-c", copy], self.log
        )

    def submit(self, host: Server) -> None:
        file = self.sites.folder / uuid.uuid4().hex
        file.write_text(file.name)
        output = run(self.sites.quorate, "submit", self.queue, "--glob", file, "--servers", host.url, "-o", "json")
        self.jobs[json.loads(output)["jobs"][0]["id"]] = file

    def check_outputs(self, host: Server) -> None:
        until(
            "the jobs with files end",
            lambda: all(host.api(f"GET /v1/jobs/{it}")["state"] == "completed" for it in self.jobs),
        )
        for job, file in self.jobs.items():
            to = self.sites.folder / uuid.uuid4().hex
            run(self.sites.quorate, "jobs", "outputs", job, "--to", to, "--servers", host.url)
            assert (to / file.name).read_text() == file.name

    def check_after_cleanup(self, host: Server) -> None:
        """The files of both jobs survive a cleanup that deletes an unused file."""
        digest = hashlib.sha256(b"x").hexdigest()
        unused = host.api("POST /v1/blob-store/uploads", {"name": "x", "sha256": digest, "size": 1})["uri"]
        host.api(f"PUT /v1/blobs/{unused}?sha256={digest}", b"x")
        assert (self.sites.blobs / unused).exists()
        host.api("PUT /v1/blob-store", {"keep_ms": 0})
        until("a cleanup", lambda: host.api("POST /v1/blob-store/gc", {}) and not (self.sites.blobs / unused).exists())
        host.api("PUT /v1/blob-store", {"keep_ms": 3_600_000})
        run(self.sites.quorate, "queue", "resume", self.queue, "--servers", host.url)
        self.check_outputs(host)
        self.worker.kill()

    def check_worker_reports_two_clusters(self) -> None:
        self.start_worker()
        until("the worker reports two clusters", lambda: "different clusters" in self.log.read_text())
        self.worker.kill()

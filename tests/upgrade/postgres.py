"""Adds jobs with SQL during an upgrade, while both versions take turns in an election in that database."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import Cluster
from stores import Postgres
from support import run, until


class Application:
    """What uses the database without a server: `quorate.enqueue`, and a candidate with each of these programs."""

    def __init__(self, database: Postgres, directory: Path, *programs: Path) -> None:
        self.database = database
        self.programs = programs
        self.file = directory / "leaders"
        self.file.touch()
        self.steps = 0

    def step(self) -> None:
        self.database.sql(f"SELECT quorate.enqueue('sql', '{self.steps}')")
        self.steps += 1
        with ThreadPoolExecutor() as pool:
            list(pool.map(self.lead, self.programs))

    def lead(self, quorate: Path) -> None:
        script = 'echo $ELECTION_FENCING_TOKEN >> "$0"; sleep 0.1; echo $ELECTION_FENCING_TOKEN >> "$0"'
        store = f"QUORATE_STORE={self.database.url}"
        run("env", store, quorate, "election", "exec", "turns", "--", "sh", "-c", script, self.file)

    def check(self, queue: Cluster) -> None:
        until("the inbox is empty", lambda: self.database.sql("SELECT count(*) FROM quorate.inbox") == "0")
        payloads = sorted(job["payload"] for job in queue.running[0].list_all("/v1/queues/sql/jobs"))
        assert payloads == list(range(self.steps)), payloads
        tokens = [int(token) for token in self.file.read_text().split()]
        assert tokens == sorted(tokens), f"leaderships overlap, or their tokens decrease: {tokens}"
        assert len(set(tokens)) >= self.steps * len(self.programs), f"a token was issued twice: {tokens}"
        assert self.database.sql("SELECT count(*) FROM quorate.snapshots") != "0", "no process has read a snapshot"

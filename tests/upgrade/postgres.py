"""Upgrades a work queue on PostgreSQL under load, while both versions take turns in an election in that database."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from releases import Build
from rolling import Cluster, Load, roll
from stores import Postgres
from support import run, until


class Application:
    """What uses the database without a server: `quorate.enqueue`, and candidates."""

    def __init__(self, database: Postgres, directory: Path, *programs: Path) -> None:
        self.database, self.programs, self.file = database, programs, directory / "leaders"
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
        payloads = sorted(job["payload"] for job in queue.nodes[0].list_all("/v1/queues/sql/jobs"))
        assert payloads == list(range(self.steps)), payloads
        tokens = [int(token) for token in self.file.read_text().split()]
        assert tokens == sorted(tokens), f"leaderships overlap, or their tokens decrease: {tokens}"
        assert len(set(tokens)) >= self.steps * len(self.programs), f"a token was issued twice: {tokens}"


def test(stack: ExitStack, directory: Path, old: Build, present: Path) -> None:
    database = Postgres(stack)
    queue = Cluster(stack, "work-queue", directory, old.quorate, store=database.url)
    application = Application(database, directory, old.quorate, present)
    roll([queue], Load(stack, directory, old, queue, None), old, present, application.step)
    application.check(queue)
    assert database.sql("SELECT count(*) FROM quorate.snapshots") != "0", "no process has started from a snapshot"
    print(f"ok: {application.steps} jobs from SQL, and both versions share an election", flush=True)

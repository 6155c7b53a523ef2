"""Servers with a blob store, for the tests of large values."""

import shutil
from pathlib import Path

from support import QUORATE, Test, api, free_addresses, is_ready, until

ROOT = Path(__file__).resolve().parents[3]


class StoreTest(Test):
    def setUp(self) -> None:
        super().setUp()
        self.store = self.dir / "blobs"
        self.store.mkdir()

    def with_store(self) -> str:
        return self.dev("--blobs", self.store.as_uri())[0]

    def at_level_1(self) -> str:
        """Starts a cluster that 0.1.0 has created, in which a value has at most 64 KiB."""
        shutil.copytree(ROOT / "tests/corpus/0.1.0/work-queue/log", self.dir / "data")
        server, ops, peer = free_addresses(3)
        listen = "--listen", server, "--ops-listen", ops, "--peer-listen", peer
        self.start(QUORATE, "serve", "work-queue", "--data-dir", "data", "--blobs", self.store.as_uri(), *listen)
        until(lambda: is_ready(ops))
        self.assertEqual(api(server, "GET", "/v1/cluster")["level"], 1)
        return server

    def files(self) -> list[Path]:
        return [path for path in self.store.glob("quorate/**/*") if path.is_file()]

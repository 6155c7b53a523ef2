"""Servers with a blob store, for the tests of large values."""

from pathlib import Path

from support import Test


class StoreTest(Test):
    def setUp(self) -> None:
        super().setUp()
        self.store = self.dir / "blobs"
        self.store.mkdir()

    def with_store(self) -> str:
        return self.dev("--blobs", self.store.as_uri())[0]

    def files(self) -> list[Path]:
        return [path for path in self.store.glob("quorate/**/*") if path.is_file()]

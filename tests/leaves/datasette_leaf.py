"""Datasette, and requests to its canned queries and its table."""

import shutil
import sqlite3
import sys
from collections.abc import Iterator
from contextlib import closing
from random import Random

from items import COLORS, COUNT, RARE_WORDS, WORDS, Item
from leaf import Leaf, Request, some
from support import ROOT

NEWEST, SUMMARY, TABLE = "/shop/newest.json", "/shop/summary.json", "/shop/items.json"
COLUMNS = ["id", "name", "price", "added", "color", "text"]


def query(sql: str) -> Request:
    """Returns a request whose response is an array with an object for each row."""
    return Request("/shop.json", {"sql": sql, "_shape": "array"})


class Datasette(Leaf):
    example = ROOT / "examples/datasette"
    dropped = ("/next", "/next_url", "/facet_results/color/toggle_url", "/facet_results/color/results/*/toggle_url")
    ignored = ("/query_ms", *dropped)
    unasked = (("offset", "/query/params/offset"),)
    elements = "rows"
    mistakes = (Request(TABLE, {"text__arraycontains": "lamp"}),)
    refused = (
        Request(NEWEST, {}),
        Request(NEWEST, {"limit": -1}),
        Request(NEWEST, {"limit": [1, 2]}),
        Request(NEWEST, {"limit": 11, "offset": 990}),
        Request(NEWEST, {"limit": 5, "_shape": "objects"}),
        Request(TABLE, {"_next": 100}),
        Request(TABLE, {"_size": "max"}),
        Request(TABLE, {"_sort": "color"}),
        Request(TABLE, {"_sort": "name", "_sort_desc": "price"}),
        Request(TABLE, {"_col": "price"}),
        Request(TABLE, {"_facet": "name"}),
        Request(TABLE, {"_where": "price > (select avg(price) from items)"}),
    )
    guesses = (
        ({"sum": {"pointer": "/0/n"}}, query("select sum(id) as n from items where price > 20")),
        # Two shards have no such row, so their sum is null and their array is empty.
        ({"sum": {"pointer": "/0/n"}}, query("select sum(id) as n from items where id = 5")),
        ("concat", query("select id, name from items where id = 5")),
    )

    def start(self, items: list[Item]) -> None:
        with closing(sqlite3.connect(self.directory / "shop.db")) as database, database:
            database.executescript((self.example / "schema.sql").read_text())
            rows = [[item.get(column) for column in COLUMNS] for item in items]
            database.executemany("insert into items values (?, ?, ?, ?, ?, ?)", rows)
        for name in ["metadata.json", "settings.json"]:
            shutil.copy(self.example / name, self.directory)
        host, port = self.address.split(":")
        self.launch([sys.executable, "-m", "datasette", self.directory, "--host", host, "--port", port], "/shop.json")

    @staticmethod
    def generate(random: Random) -> Request:
        words = [*WORDS, *RARE_WORDS, "small lamp", "zzzz"]
        [path] = random.choices([NEWEST, SUMMARY, TABLE], weights=[2, 1, 3])
        if path == SUMMARY:
            return Request(path, some(random, 0.9, word=words))
        if path == NEWEST:
            parameters = some(random, 0.7, word=words, offset=[0, 1, 2, 10, 37, 290, 880, 940])
            return Request(path, {**parameters, "limit": random.choice([0, 1, 3, 25, 60])})
        sort = {random.choice(["_sort", "_sort_desc"]): ["id", "name", "price", "added"]}
        filters = some(random, 0.25, text__contains=words, color=COLORS, price__gt=[0, 28.5, 999], added__lt=["2021"])
        return Request(path, some(random, 0.8, _size=[0, 1, 3, 25, 150, 1000], **sort) | filters)

    @staticmethod
    def walks() -> Iterator[list[Request]]:
        yield [Request(NEWEST, {"limit": 70, "offset": offset}) for offset in range(0, COUNT, 70)]

"""Meilisearch, and requests to it. Those with POST go through its own client, which has no search with GET."""

import json
from collections.abc import Iterator
from random import Random
from typing import Any

# The environment of the linters lacks this package.
import meilisearch  # type: ignore[import-not-found]

from items import COUNT, NAMES, RARE_WORDS, WORDS, Item
from leaf import Leaf, Request, some
from support import ROOT, TIMEOUT

METHODS = ["GET", "POST"]
TERMS = [f"{field}:{order}" for field in ["added", "name", "price"] for order in ["asc", "desc"]]
FILTERS = ["color = grün", "color = mauve", "price 5 TO 10", "price > 999", "price IS NULL", "tags = new OR price < 0"]


def search(method: str, **parameters: object) -> Request:
    return Request("/indexes/items/search", parameters, method)


def with_each_method(*requests: dict[str, object]) -> list[Request]:
    return [search(method, **parameters) for parameters in requests for method in METHODS]


def in_query(value: object) -> str:
    if isinstance(value, list):
        return ",".join(value)
    return value if isinstance(value, str) else json.dumps(value)


class Meilisearch(Leaf):
    example = ROOT / "examples/meilisearch"
    ignored = ("/processingTimeMs",)
    unasked = (("showRankingScore", "/hits/*/_rankingScore"),)
    elements = "hits"
    mistakes = with_each_method(
        {"filter": "price >"},
        {"facets": ["weight"]},
        {"matchingStrategy": "some"},
        {"attributesToSearchOn": ["weight"], "q": "lamp"},
        {"unknown": 1, "offset": 5},
    )
    refused = with_each_method(
        {"offset": 990, "limit": 11},
        {"page": 51},
        {"page": 0},
        {"page": 2, "limit": 5},
        {"limit": -1},
        {"limit": 1.5},
        {"offset": "many"},
        {"sort": ["price:asc", "color:asc"]},
        {"attributesToRetrieve": ["name"]},
        {"vector": ["1"]},
    )

    def start(self, items: list[Item]) -> None:
        options = ["--db-path", self.directory / "data", "--dump-dir", self.directory / "dumps"]
        self.launch(["meilisearch", "--no-analytics", "--http-addr", self.address, *options], "/health")
        index = meilisearch.Client(self.url, timeout=TIMEOUT).index("items")
        settings = json.loads((self.example / "settings.json").read_text())
        for task in [index.update_settings(settings), index.add_documents(items, "id")]:
            done = index.wait_for_task(task.task_uid, TIMEOUT * 1000)
            assert done.status == "succeeded", done

    @staticmethod
    def generate(random: Random) -> Request:
        if random.random() < 0.6:
            page = some(random, 0.7, limit=[0, 1, 3, 10, 25, 60], offset=[0, 1, 2, 5, 10, 20, 37, 120, 880, 940])
        else:
            page = some(random, 0.7, hitsPerPage=[0, 1, 3, 7, 10, 50], page=[1, 2, 3, 4, 18, 20])
        words = [" ".join(random.choices(WORDS + NAMES, k=count)) for count in [1, 1, 2, 2, 3]]
        parameters = some(
            random,
            0.6,
            q=[*words, *random.sample(RARE_WORDS, 2), "gardn", "ki", '"small lamp"', "zzzz"],
            sort=[random.sample(TERMS, random.randint(1, 3))],
            facets=[["color"], ["price"], ["tags", "color"], ["*"]],
        )
        parameters |= some(random, 0.3, filter=FILTERS, showRankingScore=[True])
        parameters |= some(random, 0.1, matchingStrategy=["all", "last"], attributesToSearchOn=[["text"]])
        # With several words, showRankingScore can make Meilisearch mark more matches that have a typo.
        if " " not in parameters.get("q", ""):
            parameters |= some(
                random, 0.2, attributesToHighlight=[["text"]], attributesToCrop=[["text:2"]], showMatchesPosition=[True]
            )
        return search(random.choice(METHODS), **page, **parameters)

    @staticmethod
    def walks() -> Iterator[list[Request]]:
        yield [search("POST", sort=["price:asc"], limit=70, offset=offset) for offset in range(0, COUNT, 70)]
        yield [search("GET", sort=["name:desc"], hitsPerPage=100, page=page + 1) for page in range(COUNT // 100 + 1)]

    @staticmethod
    def call(address: str, request: Request) -> tuple[int, Any]:
        if request.method == "GET":
            parameters = {name: in_query(value) for name, value in request.parameters.items()}
            return Leaf.call(address, Request(request.path, parameters))
        index = meilisearch.Client(f"http://{address}", timeout=TIMEOUT).index("items")
        try:
            return 200, index.search("", request.parameters)
        except meilisearch.errors.MeilisearchApiError as error:
            return error.status_code, {name: getattr(error, name) for name in ["message", "code", "type", "link"]}

"""The data of the servers, with everything that makes an order or a sum hard to merge."""

from random import Random
from typing import Any

Item = dict[str, Any]

COUNT = 900
SHARDS = 3
NAMES = ["apple", "Apple", "Banana", " cherry", "Éclair", "ezra", "Ölfass", "Zebra", "Яблоко", "юла", "日本", "10", "9"]
WORDS = ["lamp", "lamps", "table", "chair", "wooden", "garden", "small", "yellow", "kitchen", "café"]
# Each of these is in one item, so the other shards have no match.
RARE_WORDS = ["xylophone", "quokka", "fjord"]
COLORS = ["red", "Blue", "grün", "black/white"]
TAGS = ["new", "sale", "used"]


def generate(random: Random) -> list[Item]:
    """Returns items in no order. Their IDs have several lengths, and most values occur many times."""
    items = []
    for number in random.sample(range(3 * COUNT), COUNT):
        item: Item = {
            "id": number,
            "name": f"{random.choice(NAMES)} {random.choice(WORDS)}",
            "price": random.randint(-4, 120) / 4,
            "added": f"{random.randint(2019, 2024)}-{random.randint(1, 12):02}-01T{random.choice([9, 18]):02}:30:00Z",
            "color": random.choice(COLORS),
            "text": " ".join(random.choices(WORDS, k=random.randint(1, 6))),
            "tags": random.sample(TAGS, random.randint(0, 2)),
        }
        for field in ["name", "price", "added", "color"]:
            if random.random() < 0.04:
                item[field] = None
            elif random.random() < 0.04:
                del item[field]
        items.append(item)
    for item, word in zip(items, RARE_WORDS):
        item["text"] += f" {word}"
    items[0]["color"] = "mauve"
    items[1]["price"] = None
    items[2]["name"] = ""
    return items


def divide(random: Random, items: list[Item]) -> list[list[Item]]:
    """Returns shards of different sizes, so that they run out of items on different pages."""
    shards: list[list[Item]] = [[] for _ in range(SHARDS)]
    for item in items:
        random.choices(shards, weights=range(SHARDS, 0, -1))[0].append(item)
    return shards

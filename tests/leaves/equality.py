"""Shows that a client cannot tell a root in front of real servers from one server that has all the data."""

import argparse
import difflib
import json
import tempfile
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from random import Random
from typing import Any

import items
from datasette_leaf import Datasette
from leaf import Leaf, Request
from meilisearch_leaf import Meilisearch
from support import Server, run

KINDS: dict[str, type[Leaf]] = {"meilisearch": Meilisearch, "datasette": Datasette}


def without(document: Any, pointers: Sequence[str]) -> Any:
    """Returns a copy that lacks the members at these pointers."""

    def remove(value: Any, token: str, *rest: str) -> Any:
        if isinstance(value, list) and token == "*":
            return [remove(element, *rest) for element in value]
        if not isinstance(value, dict) or token not in value:
            return value
        others = {name: member for name, member in value.items() if name != token}
        return {**others, token: remove(value[token], *rest)} if rest else others

    for pointer in pointers:
        document = remove(document, *pointer.split("/")[1:])
    return document


def difference(expected: object, actual: object) -> str:
    """Compares the texts, because Python's equality does not distinguish 1, 1.0 and true."""
    if json.dumps(expected, sort_keys=True) == json.dumps(actual, sort_keys=True):
        return ""
    whole, root = (json.dumps(value, sort_keys=True, indent=1).splitlines() for value in [expected, actual])
    return "\n".join(list(difflib.unified_diff(whole, root, "whole", "root", lineterm=""))[:40])


class Comparison:
    """One server with all items, and three shards. The first shard has two replicas."""

    def __init__(self, stack: ExitStack, quorate: Path, kind: type[Leaf], random: Random) -> None:
        self.stack, self.quorate, self.kind = stack, quorate, kind
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        everything = items.generate(random)
        self.whole = kind(stack, self.directory / "whole", everything)
        self.shards = [
            [kind(stack, self.directory / f"{shard}{replica}", part) for replica in ("ab" if shard == 0 else "a")]
            for shard, part in enumerate(items.divide(random, everything))
        ]
        self.root = self.serve("root", self.definitions(self.shards))

    def definitions(self, shards: Sequence[Sequence[Leaf | Server]]) -> Any:
        """Returns the definitions of the example with other addresses."""
        listed = [{"id": str(n), "replicas": [replica.url for replica in shard]} for n, shard in enumerate(shards)]
        example = json.loads((self.kind.example / "fanouts.json").read_text())
        return {name: {**definition, "shards": listed} for name, definition in example.items()}

    def serve(self, name: str, definitions: object) -> Server:
        file = self.directory / f"{name}.json"
        file.write_text(json.dumps(definitions))
        server = Server(self.stack, "scatter-gather", self.directory / name)
        return server.start(self.quorate, {"QUORATE_FANOUTS_FILE": str(file)})

    def tree(self) -> Server:
        """Returns a root above two nodes, which have two shards and one."""

        def node(name: str, shards: Sequence[Sequence[Leaf | Server]], **more: str) -> Server:
            definitions = self.definitions(shards)
            for fanout, definition in definitions.items():
                definition.update(more, map=f"{name}-{fanout}")
            return self.serve(name, definitions)

        return node("top", [[node("left", self.shards[:2])], [node("right", self.shards[2:])]], leaves="nodes")

    def compare(self, root: Server, request: Request) -> Any:
        """Returns the document of the root, which must equal that of the whole server."""
        expected_status, expected = self.kind.call(self.whole.address, request)
        assert expected_status // 100 == (4 if request in self.kind.mistakes else 2), f"{request}: {expected}"
        status, actual = self.kind.call(root.address, request)
        assert status == expected_status, f"{request}: {status} instead of {expected_status}: {actual}"
        ignored = self.kind.ignored_with(request.parameters)
        lines = difference(without(expected, ignored), without(actual, ignored))
        assert not lines, f"{request}:\n{lines}"
        assert without(actual, self.kind.dropped) == actual, f"{request}: one of {self.kind.dropped} remains"
        return actual

    def responses_are_equal(self, root: Server, requests: list[Request]) -> None:
        for request in requests:
            self.compare(root, request)

    def pages_have_each_item_once(self, root: Server) -> None:
        for walk in self.kind.walks():
            seen = [json.dumps(item) for page in walk for item in self.compare(root, page)[self.kind.elements]]
            assert len(seen) == len(set(seen)) == items.COUNT, f"{walk[0]}: {len(set(seen))} of {len(seen)} are unique"

    def the_rest_is_refused(self, root: Server) -> None:
        for request in self.kind.refused:
            status, error = self.kind.call(root.address, request)
            assert status == 400 and "invalid_argument" in str(error), f"{request}: {status} {str(error)[:500]}"

    def check(self, root: Server, fanout: str, code: int) -> str:
        """Runs `quorate scatter check` with the requests of the example that have the fan-out in their path."""
        lines = (self.kind.example / "requests.txt").read_text().splitlines(keepends=True)
        file = self.directory / "requests.txt"
        file.write_text("".join(line for line in lines if f"/{fanout}" in line))
        options = ["--servers", root.url, "--against", self.whole.url]
        options += [f"--ignore={pointer}" for pointer in self.kind.ignored_with([])]
        return run(self.quorate, "scatter", "check", fanout, file, *options, code=code)

    def the_command_finds_a_wrong_definition(self) -> None:
        for fanout, definition in self.definitions(self.shards).items():
            self.check(self.root, fanout, 0)
            # Without this part, each leaf applies the caller's offset, which gives wrong pages with the status 200.
            if definition.get("page", {}).pop("offset", None):
                output = self.check(self.serve(f"wrong-{fanout}", {fanout: definition}), fanout, 1)
                assert f"/{self.kind.elements}" in output, output

    def guessed_mergers_are_right(self) -> None:
        [example, *_] = self.definitions(self.shards).values()
        for number, (merge, request) in enumerate(self.kind.guesses):
            definition = {"shards": example["shards"], "timeout_ms": example["timeout_ms"], "merge": merge}
            definition["routes"] = [{"path": request.path, "methods": [request.method]}]
            self.compare(self.serve(f"guess-{number}", {"guess": definition}), request)

    def count(self, counter: str, replica: Leaf) -> int:
        """Returns a counter of the root for a replica of the first shard, over all fan-outs."""
        shards = [self.root.api(f"GET /v1/fanouts/{fanout}/targets")["shards"][0] for fanout in self.definitions([])]
        return sum(target[counter] for shard in shards for target in shard["replicas"] if target["url"] == replica.url)

    def a_killed_replica_changes_nothing(self, requests: list[Request]) -> None:
        # With several callers, calls are under way when the replica dies.
        with ThreadPoolExecutor(4) as callers:
            for done, _ in enumerate(callers.map(lambda request: self.compare(self.root, request), requests)):
                if done == len(requests) // 3:
                    killed = max(self.shards[0], key=lambda replica: self.count("calls", replica))
                    failures = self.count("failures", killed)
                    killed.process.kill()
        assert self.count("failures", killed) > failures, "the root has not called the killed replica"

    def steps(self, requests: list[Request]) -> Iterator[str]:
        """Runs all comparisons, and yields what has passed."""
        for name, root in [("one root", self.root), ("a tree", self.tree())]:
            self.responses_are_equal(root, requests)
            self.pages_have_each_item_once(root)
            self.the_rest_is_refused(root)
            yield f"{len(requests)} requests and all pages are equal through {name}"
        self.the_command_finds_a_wrong_definition()
        yield "quorate scatter check accepts the example, and rejects a wrong definition"
        if self.kind.guesses:
            self.guessed_mergers_are_right()
            yield "mergers with few options are right"
        self.a_killed_replica_changes_nothing(requests)
        self.pages_have_each_item_once(self.root)
        yield "the requests and pages are equal while a replica is killed"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quorate", type=Path)
    parser.add_argument("--only", choices=KINDS)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--requests", type=int, default=200)
    arguments = parser.parse_args()
    for name in [arguments.only] if arguments.only else KINDS:
        kind, random = KINDS[name], Random(arguments.seed)
        with ExitStack() as stack:
            comparison = Comparison(stack, arguments.quorate, kind, random)
            requests = [*(kind.generate(random) for _ in range(arguments.requests)), *kind.mistakes]
            for passed in comparison.steps(requests):
                print(f"{name}: {passed}", flush=True)


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""test_examples.py QUORATE node|go…: runs the producer, the worker, the leader and the leaf of each language."""

import gzip
import http.client
import json
import os
import socket
import sys
import tempfile
from contextlib import ExitStack, closing
from pathlib import Path

from support import ROOT, TIMEOUT, Server, free_address, run, send, spawn, until

FILES = {"Müller 100%.txt": b"some text\n" * 50_000, "empty": b""}


def is_listening(address):
    host, port = address.split(":")
    with socket.socket() as probe:
        return probe.connect_ex((host, int(port))) == 0


class Examples:
    def __init__(self, stack, quorate, language):
        self.stack, self.quorate, self.language = stack, quorate, language
        self.dir = Path(stack.enter_context(tempfile.TemporaryDirectory(suffix=" ü")))
        if language == "go":
            run("go", "-C", ROOT / "examples/go", "build", "-o", f"{self.dir}/", "./...")

    def command(self, name):
        return [self.dir / name] if self.language == "go" else ["node", ROOT / f"examples/node/{name}.mjs"]

    def serve(self, name, *arguments):
        address = free_address(self.stack)
        env = {"HOST": "127.0.0.1", "PORT": address.split(":")[1]}
        spawn(self.stack, [*self.command(name), *arguments], self.dir / f"{name}.log", env)
        until(f"{name} listens", lambda: is_listening(address))
        return address

    def files_become_results(self):
        token, blobs = self.dir / "token", f"file://{self.dir}/blobs"
        token.write_text("a-token-of-the-test-0123456789abcdef\n")
        server = Server(self.stack, "work-queue", self.dir / "queue", "--blobs", blobs, "--token-file", token)
        server.start(self.quorate)
        # The first server is down.
        env = {
            "QUORATE_SERVERS": f"http://{free_address(self.stack)},{server.url}",
            "QUORATE_SERVERS_TOKEN_FILE": str(token),
        }
        work = [
            "work",
            "files",
            "--http",
            f"http://{self.serve('worker')}/",
            "--http-files",
            "--work-dir",
            self.dir / "work",
        ]
        spawn(self.stack, [self.quorate, *work], self.dir / "work.log", {**env, "QUORATE_BLOBS": blobs})
        for name, content in FILES.items():
            (self.dir / name).write_bytes(content)
        settings = [f"{name}={value}" for name, value in env.items()]
        lines = run("env", *settings, *self.command("producer"), *(self.dir / name for name in FILES)).splitlines()
        for line, (name, content) in zip(lines, FILES.items(), strict=True):
            job, state, result = line.split()[-3:]
            assert (state, json.loads(result)) == ("completed", {"files": 1}), line
            run("env", *settings, self.quorate, "jobs", "outputs", job, "--to", self.dir / job)
            assert gzip.decompress((self.dir / job / f"{name}.gz").read_bytes()) == content

    def a_closed_connection_stops_the_work(self):
        """The input is a pipe. Writing to it fails as soon as the worker has stopped reading."""
        inputs = self.dir / "endless"
        inputs.mkdir()
        os.mkfifo(inputs / "pipe")
        path = "".join(f"%{byte:02X}" for byte in bytes(inputs))
        with closing(http.client.HTTPConnection(self.serve("worker"))) as connection:
            connection.request("POST", "/", b"x" * 200_000, {"Work-Input-Dir": path, "Work-Output-Dir": path})
            pipe = self.stack.enter_context((inputs / "pipe").open("wb", buffering=0))

        def has_stopped():
            try:
                pipe.write(b"more")
            except BrokenPipeError:
                return True
            return False

        until("the worker stops", has_stopped)

    def one_of_two_leads(self):
        server = Server(self.stack, "leader-election", self.dir / "election").start(self.quorate)

        def start(name):
            return spawn(self.stack, [*self.command("leader"), name], self.dir / name, {"QUORATE_SERVERS": server.url})

        def tokens(name):
            lines = (self.dir / name).read_text().splitlines()
            return sorted({int(line.split()[-1]) for line in lines if line.startswith("leading")})

        start("a")
        until("a leads", lambda: tokens("a"))
        second = start("b")
        until("b is a candidate", lambda: len(server.api("GET /v1/elections/planner")["candidates"]) == 2)
        assert not tokens("b")
        # Without a confirmation, the transfer would outlast the timeout.
        server.api("POST /v1/elections/planner/transfer", {"to": "b", "drain_ms": 2 * TIMEOUT * 1000})
        until("b leads", lambda: tokens("b"))
        second.terminate()
        assert second.wait(TIMEOUT) == 0
        until("a leads again", lambda: len(tokens("a")) == 2)
        assert tokens("a")[0] < tokens("b")[0] < tokens("a")[1]

    def leaves_are_merged(self):
        shards = []
        for name, text in {"east": "the end", "west": "the cat and the hat"}.items():
            (self.dir / name).write_text(text)
            shards.append({"id": name, "replicas": [f"http://{self.serve('leaf', self.dir / name)}"]})
        root = free_address(self.stack)
        command = [self.quorate, "serve", "scatter-gather", "--listen", root, "--ops-listen", free_address(self.stack)]
        spawn(self.stack, command, self.dir / "root.log")
        definition = {"shards": shards, "timeout_ms": 30_000, "merge": {"sum": {"pointer": "/count"}}}
        until(
            "the root is ready", lambda: is_listening(root) and send(root, "PUT /v1/fanouts/count", definition)[0] < 300
        )
        status, body = send(root, "POST /v1/fanouts/count/query", {"word": "the"})
        assert (status, json.loads(body)) == (200, {"count": 3}), body


def main():
    for language in sys.argv[2:]:
        with ExitStack() as stack:
            examples = Examples(stack, Path(sys.argv[1]).resolve(), language)
            for test in (
                examples.files_become_results,
                examples.a_closed_connection_stops_the_work,
                examples.one_of_two_leads,
                examples.leaves_are_merged,
            ):
                test()
                print(f"ok: {language}: {test.__name__}")


if __name__ == "__main__":
    main()

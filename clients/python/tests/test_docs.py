"""Runs the Python examples of the documentation, each of which begins with a comment that names its file."""

import asyncio
import os
import re
import signal
import ssl
import sys
from pathlib import Path

from support import QUORATE, Test, api, free_addresses, until

import quorate

ROOT = Path(__file__).resolve().parents[3]
PACKAGE = "clients/python/README.md", "docs/python.md", "docs/python-workers.md"


def blocks(page: str, language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", (ROOT / page).read_text(), re.MULTILINE | re.DOTALL)


class DocsTest(Test):
    def write_examples(self, *pages: str) -> list[str]:
        names = []
        for code in (code for page in pages for code in blocks(page, "python")):
            names.append(code.splitlines()[0].removeprefix("# "))
            (self.dir / names[-1]).write_text(code)
        return names

    def test_each_example_is_run_here_and_has_correct_types(self) -> None:
        names = self.write_examples(*PACKAGE, "docs/getting-started.md", "docs/source.md")
        for name in names:
            self.assertIn(name, Path(__file__).read_text())
        self.python("-m", "mypy", "--strict", *names).finish()

    def test_the_quickstart(self) -> None:
        self.write_examples("docs/getting-started.md")
        self.assertEqual(self.python("hello.py", QUORATE_SERVERS=self.dev()[0]).finish(), "hello world\n")

    def test_the_workers_and_producers(self) -> None:
        self.write_examples(*PACKAGE)
        env = {"QUORATE_SERVERS": self.dev()[0]}
        worker, producer, long_job, *reliable = (
            self.python(name, **env) for name in ["worker.py", "producer.py", "long_job.py"] + ["reliable.py"] * 2
        )
        self.assertRegex(producer.finish(), r"^hello ada\njob j1\w+ is dead: the payload has no name\n$")
        worker.signal(signal.SIGINT)
        self.assertEqual(long_job.finish(), "page 1\npage 2\npage 3\n3 pages\n")
        self.assertEqual(reliable[0].finish(), reliable[1].finish())
        worker.finish()
        self.assertEqual(
            self.python("operate.py", **env).finish(), "1 failed: the payload has no name\n{}\n1 retried\n"
        )

    def test_asyncio_batches_files_hooks_and_schedules(self) -> None:
        self.write_examples(*PACKAGE)
        server, _ = self.dev("--blobs", (self.dir / "blobs").as_uri())
        outputs = {"shop.py": "shipped 2 lamps", "squares.py": "332833500", "shout.py": "loud.txt", "hooks.py": "r-17"}
        for name, process in [(name, self.python(name, QUORATE_SERVERS=server)) for name in outputs]:
            self.assertEqual(process.finish(), f"{outputs[name]}\n")
        self.assertIn("IMPORT QUORATE", (self.dir / "loud.txt").read_text())
        report = self.dir / "report.py"
        report.write_text(report.read_text().replace("30 6 * * MON-FRI", "* * * * * *"))
        self.python("-m", "quorate", "worker", "report", QUORATE_SERVERS=server).expect("Z for ada")

    def test_the_leader(self) -> None:
        self.write_examples(*PACKAGE)
        _, server = self.dev()
        first = self.python("leader.py", QUORATE_SERVERS=server)
        first.expect("leading with token")
        second = self.python("leader.py", QUORATE_SERVERS=server)
        until(lambda: len(api(server, "GET", "/v1/elections/planner")["candidates"]) == 2)
        self.assertEqual(second.output, "")
        first.signal(signal.SIGTERM)
        first.finish()
        self.assertEqual(len(api(server, "GET", "/v1/elections/planner")["candidates"]), 1)
        second.expect("leading with token")

    def test_tokens_and_tls(self) -> None:
        self.write_examples(*PACKAGE)
        certs = "cluster certs --dir certs --cluster test --nodes 1 --host 127.0.0.1 --client app"
        self.start(QUORATE, *certs.split()).finish()
        secure = ["--token-file", "certs/token", "--tls-cert", "certs/api.crt", "--tls-key", "certs/api.key"]
        server = f"https://{self.dev(*secure)[0]}"
        self.assertRegex(self.python("secure.py", server).finish(), "^j1")
        context, large = ssl.create_default_context(cafile=self.dir / "certs/ca.crt"), "x" * 500_000
        queue = quorate.AsyncQueue("q", server, token=(self.dir / "certs/token").read_text(), ssl_context=context)
        self.assertEqual(asyncio.run(queue.status(asyncio.run(queue.enqueue(large)))).payload, large)
        with self.assertRaisesRegex(quorate.Unavailable, "CERTIFICATE_VERIFY_FAILED"):
            quorate.Queue("q", server, timeout=0.5).enqueue(1)

        files = {"TOKEN_FILE": "token", "CA": "ca.crt", "CERT": "client-app.crt", "KEY": "client-app.key"}
        env = {f"QUORATE_SERVERS_{name}": f"certs/{file}" for name, file in files.items()}
        env["QUORATE_SERVERS"] = f"https://{self.dev(*secure, '--tls-ca', 'certs/ca.crt')[0]}"
        self.assertRegex(self.python("reliable.py", **env).finish(), "^j1")
        (self.dir / "wrong").write_text("a" * 40)
        self.python("worker.py", **env | {"QUORATE_SERVERS_TOKEN_FILE": "wrong"}).expect("Rejected: ")

    def test_the_source_and_its_worker(self) -> None:
        self.write_examples("docs/source.md")
        server, _ = self.dev()
        port = free_addresses(1)[0].partition(":")[2]
        source = self.dir / "items.py"
        source.write_text(source.read_text().replace("8080", port))
        commands = [line[2:] for line in blocks("docs/source.md", "console")[0].splitlines() if line.startswith("$ ")]
        self.assertIn("count.py", commands[-1])
        script = "\n".join(commands).replace("8080", port).replace("quorate source", "quorate source --interval 50ms")
        path = os.pathsep.join([os.path.dirname(QUORATE), os.path.dirname(sys.executable), os.environ["PATH"]])
        self.start("bash", "-ec", f"{script}\nwait", QUORATE_SERVERS=server, PATH=path, TMPDIR=str(self.dir))
        jobs = until(
            lambda: api(server, "GET", "/v1/queues")["items"] and api(server, "GET", "/v1/queues/texts/jobs")["items"]
        )
        self.assertEqual(jobs[0]["labels"], {"item": "to be.txt"})
        self.assertEqual(quorate.Queue("texts", server).wait(jobs[0]["id"], 30), {"words": 6})

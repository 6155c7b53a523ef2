"""An example that is wrong must fail, or the checks would prove nothing. `make test-examples` sets the two variables."""

import os
import unittest
from pathlib import Path

import chart_values
import command_lines
import definitions
import python_names
import rust_code
from manual import ROOT, Manual, examples_of

PROGRAMS = Path(os.environ["PROGRAMS"])
ARTIFACTS = Path(os.environ["ARTIFACTS"])
SHARDS = '"shards": [{"id": "a", "replicas": ["http://127.0.0.1:1"]}]'


def block(language, text):
    return f"```{language}\n{text}\n```\n"


class ExamplesTest(unittest.TestCase):
    def assert_finds(self, check, markdown, right, wrong, page="docs/page.md"):
        """The page must pass with `right` in the place of `@`, and fail with `wrong`."""
        for word in right, wrong:
            verdicts = check(Manual(ROOT, list(examples_of(page, markdown.replace("@", word)))))
            self.assertTrue(verdicts, markdown)
            self.assertEqual(any(verdict.problem for verdict in verdicts), word == wrong, verdicts)

    def test_commands(self):
        for markdown, right, wrong in [
            (
                block("console", "$ seq 3 | A=1 quorate submit q \\\n  @ > log 2>&1 # --note\noutput"),
                "--lines",
                "--rows",
            ),
            (block("console", "host-1$ quorate queue set q --lease @"), "1m", "long"),
            (block("sh", "true\nquorate work q -- transcode @"), "item", "piece"),
            (block("crontab", "0 3 * * * quorate election @ e -- true"), "exec", "start"),
            ("Run `quorate queue @ NAME --lease`.", "set", "change"),
        ]:
            self.assert_finds(lambda manual: command_lines.check_commands(manual, PROGRAMS), markdown, right, wrong)

    def test_variables(self):
        markdown = "Set `QUORATE_@`."
        self.assert_finds(lambda manual: command_lines.check_variables(manual, PROGRAMS), markdown, "BLOBS", "BLOB")

    def test_pipelines(self):
        for markdown in block("toml", "[[stages]]\nname = 'a'\n@ = 'x'"), block("yaml", "stages: [{name: a, @: x}]"):
            self.assert_finds(lambda manual: definitions.check_pipelines(manual, PROGRAMS), markdown, "shell", "zsh")

    def test_fanouts(self):
        fanout = f'{{{SHARDS}, "merge": "@"}}'
        for markdown in block("json", fanout), block("sh", f"curl -X PUT $S/fanouts/a --json '{fanout}'"):
            self.assert_finds(lambda manual: definitions.check_fanouts(manual, PROGRAMS), markdown, "concat", "append")

    def test_values_of_the_chart(self):
        for markdown, right, wrong in [
            (block("yaml", "workQueue: {@: 5}"), "replicas", "nodes"),
            (block("yaml", "@: 2"), "slots", "threads"),
            (block("sh", "helm install q chart --set workQueue.@=5"), "replicas", "nodes"),
        ]:
            self.assert_finds(chart_values.check, markdown, right, wrong, "docs/kubernetes.md")

    def test_names_of_python(self):
        for markdown, right, wrong in [
            ("`quorate.celery.@`", "queue_name", "name"),
            ("`queue.@(job_id)`", "cancel", "abort"),
            ("`wait(job_id, @=None)`", "timeout", "limit"),
            ("`enqueue(payload, @=1)`", "priority", "rank"),
        ]:
            self.assert_finds(python_names.check, markdown, right, wrong, "docs/python.md")

    def test_rust(self):
        for markdown, right, wrong in [
            (block("rust,ignore", 'queue.@("127.0.0.1:7072").await?;'), "serve_api", "listen"),
            (block("rust", "fn main() { quorate_work_queue::@(); }"), "enable_spans", "spans"),
        ]:
            self.assert_finds(lambda manual: rust_code.check(manual, ARTIFACTS), markdown, right, wrong)


if __name__ == "__main__":
    unittest.main()

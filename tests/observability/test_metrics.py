"""The metrics of real processes, as promtool and Prometheus see them."""

import contextlib
import functools
import re
import subprocess
import unittest

from prometheus_client.openmetrics.parser import text_string_to_metric_families
from support import FILES, QUORATE, ROOT, Container, Processes, call, replicas, send, wait_for
from world import JOBS, World, expand, panels

LEADS = 'quorate_raft_role{role="leader"}'


def promtool(*arguments, text=None):
    result = subprocess.run(["promtool", *arguments], input=text, text=True, capture_output=True)
    assert result.returncode == 0, result.stdout + result.stderr


class Metrics(unittest.TestCase):
    def check_formats(self, ops):
        """Both formats are valid, have only documented metrics, and show no payload."""
        headers, text = send(ops, "GET", "/metrics")
        self.assertIn("text/plain", headers["content-type"])
        promtool("check", "metrics", text=text)
        reference = (ROOT / "docs/metrics.md").read_text()
        names = re.findall(r"^# TYPE (\w+)", text, re.MULTILINE)
        self.assertEqual([name for name in names if f"| `{name}` |" not in reference], [])
        self.assertNotIn("private", text)
        headers, text = send(ops, "GET", "/metrics", headers={"accept": "application/openmetrics-text"})
        self.assertIn("application/openmetrics-text", headers["content-type"])
        self.assertEqual(len(list(text_string_to_metric_families(text))), len(names))

    def test_each_alert_has_a_test_that_passes(self):
        promtool("check", "config", FILES / "prometheus.yml")
        promtool("test", "rules", FILES / "alerts.test.yml")
        self.assertEqual(
            set(re.findall(r"alert: (\w+)", (FILES / "alerts.yml").read_text())),
            set(re.findall(r"alertname: (\w+)", (FILES / "alerts.test.yml").read_text())),
        )

    def test_the_compose_overlay_is_valid_and_prometheus_names_its_services(self):
        command = ["docker-compose", "-f", "docker-compose.yml", "-f", "observability.yml", "config", "--services"]
        services = subprocess.check_output(command, cwd=ROOT / "deploy/compose/work-queue", text=True).split()
        hosts = re.findall(r'(?:"|names: \[)([\w-]+)(?::7172|\])', (FILES / "prometheus.yml").read_text())
        self.assertEqual(sorted({*services} - {"certs", "producer", "prometheus", "grafana"}), hosts)

    def test_alerts_and_dashboards_show_the_planted_problems(self):
        world = self.enterContext(World())
        world.begin()
        for ops in sum(world.targets().values(), []):
            self.check_formats(ops)
        world.plant_problems()
        for alert in ['QueueStuck",queue="thumbnails', 'ShardSlow",shard="south', 'ElectionFlaps",election="scheduler']:
            wait_for(alert, lambda: world.query(f'ALERTS{{alertstate="firing",alertname="Quorate{alert}"}}'))
        for cause in [
            'quorate_queue_waiting{queue="thumbnails",reason="no_worker"} == 1'
            ' and on (queue) quorate_queue_jobs{state="leased"} == 0',
            'quorate_election_losses_total{election="scheduler",cause="expired"} > 0',
            'quorate_election_renewal_margin_min_seconds{election="scheduler"} < 0.4',
            'quorate_election_renewal_margin_min_seconds{election="planner"} > 1',
        ]:
            wait_for(cause, lambda: world.history(cause))
        for dashboard in JOBS:
            for target in (target for panel in panels(dashboard) for target in panel["targets"]):
                expression = expand(dashboard, target["expr"])
                labels = wait_for(expression, lambda: world.history(expression))[0]["metric"]
                self.assertLessEqual(set(re.findall(r"{{(\w+)}}", target["legendFormat"])), set(labels), expression)
        groups = call(world.prometheus, "GET", "/api/v1/rules")["data"]["groups"]
        self.assertEqual([rule for group in groups for rule in group["rules"] if rule["health"] == "err"], [])

    def test_sums_over_replicas_count_each_job_once_and_a_scrape_needs_no_quorum(self):
        nodes = replicas(self.enterContext(Processes()), "work-queue")
        total = lambda series: sum(node.metrics().get(series, 0) for node in nodes)
        leader = lambda: wait_for("a leader", lambda: next((it for it in nodes if it.ready().metrics()[LEADS]), None))
        ready, enqueued = 'quorate_queue_jobs{queue="q",state="ready"}', 'quorate_queue_enqueued_total{queue="q"}'
        first = leader()
        term = first.metrics()["quorate_raft_term"]
        for node in nodes:
            # A change of the leader fails a request with 503.
            request = (node.api, "POST", "/v1/queues/q/jobs", {"payload": 1}, {"idempotency-key": node.api})
            wait_for("a job", functools.partial(call, *request))
        # A leader that loses its term before it has applied an entry does not count it.
        if leader().metrics()["quorate_raft_term"] == term:
            self.assertEqual(total(enqueued), 3)
            self.assertGreaterEqual(total('quorate_raft_requests_total{path="forwarded"}'), 2)
        wait_for("only the leader reports jobs", lambda: total(ready) == 3)
        first.kill()
        first.start()
        wait_for("the log is replayed", lambda: enqueued in first.metrics())
        self.assertEqual(first.metrics()[enqueued], 0)
        wait_for("the next leader reports jobs", lambda: total(ready) == 3)
        last = leader()
        subprocess.run([QUORATE, "cluster", "snapshot", "--to", last.processes.dir / "backup", "--servers", f"http://{last.api}"], check=True, stdout=subprocess.DEVNULL)
        wait_for("a snapshot", lambda: total("quorate_snapshot_size_bytes") and total("quorate_snapshot_seconds_count"))
        for node in nodes:
            if node is not last:
                node.kill()
        metrics = wait_for("it steps down", lambda: (it := last.metrics()).get(LEADS) == 0 and it)
        self.assertTrue(ready not in metrics and enqueued in metrics and metrics["quorate_log_size_bytes"])

    def test_a_queue_reports_its_jobs_and_further_queues_only_their_sum(self):
        server = Container(self.enterContext(Processes()), "serve", "work-queue", "--data-dir", "d", "--metrics-objects-max", 2)
        post = lambda path, body: call(server.api, "POST", f"/v1/{path}", body)
        call(server.ready().api, "PUT", "/v1/queues/a", {"max_jobs": 10, "concurrency": {"max": 3}})
        self.assertEqual(server.metrics()['quorate_queue_attempts_total{queue="a",outcome="lost"}'], 0)
        for _ in range(7):
            post("queues/a/jobs", {"payload": 1})
        lease = lambda **more: post("queues/a/leases", {"worker": "w", **more})["leases"][0]["lease_id"]
        post(f"leases/{lease()}/complete", {})
        post(f"leases/{lease()}/fail", {"error": "e", "retry": False})
        lease(lease_ms=500)
        wait_for("an expiry", lambda: server.metrics()['quorate_queue_attempts_total{queue="a",outcome="lost"}'])
        expected = {
            'jobs{queue="a",state="ready"}': 5,
            'depth{queue="a"}': 3,
            'limit_used_ratio{queue="a",limit="max_jobs"}': 0.6,
            'workers{queue="a",state="active"}': 1,
            'enqueued_total{queue="a"}': 7,
            'leases_total{queue="a"}': 3,
            'attempts_total{queue="a",outcome="failed"}': 1,
            'finished_total{queue="a",state="completed"}': 1,
            'finished_total{queue="a",state="dead"}': 1,
            'wait_seconds_count{queue="a"}': 3,
            'lease_seconds_count{queue="a"}': 3,
            'run_seconds_count{queue="a"}': 1,
        }
        metrics = server.metrics()
        self.assertEqual({series: metrics[f"quorate_queue_{series}"] for series in expected}, expected)
        self.assertGreaterEqual(metrics['quorate_queue_oldest_job_age_seconds{queue="a",state="ready"}'], 0.4)
        # Busy workers have the same reason as missing ones.
        lease()
        self.assertEqual(server.metrics()['quorate_queue_waiting{queue="a",reason="no_worker"}'], 1)
        for queue in "bcd":
            call(server.api, "PUT", f"/v1/queues/{queue}", {})
        queues = lambda: {queue for series in server.metrics() for queue in re.findall(r'queue="(.+?)"', series)}
        self.assertEqual(queues(), {"a", "b", "*"})
        post("queues/d/jobs", {"payload": 1})
        self.assertEqual(queues(), {"a", "d", "*"})
        for queue in "cd":
            post(f"queues/{queue}/jobs", {"payload": 1})
        expected = {
            'queue_enqueued_total{queue="a"}': 7,
            'queue_enqueued_total{queue="d"}': 1,
            'queue_enqueued_total{queue="*"}': 2,
            'queue_depth{queue="*"}': 1,
            'queue_aggregated_queues{state="active"}': 1,
            'queue_aggregated_queues{state="idle"}': 1,
            "metrics_aggregated": 1,
        }
        metrics = server.metrics()
        self.assertEqual({series: metrics[f"quorate_{series}"] for series in expected}, expected)
        call(server.api, "PUT", "/v1/pipelines/p", {"stages": [{"name": "s"}]})
        post("pipelines/p/runs", {"items": [{"payload": 1}]})
        for limit in ["pipelines", "runs"]:
            self.assertGreater(server.metrics()[f'quorate_queue_capacity_used_ratio{{limit="{limit}"}}'], 0)

    def test_an_election_reports_its_terms_and_further_elections_only_their_sum(self):
        server = Container(self.enterContext(Processes()), "serve", "leader-election", "--data-dir", "d", "--metrics-objects-max", 2)
        request = lambda method, path, body=None: call(server.ready().api, method, f"/v1/elections/{path}", body)
        sessions = [request("PUT", f"e/candidates/{name}", {"ttl_ms": 600_000})["session"] for name in "ab"]
        request("POST", "e/transfer", {"to": "b"})
        for name, session in zip("ab", sessions):
            request("DELETE", f"e/candidates/{name}?session={session}")
        # The election was removed with its last candidate, but its counters stay.
        expected = {'terms_total{election="e"}': 2, 'handovers_total{election="e"}': 1, 'losses_total{election="e",cause="left"}': 2}
        metrics = server.metrics()
        self.assertEqual({series: metrics[f"quorate_election_{series}"] for series in expected}, expected)
        for election in "xyz":
            request("PUT", f"{election}/candidates/a", {"ttl_ms": 600_000})
        metrics = server.metrics()
        self.assertEqual(len({name for series in metrics for name in re.findall(r'election="(.+?)"', series)} - {"*"}), 2)
        for name, total in [("terms_total", 5), ("holders", 3)]:
            values = [value for series, value in metrics.items() if series.startswith(f"quorate_election_{name}{{")]
            self.assertEqual(sum(values), total)

    def test_further_leaves_share_the_series_of_their_fan_out_unless_they_fail(self):
        processes = self.enterContext(Processes())
        root = Container(processes, "serve", "scatter-gather", "--metrics-objects-max", 2).ready()
        leaves = processes.start_leaves(lambda _: 0, b'{"n":1}')
        urls = [f"{leaves}/{shard}" for shard in range(3)] + [f"http://{processes.address()}/down"]
        shards = [{"id": str(shard), "replicas": [url]} for shard, url in enumerate(urls)]
        call(root.api, "PUT", "/v1/fanouts/f", {"shards": shards, "timeout_ms": 1000, "merge": {"sum": {"pointer": "/n"}}})
        named = lambda: {shard for series in root.metrics() for shard in re.findall(r'shard="(.+?)"', series)}
        self.assertEqual(named(), {"0", "1", "*"})
        self.assertEqual(root.metrics()['quorate_scatter_replica_health{fanout="f",shard="*",replica="*",health="healthy"}'], 2)

        def has_failing_shard():
            with contextlib.suppress(OSError):
                send(root.api, "POST", "/v1/fanouts/f/query", {})
            return root.metrics().get(f'quorate_scatter_replica_health{{fanout="f",shard="3",replica="{urls[3]}",health="healthy"}}') == 0

        wait_for("the failing shard has its series", has_failing_shard)
        self.assertEqual(len(named()), 3)

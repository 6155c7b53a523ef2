"""All three patterns under a light load, a Prometheus that scrapes them, and the problems of docs/observability.md."""

import contextlib
import itertools
import json
import os
import random
import re
import threading
import time
import urllib.parse

from support import FILES, QUORATE, Container, Processes, call, replicas, send, wait_for

QUEUES, SHARDS = ("emails", "thumbnails"), ("east", "north", "south", "west")
JOBS = {"work-queue": "work-queue", "cluster": "work-queue", "leader-election": "leader-election", "scatter-gather": "root"}


def panels(dashboard):
    return json.loads((FILES / f"dashboards/{dashboard}.json").read_text())["panels"]


def expand(dashboard, expression):
    """Replaces the variables of Grafana."""
    expression = expression.replace("$job", JOBS[dashboard]).replace("$__rate_interval", "10s")
    return re.sub(r"\$(queue|election|fanout)\b", ".+", expression)


class World(Processes):
    def begin(self):
        self.began, self.has_problems, self.stopped = time.time(), False, threading.Event()
        self.queue, self.election = replicas(self, "work-queue"), replicas(self, "leader-election")
        leaves = self.start_leaves(self.leaf_delay, b'{"n":1}')
        self.root = Container(self, "serve", "scatter-gather")
        self.gate = Container(self, "sidecar", "scatter-gather", "--upstream", leaves)
        for container in [*self.queue, *self.election, self.root, self.gate]:
            container.ready()
        servers = lambda cluster: ["--servers", ",".join(f"http://{node.api}" for node in cluster)]
        planner = ["--election", "planner", "--candidate-id", "app", "--app-pid", os.getpid(), "--session-ttl-ms", 4000]
        self.sidecar = Container(self, "sidecar", "leader-election", *servers(self.election), *planner)
        self.workers, self.worker_ops = {}, [self.address() for _ in QUEUES]
        for queue, ops in zip(QUEUES, self.worker_ops):
            options = ["--ops-listen", ops, "--work-dir", self.dir / queue, "--slots", 4, *servers(self.queue)]
            self.workers[queue] = self.start(QUORATE, "work", queue, *options, "--", "sleep", "0.05")
        urls = {shard: f"http://{self.gate.api}/{shard}" if shard == "west" else f"{leaves}/{shard}" for shard in SHARDS}
        shards = [{"id": shard, "replicas": [url]} for shard, url in urls.items()]
        call(self.root.api, "PUT", "/v1/fanouts/search", {"shards": shards, "timeout_ms": 30_000, "merge": {"sum": {"pointer": "/n"}}})
        self.start_prometheus()
        self.repeat(0.25, self.enqueue)
        for _ in range(8):
            self.repeat(0.4, lambda: send(self.root.api, "POST", "/v1/fanouts/search/query", {}))
        for candidate in "ab":
            self.repeat(0, lambda candidate=candidate: self.campaign(candidate))

    def plant_problems(self):
        """Stops the only worker of a queue, slows a shard down, and lets the candidates of an election renew too late."""
        self.workers["thumbnails"].terminate()
        self.has_problems = True

    def repeat(self, pause, work):
        def loop():
            while not self.stopped.wait(pause):
                with contextlib.suppress(OSError):
                    work()

        thread = threading.Thread(target=loop)
        thread.start()
        self.callback(thread.join)
        self.callback(self.stopped.set)

    def enqueue(self):
        for queue in QUEUES:
            if queue == "emails" or random.random() < 0.6:
                call(random.choice(self.queue).api, "POST", f"/v1/queues/{queue}/jobs", {"payload": "private"})

    def campaign(self, candidate):
        api, path = self.election[0].api, f"/v1/elections/scheduler/candidates/{candidate}"
        time.sleep(0.1)
        session = call(api, "PUT", path, {"ttl_ms": 1000})["session"]
        for pause in itertools.cycle([0.7, 1.2]):
            if self.stopped.wait(pause if self.has_problems else 0.2):
                return
            call(api, "POST", f"{path}/renew", {"session": session})

    def leaf_delay(self, path):
        return random.uniform(0.5, 0.7) if self.has_problems and "south" in path else random.uniform(0.01, 0.03)

    def targets(self):
        """Returns the ops listeners of each job."""
        jobs = {"work-queue": self.queue, "leader-election": self.election, "root": [self.root], "sidecars": [self.gate, self.sidecar]}
        return {"workers": self.worker_ops, **{job: [it.ops for it in containers] for job, containers in jobs.items()}}

    def start_prometheus(self):
        # The minutes of the alerts become seconds.
        rules = re.sub(r"(\d)m\b", r"\1s", (FILES / "alerts.yml").read_text()).replace(" * 60", "")
        (self.dir / "alerts.yml").write_text(rules)
        config = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": ["alerts.yml"],
            "scrape_configs": [{"job_name": job, "static_configs": [{"targets": ops}]} for job, ops in self.targets().items()],
        }
        (self.dir / "prometheus.yml").write_text(json.dumps(config))
        self.prometheus = self.address()
        options = ["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", "--log.level=error"]
        self.start("prometheus", *options, f"--web.listen-address={self.prometheus}")
        targets = sum(map(len, self.targets().values()))
        wait_for("Prometheus scrapes all processes", lambda: len(self.query("up == 1")) == targets)

    def history(self, expression):
        """Returns the series of an expression that have had a number since the start."""
        found = self.query(expression, start=self.began, end=time.time(), step=1)
        return [series for series in found if any(value != "NaN" for _, value in series["values"])]

    def query(self, expression, **span):
        """Returns the series of an expression now, or between `start` and `end`."""
        path = "/api/v1/query_range?" if span else "/api/v1/query?"
        return call(self.prometheus, "GET", path + urllib.parse.urlencode({"query": expression, **span}))["data"]["result"]

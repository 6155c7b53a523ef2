"""Checks the Helm chart without a cluster. As a program, it also runs the other files test_chart_*.py."""

import re
import sys
import unittest

from leases import MANIFEST
from rendering import WORKER, render
from support import CHART, HERE, ROOT, VERSION, run

URL = "postgres://app@db/app"


def on_postgres(postgres=None, **queue):
    return {"workQueue": {"postgres": postgres or {"url": URL}, **queue}}


def kinds(text, name):
    """Returns the kinds of the objects whose names begin with this one."""
    return sorted(re.findall(rf"^kind: (\w+)\nmetadata:\n  name: {name}", text, re.MULTILINE))


class ChartTest(unittest.TestCase):
    def rendered(self, values):
        done = render(values)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout

    def test_it_has_the_version_of_the_crates(self):
        self.assertIn(f'\nversion = "{VERSION}"\n', (ROOT / "Cargo.toml").read_text())
        run("helm", "lint", "--strict", CHART)

    def test_two_renderings_are_equal_and_own_no_data(self):
        text = self.rendered({"leaderElection": {"enabled": True}})
        self.assertEqual(text, self.rendered({"leaderElection": {"enabled": True}}))
        self.assertIsNone(re.search("^kind: (Namespace|Secret|PersistentVolumeClaim)$", text, re.MULTILINE))

    def test_the_number_of_replicas_changes_nothing_else(self):
        five = self.rendered({"workQueue": {"replicas": 5}})
        self.assertEqual(five.replace("replicas: 5", "replicas: 3"), self.rendered({}))

    def test_a_worker_gets_its_command_its_placement_and_its_autoscaler(self):
        placement = {
            "priorityClassName": "batch",
            "affinity": {"nodeAffinity": {"x": "gpu-node"}},
            "resources": {"limits": {"nvidia.com/gpu": 1}},
            "autoscaling": {"by": "keda", "min": 0},
        }
        text = self.rendered({"workers": [WORKER | placement], "tls": {"source": "existing"}})
        for expected in '"--","/w","a b: {c}"]', "priorityClassName: batch", "gpu-node", "minReplicaCount: 0":
            self.assertIn(expected, text)
        self.assertIn("/v1/queues/w/scaling?slots=1", text)
        self.assertNotIn("kubernetes\n          - secrets", text)

    def test_the_values_of_the_transcoder_work_with_a_volume_and_with_a_bucket(self):
        volume = (ROOT / "examples/transcode/kubernetes/values.yaml").read_text()
        bucket = re.sub(r"  existingClaim: .*\n#(.*\n)#", r"\1", volume)
        for values, store in (volume, 'claimName: "films"'), (bucket, '(?s)"s3://my-bucket/blobs".*name: "my-bucket"'):
            text = run("helm", "template", CHART, "--kube-version=1.34.0", "--values", "-", stdin=values)
            self.assertRegex(text, store)
            self.assertRegex(text, r'"work","transcode",.*"--","/transcode","item"')
            self.assertIn(f"image: example/transcode:{VERSION}", text)

    def test_the_command_receives_the_variables_of_its_entry_but_no_settings(self):
        env = [{"name": "MODEL", "value": "big"}, {"name": "QUORATE_LOG", "value": "debug"}]
        self.assertIn('"/work/jobs","--env=MODEL","--","/w"', self.rendered({"workers": [WORKER | {"env": env}]}))

    def test_an_optional_variable_of_a_command_is_empty_if_its_key_is_missing(self):
        key = {"name": "tuning", "key": "value"}
        env = [
            {"name": "REGION", "valueFrom": {"configMapKeyRef": key | {"optional": True}}},
            {"name": "MODEL", "valueFrom": {"configMapKeyRef": key}},
        ]
        text = self.rendered({"workers": [WORKER | {"env": env}]})
        self.assertIn('"REGION": ""', text)
        self.assertNotIn('"MODEL": ""', text)

    def test_cert_manager_issues_each_certificate_that_a_pod_mounts(self):
        text = self.rendered({"tls": {"source": "cert-manager", "issuerRef": {"name": "a"}}, "workers": [WORKER]})
        mounted, issued = (set(re.findall(rf"{key}: ([\w-]+-tls)", text)) for key in (" name", "secretName"))
        self.assertTrue(len(mounted) == 6 and mounted < issued, (mounted, issued))
        self.assertIn("quorate://quorate-work-queue/node/5", text)

    def test_leases_need_only_the_role_of_the_manifest(self) -> None:
        text = self.rendered({"workQueue": {"enabled": False}, "leases": {"app": ["app"]}})
        self.assertEqual(re.findall(r"^kind: (\w+)$", text, re.MULTILINE), ["Role", "RoleBinding"])
        self.assertIn('kind: ServiceAccount\n    name: "app"', text)
        rules = re.compile(r"^rules:(?:\n .*)+", re.MULTILINE)
        self.assertEqual(rules.findall(text), rules.findall(MANIFEST.read_text()))
        self.assertIn(f"image: quorate/leader-election:{VERSION}\n", MANIFEST.read_text())

    def test_a_queue_on_postgres_is_a_deployment_with_nothing_of_raft(self):
        text = self.rendered(on_postgres(replicas=1, backup={"url": "s3://a/"}) | {"workers": [WORKER]})
        expected = "ConfigMap Deployment NetworkPolicy Pod PodDisruptionBudget Service ServiceAccount"
        self.assertEqual(kinds(text, "quorate-work-queue"), expected.split())
        self.assertIn('QUORATE_BACKUP: "s3://a/"', text)
        raft = "QUORATE_(PEERS|JOIN|STATEFUL_SET|NODE_ID|RAFT|CHANGE)|statefulsets|-peers|requiredDuringScheduling"
        self.assertNotRegex(text, raft)

    def test_elections_keep_raft_beside_a_queue_on_postgres(self):
        alone = {"workQueue": {"enabled": False}, "leaderElection": {"enabled": True}}
        texts = self.rendered(alone), self.rendered(alone | on_postgres())
        own = [{it.strip() for it in text.split("---\n") if kinds(it, "quorate-leader-election")} for text in texts]
        self.assertEqual(*own)
        self.assertIn("StatefulSet", kinds(texts[1], "quorate-leader-election"))

    def test_the_url_names_the_authority_and_verifies_it_by_default(self):
        authority = "sslrootcert=/run/quorate/postgres/ca.crt"
        for postgres, url in [
            ({"url": URL}, f"{URL}?{authority}&sslmode=verify-full"),
            ({"url": f"{URL}?sslmode=verify-ca"}, f"{URL}?sslmode=verify-ca&{authority}"),
            ({"urlSecret": "db"}, f"$(POSTGRES_URI)?{authority}&sslmode=verify-full"),
        ]:
            text = self.rendered(on_postgres(postgres | {"caSecret": "ca"}))
            self.assertRegex(text, rf'QUORATE_STORE\n +value: "{re.escape(url)}"')
            self.assertIn('{ name: "ca", items: [{ key: ca.crt, path: ca.crt }] }', text)
            self.assertNotIn("password", text.replace("wrong URL or password", ""))

    def test_the_pods_can_reach_each_port_of_the_database(self):
        for postgres, ports in [
            ({"urlSecret": "db"}, "5432"),
            ({"url": "postgres://app@a:6432,[fd00::1],b:5432,[::2]:7/app"}, "5432 6432 7"),
            ({"url": "postgres://app@a/app?connect_timeout=3&port=8"}, "5432 8"),
        ]:
            rule = self.rendered(on_postgres(postgres)).split("# The database.")[1].split("#")[0]
            self.assertEqual(re.findall(r"port: (\d+)", rule), ports.split())

    def test_pods_on_postgres_share_one_certificate_of_cert_manager(self):
        text = self.rendered(on_postgres() | {"tls": {"source": "cert-manager", "issuerRef": {"name": "a"}}})
        mounted, issued = (set(re.findall(rf"{key}: ([\w-]+-\d-tls)", text)) for key in (" name", "secretName"))
        self.assertTrue(mounted == issued == {"quorate-work-queue-0-tls"}, (mounted, issued))

    def test_wrong_values_are_refused(self):
        for values, problem in [
            ({"workQueue": {"replicas": 4}}, "replicas"),
            ({"leaderElection": {"enabled": True, "replicas": 1}}, "leaderElection.replicas"),
            ({"workQueue": {"replica": 3}}, "replica"),
            ({"workers": [{"name": "w"}]}, "command"),
            ({"workers": [WORKER | {"name": "work-queue"}]}, "another one"),
            ({"workers": [WORKER], "workQueue": {"enabled": False}}, "workQueue.enabled"),
            ({"workers": [WORKER, WORKER]}, "two workers"),
            ({"workers": [WORKER | {"env": [{"name": "N", "value": 4}]}]}, "string"),
            ({"workers": [WORKER | {"resources": {"limit": {}}}]}, "limit"),
            ({"workers": [WORKER | {"resources": {}, "autoscaling": {"by": "cpu"}}]}, "resources.requests.cpu"),
            ({"workers": [WORKER | {"autoscaling": {"by": "keda", "min": 30}}]}, "above autoscaling.max"),
            ({"workQueue": {"podAnnotations": {"scrape": True}}}, "string"),
            ({"workQueue": {"storage": {"size": "10GB"}}}, "size"),
            ({"tls": {"source": "cert-manager"}}, "issuerRef"),
            ({"scatterGather": {"enabled": True}}, "at least one fan-out"),
            ({"blobs": {"url": "s3://a", "existingClaim": "b"}}, "not both"),
            # A rule without names would allow all Leases.
            ({"leases": {"app": []}}, "/leases/app"),
            ({"leases": {"app": ["a_b"]}}, "a_b"),
            (on_postgres(replicas=0), "replicas"),
            (on_postgres({"url": URL, "urlSecret": "db"}), "exactly one"),
            (on_postgres({"passwordSecret": "db"}), "exactly one"),
            (on_postgres({"url": "mysql://app@db/app"}), "postgres://USER@HOST/DATABASE"),
            (on_postgres({"url": "postgres://app:a/b@db/app"}), "passwordSecret"),
            (on_postgres({"url": f"{URL}?password=a"}), "passwordSecret"),
            (on_postgres({"url": f"{URL}?sslrootcert=system", "caSecret": "ca"}), "remove sslrootcert"),
            (on_postgres(restore={"from": "s3://a/"}), "cluster restore work-queue"),
            (on_postgres(storage={"size": "50Gi"}), "remove workQueue.storage"),
            (on_postgres(storage={"className": "fast"}), "remove workQueue.storage"),
            (on_postgres(raftTimeoutMs=500), "remove workQueue.raftTimeoutMs"),
            (on_postgres(changeMembersAutomatically=False), "no members"),
            ({"leaderElection": {"postgres": {"url": URL}}}, "need no servers"),
        ]:
            done = render(values)
            self.assertTrue(done.returncode and problem in done.stderr, (values, done.stderr))
        self.assertIn("at most 30", render({}, release="a" * 31).stderr)


if __name__ == "__main__":
    unittest.main(None, argv=[sys.argv[0], "discover", "-s", str(HERE), "-p", "test_chart*.py", *sys.argv[1:]])

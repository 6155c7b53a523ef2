"""Checks that each pod of the chart follows the values for restricted clusters."""

import json
import re
import shutil
import tempfile
import unittest
from pathlib import Path

from rendering import WORKER, containers, objects, pods, render
from support import CHART, HERE, VERSION

# The defaults of an earlier chart. `helm upgrade --reuse-values` passes them on from each version to the next.
REUSED_VALUES = HERE / "reused_values.yaml"
# These values give each kind of pod and of container.
ALL = {
    "workQueue": {"restore": {"from": "s3://a/"}},
    "leaderElection": {"enabled": True},
    "scatterGather": {"enabled": True, "fanouts": {"a": {}}},
    "workers": [WORKER | {"autoscaling": {"by": "keda"}}],
    "leases": {"app": ["app"]},
    "blobs": {"url": "s3://a"},
    "pipelines": {"p": {"file": "stages: [{name: s, image: example/s, shell: x}]"}},
}
CERT_MANAGER = {"source": "cert-manager", "issuerRef": {"name": "a"}}
OPENSHIFT = "--api-versions=security.openshift.io/v1"
QUEUE = "StatefulSet/quorate-work-queue"


def egress(found, pod):
    """Returns the rules of each policy that selects this pod, by its name."""
    policies = {it["metadata"]["name"]: it["spec"] for it in found.values() if it["kind"] == "NetworkPolicy"}
    labels = pod["metadata"]["labels"].items()
    return {name: it["egress"] for name, it in policies.items() if it["podSelector"]["matchLabels"].items() <= labels}


class ClustersTest(unittest.TestCase):
    def copy_of_the_chart(self):
        return shutil.copytree(CHART, Path(self.enterContext(tempfile.TemporaryDirectory()), "quorate"))

    def test_the_ids_of_all_pods_can_be_changed_or_left_to_the_cluster(self):
        keys, adapt = (
            ("runAsUser", "runAsGroup", "fsGroup"),
            "--set=global.compatibility.openshift.adaptSecurityContext",
        )
        for context, flags, expected in [
            ({}, [OPENSHIFT], ("none",) * 3),
            ({}, [f"{adapt}=force"], ("none",) * 3),
            ({}, [OPENSHIFT, f"{adapt}=disabled"], (65532,) * 3),
            ({"runAsUser": 1000680000, "runAsGroup": 0, "fsGroup": None}, [], (1000680000, 0, "none")),
        ]:
            for name, pod in pods(objects(ALL | {"podSecurityContext": context}, *flags)).items():
                self.assertEqual(tuple(pod["spec"]["securityContext"].get(it, "none") for it in keys), expected, name)

    def test_the_security_of_a_worker_overrides_that_of_all_pods(self):
        own = WORKER | {"runAsUser": 7, "containerSecurityContext": {"readOnlyRootFilesystem": False}}
        shared = {"podSecurityContext": {"runAsUser": 8}, "containerSecurityContext": {"privileged": False}}
        for name, pod in pods(objects(ALL | shared | {"workers": [own]})).items():
            self.assertEqual(pod["spec"]["securityContext"]["runAsUser"], 7 if name == "Deployment/quorate-w" else 8)
            for it in containers(pod):
                self.assertIs(it["securityContext"]["privileged"], False)
                self.assertIs(it["securityContext"]["readOnlyRootFilesystem"], it["image"] != WORKER["image"])

    def test_labels_and_annotations_reach_all_objects_and_change_no_immutable_field(self):
        values = {"hooks": {"podLabels": {"b": "hook"}, "podAnnotations": {"b": "hook"}}}
        for kind in "Labels", "Annotations":
            values |= {f"common{kind}": {"a": "true", "app.kubernetes.io/name": "x"}, f"pod{kind}": {"b": ""}}
        found, plain = objects(ALL | values, "--namespace=1234"), objects(ALL)
        for kind in "labels", "annotations":
            for name, it in found.items():
                self.assertEqual((it["metadata"][kind]["a"], it["metadata"]["namespace"]), ("true", "1234"), name)
                self.assertTrue(all(subject["namespace"] == "1234" for subject in it.get("subjects", [])))
            for name, pod in pods(found).items():
                expected = {"a": "true", "b": "hook" if "restartPolicy" in pod["spec"] else ""}
                self.assertLessEqual(expected.items(), pod["metadata"][kind].items(), name)
                self.assertNotEqual(pod["metadata"]["labels"]["app.kubernetes.io/name"], "x")
        for field in "selector", "volumeClaimTemplates":
            self.assertEqual(found[QUEUE]["spec"][field], plain[QUEUE]["spec"][field])

    def test_no_host_name_ends_with_a_number(self):
        self.assertEqual(set(re.findall(r"\.1234(.{4})", json.dumps(objects(ALL, "--namespace=1234")))), {".svc"})

    def test_each_program_listens_on_both_families_unless_a_value_selects_ipv4(self):
        for setting, expected in [
            ("image.tag=", {"[::]"}),
            ("image.tag=latest,workerDefaults.hasQuorate=true", {"[::]"}),
            ("listenAddress=::", {"[::]"}),
            ("listenAddress=0.0.0.0", {"0.0.0.0"}),
        ]:
            text = render(ALL, "--set", setting).stdout
            self.assertEqual(set(re.findall(r'LISTEN: "(.*):\d+"', text)), expected, setting)

    def test_each_image_has_a_repository_and_a_digest(self):
        a, b = (f"sha256:{it * 64}" for it in "ab")
        settings = f"image.repository=t/all,image.digest={a},leaderElection.image=t/all,workQueue.image=t/q@{b}"
        values = ALL | {"global": {"imageRegistry": "m:5000", "imagePullSecrets": ["a", {"name": "b"}]}}
        found = pods(objects(values, "--set", settings, "--set=scatterGather.image=t/quorate-quorate:7")).values()
        ours = [it for pod in found for it in containers(pod) if not it["image"].startswith("example/")]
        expected = {
            f"m:5000/t/all:{VERSION}@{a}": ["serve", "leader-election"],
            f"m:5000/t/q:{VERSION}@{b}": ["serve"],
            "m:5000/t/quorate-quorate:7": ["serve", "scatter-gather"],
        }
        self.assertEqual({it["image"] for it in ours}, set(expected))
        self.assertEqual({it["image"]: it["args"] for it in ours if "serve" in it["args"]}, expected)
        self.assertTrue(all(it["spec"]["imagePullSecrets"] == [{"name": "a"}, {"name": "b"}] for it in found))

    def test_by_default_hooks_may_reach_everything_and_no_policy_selects_workers(self):
        found = objects(ALL)
        self.assertIn("pre-install", found["NetworkPolicy/quorate-hooks"]["metadata"]["annotations"]["helm.sh/hook"])
        for name, pod in pods(found).items():
            if "restartPolicy" in pod["spec"]:
                self.assertEqual([{} in it for it in egress(found, pod).values()], [True, True], name)
            elif containers(pod)[-1]["name"] == "worker":
                self.assertEqual(egress(found, pod), {})

    def test_each_pod_can_have_a_narrow_policy(self):
        rule = {"ports": [{"port": 9}]}
        policy = {"egress": [rule], "hooks": {"egress": [rule]}, "workers": {"enabled": True}}
        found = objects(ALL | {"networkPolicy": policy})
        for name, pod in pods(found).items():
            rules = [it for rules in egress(found, pod).values() for it in rules]
            self.assertTrue(rule in rules and {} not in rules, name)
            self.assertIn(pod["metadata"]["labels"].get("quorate.dev/client", ""), json.dumps(rules))

    def test_a_changed_job_has_another_name_unless_helm_upgrades(self):
        def jobs(*flags):
            return {name for name in objects({}, *flags) if name.startswith("Job/")}

        self.assertFalse(jobs() & jobs("--set=image.tag=other"))
        self.assertEqual(jobs("--is-upgrade"), {"Job/quorate-secrets", "Job/quorate-work-queue-is-healthy"})

    def test_the_test_pod_stays_and_the_claims_have_their_kind(self):
        found = objects({})
        self.assertNotIn("hook-succeeded", json.dumps(found["Pod/quorate-work-queue-test"]))
        self.assertEqual(found[QUEUE]["spec"]["volumeClaimTemplates"][0]["kind"], "PersistentVolumeClaim")

    def test_a_bundle_replaces_each_use_of_the_authority(self):
        uses = render(ALL | {"tls": CERT_MANAGER}).stdout.replace('"', "").count("key: ca.crt")
        for kind, field in ("ConfigMap", "configMap"), ("Secret", "secret"):
            found = objects(ALL | {"tls": CERT_MANAGER | {"caBundle": {"kind": kind, "name": "trust", "key": "pem"}}})
            self.assertEqual(json.dumps(found).count('"key": "pem"'), uses)
            self.assertEqual(
                pods(found)[QUEUE]["spec"]["volumes"][0]["projected"]["sources"][0][field]["name"], "trust"
            )
            self.assertEqual(
                found["TriggerAuthentication/quorate-w"]["spec"][f"{field}TargetRef"].count(
                    {"parameter": "ca", "name": "trust", "key": "pem"}
                ),
                1,
            )
        self.assertIn("needs tls.source", render({"tls": {"caBundle": {"name": "trust"}}}).stderr)

    def test_servers_mount_roles_and_volumes_and_keep_the_token_of_the_chart(self):
        extra = {"extraVolumes": [{"name": "x"}], "extraVolumeMounts": [{"name": "x", "mountPath": "/x"}]}
        for key, name in ("workQueue", QUEUE), ("scatterGather", "Deployment/quorate-scatter-gather"):
            found, changed = (objects(ALL | {key: ALL[key] | extra | {"roles": it}}) for it in ("[a]\n", "[b]\n"))
            pod, settings = pods(found)[name], found[f"ConfigMap/{name.split('/')[1]}"]["data"]
            mounts = {it["name"]: it["mountPath"] for it in containers(pod)[-1]["volumeMounts"]}
            volumes = {it["name"]: it for it in pod["spec"]["volumes"]}
            self.assertEqual(settings["QUORATE_ROLES_FILE"], mounts["roles"] + "/roles.toml")
            self.assertEqual(
                found[f"ConfigMap/{volumes['roles']['configMap']['name']}"]["data"], {"roles.toml": "[a]\n"}
            )
            self.assertTrue("x" in mounts and "x" in volumes and "QUORATE_TOKEN_FILE" in settings)
            self.assertEqual(found[name], changed[name])

    def test_another_size_of_the_volumes_is_refused_with_the_steps(self):
        # `helm template` sees no cluster, so a value replaces the result of `lookup`.
        chart = self.copy_of_the_chart()
        file = chart / "templates/replicas/statefulset.yaml"
        file.write_text(re.sub(r"\(lookup [^)]*\)", "$.Values.global.running", file.read_text()))
        values = {"global": {"running": objects({})[QUEUE]}}
        for size, problem in ("10240Mi", "^$"), ("10.5Gi", "--cascade=orphan"), ("10G", "cannot shrink"):
            done = render(values, "--is-upgrade", f"--set=workQueue.storage.size={size}", chart=chart)
            self.assertRegex(done.stderr, problem)

    def test_a_published_chart_names_its_images_unless_a_value_names_others(self):
        chart = self.copy_of_the_chart()
        file = chart / "Chart.yaml"
        file.write_text(file.read_text().replace('images: ""', "images: ghcr.io/acme"))
        # `helm upgrade --reuse-values` keeps these defaults.
        shutil.copy(REUSED_VALUES, chart / "values.yaml")
        for settings, queue, tool in [
            ("image.registry=", "ghcr.io/acme/work-queue", "ghcr.io/acme/quorate"),
            ("image.registry=ghcr.io/acme", "ghcr.io/acme/work-queue", "ghcr.io/acme/quorate"),
            ("global.imageRegistry=m/", "m/quorate/work-queue", "m/quorate/quorate"),
            ("workQueue.image=r.example/quorate/work-queue", "r.example/quorate/work-queue", "ghcr.io/acme/quorate"),
        ]:
            found = re.findall(r"image: (\S+)", render({}, "--set", settings, chart=chart).stdout)
            self.assertEqual(set(found), {f"{queue}:{VERSION}", f"{tool}:{VERSION}"}, settings)

    def test_the_command_line_finds_the_version_of_the_chart(self):
        labels = objects({})["ConfigMap/quorate-work-queue"]["metadata"]["labels"]
        self.assertEqual(labels["quorate.dev/chart-version"], VERSION)

    def test_the_defaults_of_a_release_give_the_same_objects(self):
        # This is the effect of `helm upgrade --reuse-values`.
        chart = self.copy_of_the_chart()
        shutil.copy(REUSED_VALUES, chart / "values.yaml")
        partial = {"tls": CERT_MANAGER | {"caBundle": {"name": "a"}}, "networkPolicy": {"workers": {"enabled": True}}}
        for values in {}, ALL, ALL | {"tls": CERT_MANAGER}, ALL | partial:
            self.assertEqual(objects(values, chart=chart), objects(values))

"""Checks the workers that the chart derives from a pipeline file."""

import hashlib
import json
import shutil
import tempfile
import tomllib
import unittest
from pathlib import Path

from rendering import WORKER, containers, objects, pods, render
from support import CHART

TOML = """# A comment: {{ .x }}
image = "example/tools:1"

[[stages]]
name = "split"
shell = '''
echo {{ fail "x" }}
'''

[[stages]]
name = "encode"
image = "example/encoder:1"
resources = { cpu = 0.5, memory = "1.5Gi", gpu = 1 }
command = ["./bin/encode.sh"]

[[stages]]
name = "rule"
kind = "merger"

[[stages]]
name = "elsewhere"
queue = "theirs"
"""

TOML_1_1 = r"""stages = [ # {
  {
    name = "a", # it's a comment, }
    shell = '''echo "{a,}" # \e
''',
    env = { A = "\e\x41\\e\",}", B = '\x41', },
    command = [
      "a",
    ],
  },
]
last = 1
"""


def file(*stages, **top):
    return json.dumps({"image": "example/a", "stages": [{"name": "a", "shell": "x"} | it for it in stages]} | top)


def films(text=TOML, **values):
    return {"blobs": {"url": "s3://a"}, "pipelines": {"films": {"file": text, **values}}}


def workers(values):
    """Returns the pod of each stage."""
    found = pods(objects(values)).values()
    return {stage: it for it in found if (stage := it["metadata"]["labels"].get("quorate.dev/stage"))}


class PipelinesTest(unittest.TestCase):
    def test_each_stage_with_a_command_has_workers_in_its_image(self):
        own = {"image": "mirror/e:2", "imagePullPolicy": "Always", "slots": 3, "autoscaling": {"by": "keda"}}
        found = objects(films(stages={"encode": own | {"env": [{"name": "A", "value": "b"}]}}) | {"bucketSecret": "b"})
        deployments = {it["metadata"]["name"] for it in found.values() if it["kind"] == "Deployment"}
        self.assertEqual(deployments, {"quorate-films-split", "quorate-films-encode"})
        _, environment, worker = containers(pods(found)["Deployment/quorate-films-encode"])
        self.assertFalse({"env", "envFrom"} & set(environment))
        for it in environment, worker:
            self.assertEqual((it["image"], it["imagePullPolicy"]), ("mirror/e:2", "Always"))
        start = (
            f"pipeline work \\S+/films.toml --stage encode --in-image mirror/e:2 --image-env {environment['args'][2]}"
        )
        self.assertRegex(" ".join(worker["args"]), f"^{start} --slots 3 .* --env=A --provides gpu=3$")
        self.assertEqual(worker["resources"]["limits"], {"cpu": "1500m", "memory": "4864Mi", "nvidia.com/gpu": 3})
        mounts = [it["mountPath"] for it in worker["volumeMounts"] if "quorate" not in it["mountPath"]]
        self.assertEqual(mounts, ["/tmp", "/dev/shm"])
        self.assertIn("/queues/films--encode/scaling?slots=3", json.dumps(found["ScaledObject/quorate-films-encode"]))

    def test_a_pod_has_the_limits_of_the_largest_job_of_its_queue(self):
        for each, own, expected in [
            ([{}], {}, None),
            ([{"cpu": "250m", "memory": 2**33}], {}, {"cpu": "250m", "memory": "8448Mi"}),
            ([{"cpu": 1.1, "memory": "1G", "gpu": 0}], {}, {"cpu": "1100m", "memory": "1210Mi"}),
            ([{"cpu": "2", "memory": "1Gi"}, {"cpu": 1, "gpu": 2}], {}, {"cpu": "2000m", "nvidia.com/gpu": 2}),
            ([{"gpu": 1}], {"resources": {"limits": {"amd.com/gpu": 1}}}, {"amd.com/gpu": 1}),
            ([{"gpu": 1}], {"resources": {"requests": {"ephemeral-storage": "50Gi"}}}, {"nvidia.com/gpu": 1}),
        ]:
            stages = [{"name": f"s{index}", "queue": "q", "resources": it} for index, it in enumerate(each)]
            (pod,) = workers(films(file(*stages), stages={"s0": own})).values()
            self.assertEqual(containers(pod)[-1]["resources"].get("limits"), expected)

    def test_shared_memory_can_use_the_memory_of_all_slots_unless_the_values_mount_it(self):
        mine = {"name": "mine", "emptyDir": {"sizeLimit": "1Gi"}}
        mounted = {"volumes": [mine], "volumeMounts": [{"name": "mine", "mountPath": "/dev/shm/"}]}
        for resources, own, expected in [
            ({}, {}, {"medium": "Memory"}),
            ({"memory": "1Gi"}, {"slots": 2}, {"medium": "Memory", "sizeLimit": "2048Mi"}),
            ({"memory": "1Gi"}, mounted, mine["emptyDir"]),
        ]:
            (pod,) = workers(films(file({"resources": resources}), stages={"a": own})).values()
            (mount,) = (it for it in containers(pod)[-1]["volumeMounts"] if "shm" in it["mountPath"])
            self.assertIn({"name": mount["name"], "emptyDir": expected}, pod["spec"]["volumes"])

    def test_only_the_variables_in_secret_env_leave_the_key(self):
        old, new = ({"name": it, "valueFrom": {"secretKeyRef": {"name": "s", "key": it}}} for it in ("OLD", "NEW"))
        (pod,) = workers(films(file({}), stages={"a": {"env": [old], "secretEnv": [new]}})).values()
        worker = containers(pod)[-1]
        self.assertEqual((worker["args"][-2:], worker["env"]), (["--env=OLD", "--secret=NEW"], [old, new]))

    def test_files_are_read_as_editors_save_them_and_keep_each_byte(self):
        script = '#!/bin/sh\r\n\techo {{ .x }} "<no value>" \\ é \x1b\n---\n  \n\n'
        key = "script-" + hashlib.sha256(b"bin/My_step.sh").hexdigest()[:16]
        for text, name in [
            (TOML, "films.toml"),
            ("# a = b\n---\nimage: a\nstages:\n  - name: split\n    shell: |\n      stages=3\n", "films.yaml"),
            (json.dumps(json.loads(file({"name": "split"})), indent="\t").replace("/", "\\/"), "films.yaml"),
        ]:
            saved = "\ufeff" + text.replace("\n", "\r\n")
            found = objects(films(saved, scripts={"./bin/My_step.sh": script}))
            volume = pods(found)["Deployment/quorate-films-split"]["spec"]["volumes"][-2]["configMap"]
            data = found[f"ConfigMap/{volume['name']}"]["data"]
            self.assertEqual(data, {"key": "films", "pipeline": saved, key: script})
            items = [{"key": "pipeline", "path": name}, {"key": key, "path": "bin/My_step.sh", "mode": 0o555}]
            self.assertEqual(volume["items"], items)

    def test_toml_1_1_is_rewritten_for_a_helm_that_reads_only_1_0(self):
        chart = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (chart / "templates").mkdir()
        shutil.copy(CHART / "Chart.yaml", chart)
        shutil.copy(CHART / "templates/pipelines/_toml.tpl", chart / "templates")
        (chart / "templates/a.yaml").write_text('a: x{{ include "quorate.asToml10" .Values.text | printf "%x" }}')
        stage = {"name": "a", "shell": 'echo "{a,}" # \\e\n', "command": ["a"]}
        stage["env"] = {"A": '\x1bA\\e",}', "B": "\\x41"}
        for text, expected in (TOML_1_1, {"stages": [stage], "last": 1}), (TOML, tomllib.loads(TOML)):
            rewritten = bytes.fromhex(render({"text": text}, chart=chart).stdout.split("a: x")[1]).decode()
            self.assertEqual(tomllib.loads(rewritten), expected)
            self.assertEqual(rewritten.count("\n"), text.count("\n"))

    def test_names_are_valid_and_unique(self):
        names = ["a_b", "a.b", "a-b", "a_", "7", "queue", "taken", "x" * 70, "x" * 71]
        pipelines = {"Any_Key": {"file": file(*({"name": it} for it in names), name="work")}}
        found = objects(films() | {"pipelines": pipelines, "workers": [WORKER | {"name": "work-taken"}]})
        own = [it["metadata"] for it in found.values() if "quorate.dev/stage" in it["metadata"]["labels"]]
        self.assertEqual([it["labels"]["quorate.dev/pipeline"] for it in own], ["work"] * len(names))
        for it in own:
            self.assertRegex(it["name"], "^[a-z0-9-]{0,53}[a-z0-9]$")
            self.assertRegex(it["labels"]["quorate.dev/stage"], "^.{0,62}[a-z0-9]$")

    def test_a_change_stops_all_old_pods_at_once(self):
        versions = films(), films(TOML + "\n"), films(scripts={"a": "1"}), films(scripts={"a": "2"})
        specs = [objects(it)["Deployment/quorate-films-split"]["spec"] for it in versions]
        self.assertEqual(len({json.dumps(it["template"]) for it in specs}), len(versions))
        self.assertEqual(specs[0]["strategy"]["rollingUpdate"], {"maxSurge": 0, "maxUnavailable": "100%"})

    def test_a_stage_can_be_left_to_other_workers(self):
        text = file({"shell": None, "bash": "x"}, {"name": "b", "shell": None, "http": "http://localhost/"})
        self.assertEqual(list(workers(films(text, stages={"a": None, "b": {"enabled": False}}))), ["a"])

    def test_mistakes_are_explained(self):
        shared = {"queue": "q"}, {"queue": "q", "name": "b"}
        for values, problem in [
            (films("films.toml"), "--set-file pipelines.films.file"),
            (films("[[stages]]\nname = a\n"), "as TOML: toml: line 2"),
            (films("stages: [\n"), "as YAML"),
            (films("stages: 3"), "no list of stages"),
            (films("stages: [a]"), "must be a table"),
            (films("stages: [{name: no}]"), "in quotes"),
            (films(file({}, {})), "two stages"),
            (films(file({}, name="Films")), "use 1 to 128 of a-z"),
            (films(file({}, image=None)), "stage a has no image"),
            (films(file({"http": "http://localhost/"})), "stages.a.enabled=false"),
            (films(file({"resources": {"memory": "4GB"}})), "write them as in"),
            (films(file(shared[0], shared[1] | {"image": "b"})), "the same image"),
            (films(file(*shared), stages={"a": {"slots": 1}, "b": {"slots": 2}}), "only one of them"),
            (films(stages={"encdoe": {"slots": 2}}), "choose from: split, encode"),
            (films(stages={"encode": {"slot": 2}}), "slot"),
            (films(stages={"encode": {"command": ["x"]}}), "does not apply"),
            (films(scripts={"step": {"sh": "x"}}), "escape each dot"),
            (films(scripts={"../a": "x"}), "below the directory"),
            (films(scripts={"a": "x" * 2**20}), "into the image"),
            (films() | {"blobs": {}}, "set blobs.url"),
            (films() | {"workQueue": {"enabled": False}}, "workQueue.enabled"),
            (films() | {"pipelines": {it: {"file": file({}, name="c")} for it in "ab"}}, "both have the name"),
        ]:
            self.assertIn(problem, render(values).stderr)

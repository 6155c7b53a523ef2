"""Renders the chart for the tests that need no cluster. Helm also parses the YAML, so they need no Python package."""

import json
import shutil
import tempfile
from pathlib import Path

from support import CHART, attempt, run

WORKER = {"name": "w", "image": "example/w:1", "command": ["/w", "a b: {c}"]}
# The JSON is hexadecimal, so that no character in it ends the comment.
TO_JSON = r"""kind: None
{{- range splitList "\n---\n" .Values.text }}
# JSON {{ fromYaml . | toJson | printf "%x" }}
{{- end }}"""


def render(values, *flags, release="quorate", chart=CHART):
    command = ["helm", "template", release, chart, "--kube-version=1.34.0", "--values", "-", *flags]
    return attempt(*command, stdin=json.dumps(values))


def objects(values, *flags, chart=CHART):
    """Returns the objects by KIND/NAME."""
    done = render(values, *flags, chart=chart)
    assert done.returncode == 0, done.stderr
    with tempfile.TemporaryDirectory() as folder:
        shutil.copy(CHART / "Chart.yaml", folder)
        Path(folder, "templates").mkdir()
        Path(folder, "templates/json.yaml").write_text(TO_JSON)
        command = ["helm", "template", folder, "--kube-version=1.34.0", "--values", "-"]
        lines = run(*command, stdin=json.dumps({"text": done.stdout})).splitlines()
    found = [json.loads(bytes.fromhex(it.removeprefix("# JSON "))) for it in lines if it.startswith("# JSON ")]
    named = {f"{it['kind']}/{it['metadata']['name']}": it for it in found}
    assert len(named) == len(found), "two objects have the same name"
    return named


def pods(found):
    """Returns the pod or its template for each of these objects that has one."""
    specs = {name: it.get("spec", {}).get("jobTemplate", it).get("spec", {}) for name, it in found.items()}
    templates = {name: it["template"] for name, it in specs.items() if "template" in it}
    return templates | {name: it for name, it in found.items() if it["kind"] == "Pod"}


def containers(pod):
    return pod["spec"].get("initContainers", []) + pod["spec"]["containers"]

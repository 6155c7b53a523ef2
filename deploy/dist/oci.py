"""An image for several processors as an OCI archive, from the layer and the Dockerfile of deploy/images/build.

Format: https://github.com/opencontainers/image-spec/blob/main/image-layout.md
"""

import hashlib
import json
import shlex
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from files import EPOCH, File, compressed, tar

ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
TYPE = "application/vnd.oci.image"
TEXTS = {"USER": "User", "WORKDIR": "WorkingDir", "STOPSIGNAL": "StopSignal"}
LISTS = {"ENTRYPOINT": "Entrypoint", "CMD": "Cmd"}


def archive(version: str, directories: Mapping[str, Path]) -> bytes:
    """`directories` has the Dockerfile and the layer for each processor."""
    files = {"oci-layout": File(b'{"imageLayoutVersion":"1.0.0"}')}

    def add(kind: str, content: bytes) -> dict[str, Any]:
        digest = hashlib.sha256(content).hexdigest()
        files[f"blobs/sha256/{digest}"] = File(content)
        return {"mediaType": f"{TYPE}.{kind}", "digest": f"sha256:{digest}", "size": len(content)}

    manifests = []
    for arch, directory in directories.items():
        layer, platform = (directory / "rootfs.tar").read_bytes(), {"architecture": ARCHITECTURES[arch], "os": "linux"}
        image = platform | {
            "created": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(EPOCH)),
            "config": configuration((directory / "Dockerfile").read_text()),
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
        }
        config, layers = add("config.v1+json", _json(image)), [add("layer.v1.tar+gzip", compressed(layer))]
        manifest = add("manifest.v1+json", _document("manifest", config=config, layers=layers))
        manifests.append(manifest | {"platform": platform})
    index = add("index.v1+json", _document("index", manifests=manifests))
    index["annotations"] = {"org.opencontainers.image.ref.name": version}
    return tar(files | {"index.json": File(_document("index", manifests=[index]))})


def configuration(dockerfile: str) -> dict[str, Any]:
    """Fails at an instruction that it does not know, so that these images cannot differ from those that Docker builds."""
    config: dict[str, Any] = {}
    for line in dockerfile.replace("\\\n", " ").splitlines():
        instruction, _, rest = line.partition(" ")
        if instruction in TEXTS:
            config[TEXTS[instruction]] = rest
        elif instruction in LISTS:
            config[LISTS[instruction]] = json.loads(rest)
        elif instruction == "ENV":
            config.setdefault("Env", []).extend(shlex.split(rest))
        elif instruction == "LABEL":
            config["Labels"] = dict(label.split("=", 1) for label in shlex.split(rest))
        elif instruction == "EXPOSE":
            config["ExposedPorts"] = {f"{port}/tcp": {} for port in rest.split()}
        elif instruction == "HEALTHCHECK":
            config["Healthcheck"] = _health_check(rest)
        elif line not in ("FROM scratch", "ADD rootfs.tar /"):
            raise ValueError(f"{line!r} is not supported; add it to {__file__}")
    return config


def _health_check(arguments: str) -> dict[str, Any]:
    """This is an extension of Docker, whose durations are nanoseconds."""
    options, _, command = arguments.partition(" CMD ")
    check: dict[str, Any] = {"Test": ["CMD", *json.loads(command)]}
    for option in options.split():
        name, value = option.removeprefix("--").split("=")
        check[name.title().replace("-", "")] = int(value[:-1]) * 10**9 if value.endswith("s") else int(value)
    return check


def _document(kind: str, **fields: object) -> bytes:
    return _json({"schemaVersion": 2, "mediaType": f"{TYPE}.{kind}.v1+json", **fields})


def _json(value: object) -> bytes:
    return json.dumps(value, sort_keys=True, separators=(",", ":")).encode()

"""Runs the scripts of a release in a small repository, against registries on loopback.

`QuickTest` needs cargo and openssl. `UploadTest` installs Helm, Skopeo, cosign and twine, and uploads a whole release with them.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import unittest
from pathlib import Path

from registries import Registries, digest

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
VERSION = re.findall(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(), re.MULTILINE)[0]
TOOLS = (ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "tools").resolve()
COPIED = "deploy/dist", "deploy/helm/quorate", "deploy/images/compress", "clients/python", "tools/install-conda.sh"
# Each crate depends on the one before it.
CRATES = ["quorate-core", "quorate-work-queue", "quorate"]
IMAGES = ["leader-election", "work-queue", "scatter-gather", "quorate"]
WHEELS = [
    f"quorate_cli-{VERSION}-py3-none-manylinux_2_17_x86_64.musllinux_1_1_x86_64.whl",
    f"quorate_client-{VERSION}-py3-none-any.whl",
]
# Ends a test that hangs.
TIMEOUT = 300


class RepositoryTest(unittest.TestCase):
    """Provides a repository that is ready for its tag. Its crates can go only to the registry of the test."""

    def setUp(self) -> None:
        self.dir = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="quorate-publish-")))
        self.repository = self.dir / "repository"
        self.dist = self.repository / "target/dist"
        self.dist.mkdir(parents=True)
        self.environment = {name: value for name, value in os.environ.items() if name.startswith("RUSTUP_")}
        self.environment.setdefault("RUSTUP_HOME", str(Path.home() / ".rustup"))
        self.environment |= {"PATH": f"{HERE / 'bin'}:{os.environ['PATH']}", "HOME": str(self.dir)}
        self.start_registries()
        subprocess.run(["cp", "-rL", "--parents", *COPIED, self.repository], cwd=ROOT, check=True)
        self.write_crates()
        self.write("CHANGELOG.md", f"# Changelog\n\n## {VERSION}\n")
        self.write(".gitignore", "/target\n")
        self.shell("cargo generate-lockfile --offline && git init && git add .")
        self.shell("git -c user.name=a -c user.email=a@example.com commit --message a")

    def start_registries(self) -> None:
        certificate, key = self.dir / "tls.crt", self.dir / "tls.key"
        self.shell(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test"
            f" -addext subjectAltName=IP:127.0.0.1 -out {certificate} -keyout {key}"
        )
        self.server = self.enterContext(Registries(certificate, key))
        threading.Thread(target=self.server.serve_forever, args=[0.01]).start()
        self.addCleanup(self.server.shutdown)
        url = f"https://{self.server.host}"
        self.registry = f"{self.server.host}/acme"
        self.environment |= dict.fromkeys(["SSL_CERT_FILE", "TWINE_CERT", "CARGO_HTTP_CAINFO"], str(certificate))
        self.environment |= dict.fromkeys(["REGISTRY_USER", "REGISTRY_PASSWORD", "GH_TOKEN", "TWINE_PASSWORD"], "a")
        self.environment |= dict.fromkeys(["CARGO_REGISTRY_TOKEN", "CARGO_REGISTRIES_OWN_TOKEN"], "a")
        self.environment |= {
            # A request for any other host ends here too.
            "https_proxy": url,
            "no_proxy": "127.0.0.1",
            "REGISTRY": self.registry,
            "COSIGN_KEY": str(self.dir / "cosign.key"),
            "COSIGN_PASSWORD": "a",
            "RELEASE": str(self.dir / "release"),
            "TWINE_REPOSITORY_URL": f"{url}/legacy/",
            "CARGO_REGISTRY_DEFAULT": "own",
            "CARGO_REGISTRIES_OWN_INDEX": f"sparse+{url}/",
        }

    def write_crates(self) -> None:
        package = f'version = "{VERSION}"\nrepository = "https://github.com/acme/quorate"\n'
        self.write("Cargo.toml", f'[workspace]\nresolver = "3"\nmembers = {CRATES}\n[workspace.package]\n{package}')
        dependency = ""
        for name in CRATES:
            manifest = f'[package]\nname = "{name}"\n{package}edition = "2024"\npublish = ["own"]\n'
            self.write(f"{name}/Cargo.toml", f"{manifest}[dependencies]\n{dependency}")
            self.write(f"{name}/src/lib.rs", 'compile_error!("nothing may be compiled next to the tokens");')
            dependency = f'{name} = {{ version = "={VERSION}", path = "../{name}", registry = "own" }}\n'

    def write(self, name: str, text: str) -> None:
        (self.repository / name).parent.mkdir(parents=True, exist_ok=True)
        (self.repository / name).write_text(text)

    def shell(self, script: str, fails_with: str | None = None, **variables: str) -> str:
        options = {"cwd": self.repository, "env": self.environment | variables, "timeout": TIMEOUT}
        done = subprocess.run(["bash", "-ec", script], capture_output=True, text=True, check=False, **options)
        self.assertEqual(done.returncode == 0, fails_with is None, done.stdout + done.stderr)
        self.assertIn(fails_with or "", done.stderr)
        return done.stdout

    def write_checksums(self) -> None:
        self.shell("cd target/dist; rm -f SHA256SUMS*; sha256sum * > SHA256SUMS; touch SHA256SUMS.sigstore.json")


class QuickTest(RepositoryTest):
    def setUp(self) -> None:
        super().setUp()
        self.chart = f"target/dist/chart-quorate-{VERSION}.tgz"
        self.shell(
            f"tar czf target/a -C deploy/helm quorate; . deploy/dist/common.sh; pack_chart target/a {self.chart}"
        )
        self.write_checksums()

    def test_a_tag_stops_the_build_while_anything_permanent_would_be_wrong(self) -> None:
        tag = {"TAG": f"v{VERSION}"}
        self.shell("deploy/dist/check", GITHUB_REPOSITORY="Acme/quorate", **tag)
        for variables, problem in [
            ({"TAG": "v9"}, "the tag v9"),
            ({"REGISTRY": ""}, "REGISTRY is not set"),
            ({"REGISTRY": "ghcr.io/Acme"}, "lowercase"),
            ({"REGISTRY": "acme/images"}, "REGISTRY is invalid"),
            ({"REGISTRY": "docker.io/acme"}, "Docker Hub"),
            ({"GITHUB_REPOSITORY": "other/quorate"}, "the packages link to github.com/acme/quorate"),
        ]:
            self.shell("deploy/dist/check", problem, **tag | variables)
        self.write("CHANGELOG.md", f"## {VERSION} (unreleased)\n")
        self.write("clients/python/README.md", "# a\nIt is not on crates.io yet.\n")
        self.shell("deploy/dist/check", REGISTRY="")
        for problem in "CHANGELOG.md does not begin", "clients/python/README.md:2":
            self.shell("deploy/dist/build", problem, **tag)

    def test_the_pages_of_the_packages_install_from_their_registries(self) -> None:
        self.shell("deploy/dist/pack-python target/python")
        page = (self.repository / "target/python/README.md").read_text()
        self.assertRegex(page, r'(?s)^# Quorate.* install "quorate-client\[cli\]".*## A worker')
        self.assertNotRegex(page, "checkout|<!--")
        self.assertIn(f"quorate-cli =={VERSION}", (self.repository / "target/python/pyproject.toml").read_text())
        self.assertIn("$ cargo install --locked quorate\n", (ROOT / "cli/README.md").read_text())

    def test_no_upload_starts_if_a_later_part_would_fail(self) -> None:
        self.shell("deploy/dist/publish", "CARGO_REGISTRY_TOKEN is not set", CARGO_REGISTRY_TOKEN="")
        self.shell("deploy/dist/publish", "does not name the images in", REGISTRY=f"{self.registry}2")
        self.write("CHANGELOG.md", f"## {VERSION} (unreleased)\n")
        self.shell("deploy/dist/publish", "CHANGELOG.md does not begin")
        self.assertEqual(list(self.server.stored), ["/config.json", "/v2/"])

    def test_the_files_continue_a_draft_and_exclude_another_build(self) -> None:
        self.shell("mkdir $RELEASE; touch $RELEASE/.draft; deploy/dist/publish files; deploy/dist/publish files")
        self.shell("diff --recursive $RELEASE target/dist")
        self.write("target/dist/other", "")
        self.write_checksums()
        self.shell("deploy/dist/publish", "is published from another build")

    def test_the_crates_wait_for_the_rate_limit_and_continue_after_a_failure(self) -> None:
        self.server.limited = {"quorate-core", "quorate-work-queue"}
        self.server.forbidden = {"quorate"}
        self.shell("deploy/dist/publish crates", "not all crates are published")
        self.assertEqual(self.server.permanent, CRATES[:2])
        self.server.forbidden.clear()
        self.shell("deploy/dist/publish crates; deploy/dist/publish crates")
        self.assertEqual(self.server.permanent, CRATES)


class UploadTest(RepositoryTest):
    def setUp(self) -> None:
        super().setUp()
        scripts = "".join((ROOT / "deploy/dist" / name).read_text() for name in ("publish", "common.sh"))
        for name, version in set(re.findall(r"^ *use ([\w-]+)=(\S+)$", scripts, re.MULTILINE)):
            if name != "llvm-tools":
                subprocess.check_output([ROOT / "tools/install-conda.sh", name, f"{name}={version}"])
        (self.repository / "target/tools").symlink_to(TOOLS)
        self.environment["PATH"] += "".join(f":{TOOLS}/{name}/bin" for name in ("kubernetes-helm", "cosign"))
        self.pack_release()
        self.write_checksums()
        self.shell("(cd ..; cosign generate-key-pair); deploy/dist/sign")

    def pack_release(self) -> None:
        """Packs files without content as deploy/dist/build packs the programs."""
        work = self.dir / "work"
        self.shell(f"mkdir -p {work}/x86_64/stripped; deploy/dist/pack-python {work}/python")
        self.shell(
            f"cd {work}/x86_64; touch stripped/{{quorate,quorate-exec,quorate-bench,transcode}} transcode.cdx.json\n"
            f"for image in {' '.join(IMAGES)}; do\n"
            "  mkdir $image; tar cf $image/rootfs.tar stripped; echo USER $image > $image/Dockerfile\n"
            "done; touch quorate/quorate-bench.cdx.json"
        )
        pack = ["deploy/dist/pack.py", "--version", VERSION, "--work", work, "--to", self.dist, "--arches", "x86_64"]
        subprocess.run([sys.executable, "-B", *pack, "--images", *IMAGES], cwd=ROOT, check=True)
        wheel = ["pip", "wheel", "--quiet", "--disable-pip-version-check", "--no-deps", "--wheel-dir", self.dist]
        subprocess.run([sys.executable, "-m", *wheel, work / "python"], check=True)
        self.shell(
            f"helm package deploy/helm/quorate --destination {work}; . deploy/dist/common.sh\n"
            f"pack_chart {work}/quorate-{VERSION}.tgz target/dist/chart-quorate-{VERSION}.tgz"
        )

    def manifests(self) -> dict[str, bytes]:
        paths = {name: f"/v2/acme/{name}/manifests/{VERSION}" for name in [*IMAGES, "charts/quorate"]}
        return {name: self.server.stored[path][2] for name, path in paths.items()}

    def test_permanent_uploads_come_last_and_the_same_command_continues(self) -> None:
        self.shell("deploy/dist/publish", "nobody can pull these")
        manifests = self.manifests()
        self.assertEqual((self.server.permanent, (self.dir / "release").exists()), ([], False))

        self.server.is_public = True
        self.server.forbidden = {WHEELS[1]}
        self.shell("deploy/dist/publish", "== wheels")
        self.assertEqual(self.server.permanent, WHEELS[:1])

        # Another host continues with the published files.
        self.server.forbidden.clear()
        shutil.rmtree(self.dist)
        self.shell("cp -r $RELEASE target/dist; deploy/dist/publish")
        self.assertEqual(self.server.permanent, WHEELS + CRATES)
        self.assertEqual(self.manifests(), manifests)

        [layer] = json.loads(manifests["charts/quorate"])["layers"]
        self.assertEqual(layer["digest"], digest((self.dist / f"chart-quorate-{VERSION}.tgz").read_bytes()))
        values = "leaderElection.enabled=true,scatterGather.enabled=true,scatterGather.fanouts.a.merge=concat"
        chart = f"oci://{self.registry}/charts/quorate --version {VERSION}"
        text = self.shell(f"helm template {chart} --kube-version 1.34.0 --set {values}")
        named = set(re.findall(r"image: (\S+)", text))
        self.assertEqual(named, {f"{self.registry}/{name}:{VERSION}" for name in IMAGES if name != "leader-election"})
        for image in named:
            self.shell(f"cosign verify --key ../cosign.pub --insecure-ignore-tlog {image}")


if __name__ == "__main__":
    unittest.main()

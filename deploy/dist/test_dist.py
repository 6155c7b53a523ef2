"""Uses the files of `make dist` as their recipients do, in an empty directory outside the checkout."""

import hashlib
import json
import os
import re
import socket
import subprocess
import sys
import tarfile
import tempfile
import time
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DIST = (ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "dist").resolve()
VERSION = re.search(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(), re.MULTILINE)[1]
# Emulation is slow.
TIMEOUT = 180
INSTALL_TIMEOUT = 1200
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("QUORATE_", "PYTHON"))}
IMAGES = {"quorate": "quorate"} | {it: f"quorate-{it}" for it in ("leader-election", "work-queue", "scatter-gather")}


def tool(package, program):
    directory = subprocess.check_output(
        [ROOT / "tools/install-conda.sh", package.partition("=")[0], package], text=True
    )
    return f"{directory.strip()}/{program}"


def block(page, language, containing):
    blocks = re.findall(rf"^```{language}\n(.*?)^```", (ROOT / page).read_text(), re.MULTILINE | re.DOTALL)
    return next(text for text in blocks if containing in text)


def commands(page, containing):
    return "\n".join(line[2:] for line in block(page, "console", containing).splitlines() if line.startswith("$ "))


class DistTest(unittest.TestCase):
    def setUp(self):
        self.dir = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="quorate-dist-")))

    def run_program(self, *command, succeeds=True, timeout=TIMEOUT, **variables):
        options = {"cwd": self.dir, "env": ENVIRONMENT | variables, "timeout": timeout}
        done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
        self.assertEqual(done.returncode == 0, succeeds, done.stdout + done.stderr)
        return done.stdout

    def start(self, *command):
        process = subprocess.Popen(command, cwd=self.dir, env=ENVIRONMENT, stdout=subprocess.DEVNULL)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def address(self):
        """A server can listen on the port, but Linux does not choose it for other sockets."""
        reserved = self.enterContext(socket.socket())
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{reserved.getsockname()[1]}"

    def until(self, *command):
        """Repeats a command until it succeeds, and returns its output."""
        end = time.monotonic() + TIMEOUT
        while time.monotonic() < end:
            try:
                return self.run_program(*command)
            except AssertionError:
                time.sleep(0.2)
        return self.run_program(*command)

    def unpack(self, arch):
        self.run_program("tar", "xzf", DIST / f"quorate-{VERSION}-linux-{arch}.tar.gz", "--strip-components", "1")
        return self.dir / "bin/quorate"

    def check_dev(self, quorate):
        queue = self.address()
        self.start(quorate, "dev", "--listen", queue, "--ops-listen", self.address())
        job = re.search(r"j1\w+", self.until(quorate, "submit", "q", "1", "--servers", queue))[0]
        self.start(quorate, "work", "q", "--servers", queue, "--stdout", "result", "--", "echo", "7")
        self.run_program(quorate, "jobs", "watch", job, "--servers", queue)

    def test_the_checksums_cover_each_file(self):
        sums = dict(reversed(line.split()) for line in (DIST / "SHA256SUMS").read_text().splitlines())
        files = [path for path in DIST.iterdir() if not path.name.startswith("SHA256SUMS")]
        self.assertEqual(sums, {path.name: hashlib.sha256(path.read_bytes()).hexdigest() for path in files})

    def test_every_user_can_read_each_file(self):
        self.assertEqual({path.stat().st_mode & 0o777 for path in DIST.iterdir()}, {0o644})

    def test_the_wheel_alone_runs_the_first_pipeline_of_the_manual(self):
        self.run_program(sys.executable, "-m", "venv", "venv")
        self.run_program("venv/bin/pip", "install", "--no-index", "--find-links", DIST, "quorate-client[cli]")
        (self.dir / "lines.toml").write_text(block("docs/getting-started.md", "toml", "lines.toml"))
        script = commands("docs/getting-started.md", "lines.toml")
        output = self.run_program("bash", "-ec", script, PATH=f"{self.dir}/venv/bin:/usr/bin:/bin")
        self.assertEqual(output.splitlines()[-1], "500")
        self.run_program("venv/bin/python", "-c", "import quorate")
        self.check_dev(self.dir / "venv/bin/quorate")

    def test_the_archive_alone_runs_a_server_and_has_completions_and_manual_pages(self):
        quorate = self.unpack("x86_64")
        self.check_dev(quorate)
        self.assertIn("work-queue", self.run_program(quorate, "bench", "--help"))
        self.assertIn("quorate", self.run_program("bash", "-c", ". share/bash-completion/*/quorate; complete -p"))
        self.assertIn("\\-\\-local", (self.dir / "share/man/man1/quorate-pipeline-run.1").read_text())
        for program in (self.dir / "bin").iterdir():
            self.assertNotIn("INTERP", self.run_program("readelf", "--program-headers", program))
            self.assertFalse(str(ROOT).encode() in program.read_bytes(), f"{program.name} has a path of this host")

    def test_each_archive_has_the_transcoder_with_its_bill_of_materials(self):
        for arch, machine in ("x86_64", 62), ("aarch64", 183):
            content = self.unpack(arch).with_name("transcode").read_bytes()
            self.assertEqual(int.from_bytes(content[18:20], "little"), machine)
            bom = (DIST / f"transcode-{VERSION}-linux-{arch}.cdx.json").read_text()
            self.assertIn(hashlib.sha256(content).hexdigest(), bom)
            self.assertEqual(bom, (self.dir / "share/doc/quorate/transcode.cdx.json").read_text())

    def test_the_dockerfile_of_the_archive_transcodes_a_folder_with_the_ffmpeg_of_debian(self):
        self.unpack("x86_64")
        base, image = (f"{self.dir.name.replace('_', 'x')}:{tag}" for tag in ("debian", "transcode"))
        # This base needs no registry of images.
        self.run_program(ROOT / "tools/install-debian.sh", "debootstrap", "debootstrap", "debian-archive-keyring")
        self.run_program("debootstrap", "--variant=minbase", "bookworm", "debian", timeout=INSTALL_TIMEOUT)
        self.run_program("sh", "-c", f"tar -c -C debian . | docker import - {base}")
        self.addCleanup(self.run_program, "docker", "image", "rm", base)
        options = "--file=share/transcode/Dockerfile", f"--build-arg=BASE={base}", f"--tag={image}"
        self.run_program(ROOT / "deploy/images/docker-build", *options, "bin", timeout=INSTALL_TIMEOUT)
        self.addCleanup(self.run_program, "docker", "image", "rm", image)
        script = "cd /tmp; mkdir in; /transcode test-film --seconds 3 in/a.mp4; /transcode run in --output out --local"
        output = self.run_program("docker", "run", "--rm", "--network=none", "--entrypoint=sh", image, "-ec", script)
        self.assertIn("1 transcoded, 0 unchanged, 0 failed", output)

    def test_the_chart_accepts_the_values_of_the_archive(self):
        self.unpack("x86_64")
        helm = tool("kubernetes-helm=4", "helm"), "template", DIST / f"chart-quorate-{VERSION}.tgz"
        self.assertIn('"/transcode","item"', self.run_program(*helm, "--values=share/transcode/values.yaml"))

    def test_three_nodes_on_arm_keep_a_job_through_the_loss_of_their_leader(self):
        self.run_program(ROOT / "tools/install-debian.sh", "qemu-aarch64-static", "qemu-user-static")
        quorate = "qemu-aarch64-static", self.unpack("aarch64")
        servers, peers = ([self.address() for _ in range(3)] for _ in range(2))
        members = ",".join(f"{number}={peer}" for number, peer in enumerate(peers, 1))
        nodes = [
            self.start(
                *(*quorate, "serve", "work-queue", "--data-dir", f"node-{number}", "--node-id", str(number)),
                *("--listen", server, "--ops-listen", self.address(), "--peer-listen", peer, "--peers", members),
                *("--raft-timeout-ms", "3000"),
            )
            for number, (server, peer) in enumerate(zip(servers, peers, strict=True), 1)
        ]
        client = "--servers", ",".join(servers), "-o", "json"
        self.until(*quorate, "submit", "q", '"kept"', "--dedupe", "k", *client)
        leader = json.loads(self.until(*quorate, "cluster", "status", *client))["leader"]
        nodes[leader - 1].kill()
        self.until(*quorate, "submit", "q", '"later"', "--dedupe", "l", *client)
        self.assertRegex(self.until(*quorate, "jobs", "list", "q", *client), r'(?s)"kept".*"later"')

    def test_each_image_has_both_processors_with_their_bills_of_materials(self):
        skopeo = tool("skopeo=1.22", "skopeo"), "--insecure-policy"
        for image, program in IMAGES.items():
            for arch, name, machine in ("amd64", "x86_64", 62), ("arm64", "aarch64", 183):
                source, to = f"oci-archive:{DIST}/image-{image}-{VERSION}.oci.tar", self.dir / f"{image}-{arch}"
                self.run_program(*skopeo, "--override-arch", arch, "copy", source, f"dir:{to}")
                layer = json.loads((to / "manifest.json").read_text())["layers"][0]["digest"].partition(":")[2]
                with tarfile.open(to / layer) as files:
                    content = files.extractfile(program).read()
                self.assertEqual(int.from_bytes(content[18:20], "little"), machine)
                bom = (DIST / f"{program}-{VERSION}-linux-{name}.cdx.json").read_text()
                self.assertIn(hashlib.sha256(content).hexdigest(), bom)

    def test_docker_runs_an_image_until_it_is_healthy(self):
        name = f"{self.dir.name.replace('_', 'x')}:test"
        source = f"oci-archive:{DIST}/image-work-queue-{VERSION}.oci.tar"
        self.run_program(tool("skopeo=1.22", "skopeo"), "--insecure-policy", "copy", source, f"docker-archive:i:{name}")
        self.run_program("docker", "load", "--input", "i")
        self.addCleanup(self.run_program, "docker", "image", "rm", name)
        container = self.run_program("docker", "run", "--detach", "--network", "none", name).strip()
        self.addCleanup(self.run_program, "docker", "rm", "--force", "--volumes", container)
        self.until("docker", "exec", container, "/quorate-work-queue", "healthcheck")
        config = json.loads(self.run_program("docker", "inspect", container))[0]["Config"]
        self.assertEqual((config["User"], config["Healthcheck"]["Interval"]), ("65532:65532", 5 * 10**9))

    def test_the_chart_uses_the_images_of_this_version(self):
        chart = DIST / f"chart-quorate-{VERSION}.tgz"
        self.assertIn(f"work-queue:{VERSION}", self.run_program(tool("kubernetes-helm=4", "helm"), "template", chart))

    def test_the_documented_command_accepts_only_the_signed_files(self):
        cosign, copy = Path(tool("cosign=3.0", "cosign")), self.dir / "target/dist"
        copy.mkdir(parents=True)
        for path in DIST.iterdir():
            if not path.name.endswith(".sigstore.json"):
                (copy / path.name).symlink_to(path)
        (self.dir / "target/tools").symlink_to(cosign.parents[2])
        self.run_program(cosign, "generate-key-pair", COSIGN_PASSWORD="p")
        variables = {"COSIGN_KEY": f"{self.dir}/cosign.key", "CARGO_TARGET_DIR": str(copy.parent)}
        self.run_program(ROOT / "deploy/dist/sign", COSIGN_PASSWORD="p", **variables)
        (self.dir / "cosign.pub").rename(copy / "cosign.pub")
        script = f"PATH={cosign.parent}:$PATH; cd {copy}\n{commands('docs/releases.md', 'verify-blob')}"
        self.run_program("bash", "-ec", script)
        for changed in "SHA256SUMS", f"chart-quorate-{VERSION}.tgz":
            (copy / changed).unlink()
            (copy / changed).write_bytes((DIST / changed).read_bytes() + b"\n")
            self.run_program("bash", "-ec", script, succeeds=False)
            (copy / changed).write_bytes((DIST / changed).read_bytes())


if __name__ == "__main__":
    unittest.main()

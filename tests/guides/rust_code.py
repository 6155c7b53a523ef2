"""Checks the types of the Rust in the docs and of the example crates, against the libraries of an existing build."""

import json
import os
import re
import subprocess
import tempfile
import tomllib
from pathlib import Path

from manual import ROOT, TIMEOUT_S, Example, Manual, Verdict, problem_of

EXAMPLE_CRATES = ["quickstart", "search", "singleton"]
# The surroundings of a block that has no `main` and no test.
FRAGMENT = """
use quorate_work_queue::{*, cluster::*};
async fn fragment(
    queue: Queue,
    runner: quorate_runner::Runner,
    (node, peers, dir): (u64, Vec<(u64, String)>, &str),
    provider: opentelemetry::trace::noop::NoopTracerProvider,
) -> anyhow::Result<()> {
    @BLOCK@
    Ok(())
}
"""
# The workspace does not build this provider of rustls.
FOREIGN = "rustls::crypto::aws_lc_rs"


def libraries(artifacts: Path) -> dict[str, Path]:
    """Returns the file of each library for the target of the build. Of two versions, the later one is taken."""
    found = []
    for message in map(json.loads, artifacts.read_text().splitlines()):
        for file in message.get("filenames", []):
            if file.endswith(".rlib"):
                version = [int(number) for number in re.findall(r"\d+", re.split("[#@]", message["package_id"])[-1])]
                found.append((version, message["target"]["name"], Path(file)))
    core = next(file for _, name, file in found if name == "quorate_core")
    build = next(parent for parent in core.parents if parent.name == "debug")
    return {name: file for _, name, file in sorted(found) if build in file.parents}


class Compiler:
    """Runs rustc without generating code, which takes a second or two for a crate."""

    def __init__(self, artifacts: Path, scratch: Path) -> None:
        self.scratch = scratch
        self.libraries = libraries(artifacts)
        deps = self.libraries["tokio"].parent
        # The build is in target/HOST/debug, and its macros are in target/debug.
        self.directories = [deps, deps.parents[2] / "debug/deps", scratch]

    def check(self, name: str, file: Path, *flags: str) -> str:
        """Returns the errors. Later calls get this crate in place of the library with its name."""
        output = self.scratch / f"lib{name}.rmeta"
        command = ["rustc", "--edition=2024", "--emit=metadata", "--cap-lints=allow", f"--crate-name={name}", *flags]
        command += [f"-Ldependency={directory}" for directory in self.directories]
        command += [f"--extern={other}={path}" for other, path in self.libraries.items() if other != name]
        command += ["-o", str(output), str(file)]
        variables = os.environ | {"CARGO_MANIFEST_DIR": str(file.parents[1])}
        done = subprocess.run(
            command, cwd=ROOT, env=variables, capture_output=True, text=True, timeout=TIMEOUT_S, check=False
        )
        if done.returncode == 0:
            self.libraries[name] = output
        return problem_of(done)


def check_crate(compiler: Compiler, source: Path, name: str) -> list[Verdict]:
    crate = source / "examples" / name
    targets = [(name, "src/lib.rs", "lib")]
    for program in tomllib.loads((crate / "Cargo.toml").read_text())["bin"]:
        targets.append((f"{program['name']}_program", program["path"], "bin"))
    verdicts = []
    for target, path, kind in targets:
        problem = compiler.check(target, crate / path, f"--crate-type={kind}")
        verdicts.append(Verdict(Example(f"examples/{name}", "rust", path), problem))
    return verdicts


def check_block(compiler: Compiler, block: Example) -> Verdict:
    is_whole = "fn main(" in block.text or "test]" in block.text or "test(" in block.text
    file = compiler.scratch / "block.rs"
    file.write_text(block.text if is_whole else FRAGMENT.replace("@BLOCK@", block.text))
    return Verdict(block, compiler.check("block", file, "--test"))


def check(manual: Manual, artifacts: Path) -> list[Verdict]:
    with tempfile.TemporaryDirectory() as scratch:
        compiler = Compiler(artifacts, Path(scratch))
        verdicts = [check_block(compiler, block) for block in manual.written_in("rust") if FOREIGN not in block.text]
        # Cargo has already compiled the examples of this tree.
        if manual.source != ROOT:
            for name in EXAMPLE_CRATES:
                verdicts += check_crate(compiler, manual.source, name)
    return verdicts

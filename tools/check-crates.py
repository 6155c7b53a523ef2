#!/usr/bin/env python3
"""Checks the published crates as their users receive them. Each warning is an error.

usage: check-crates.py STEP [CRATE...]

  features   compiles without features, with each one, and with each pair; with FEATURES_PART=2/4, the second quarter of these
  archives   runs `cargo package` without compiling, and checks the content and the metadata
  contents   compiles the crates from the archives, and builds their documentation as docs.rs does
  readmes    runs the programs of each README in a new project, with its Cargo lines and the archives
"""

import itertools
import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
CARGO = os.environ.get("CARGO", "cargo").split()
# Only the tests and benchmarks of Quorate use these features.
INTERNAL = {"planted-bugs", "next-level", "sim", "simulation"}
# Ends a program that hangs.
PROGRAM_SECONDS_MAX = 120
# The archives leave out the integration tests, and a project without a replica does not use the patch for raft.
EXPECTED_WARNINGS = "spurious network|ignoring test `|[Pp]atch `protobuf-build "

failures = []


def cargo(*args, cwd=ROOT, timeout=None, keep_going=True):
    command = [*CARGO, "--color=never", *args]
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, timeout=timeout)
    if done.returncode or re.search(rf"^warning(?!: (?:{EXPECTED_WARNINGS}))", done.stderr, re.M):
        print(done.stdout, done.stderr, sep="", flush=True)
        failures.append(f"failed in {cwd}: {' '.join(command)}")
        if not keep_going:
            sys.exit(failures[-1])
        # An interrupted run never prints the list at the end.
        print(failures[-1], flush=True)
    return done.stdout


WORKSPACE = json.loads(cargo("metadata", "--no-deps", "--format-version=1", keep_going=False))
PUBLISHED = {crate["name"]: crate for crate in WORKSPACE["packages"] if crate["publish"] != []}
TARGET = Path(WORKSPACE["target_directory"])
UNPACKED = TARGET / "crates" / "unpacked"
# Without debug information, the new projects share compiled dependencies with this workspace.
os.environ.update(CARGO_TARGET_DIR=str(TARGET), CARGO_INCREMENTAL="0", CARGO_PROFILE_DEV_DEBUG="false")
# A build fails if it needs the patch for raft and does not use it.
os.environ["PROTOC"] = "/nonexistent"


def public_features(crate):
    return crate["features"].keys() - INTERNAL - {"default"}


def implied(crate, features):
    """Returns these features and all others of the crate that they enable."""
    own = crate["features"].keys() & features
    return own.union(*(implied(crate, crate["features"][feature]) for feature in own))


def docs_features(crate):
    return crate["metadata"]["docs"]["rs"]["features"] if crate["features"] else []


def write(directory, files):
    """Replaces the files in a directory. Those that do not change keep their times, so that Cargo reuses its work."""
    files = {directory / name: content for name, content in files.items()}
    for path in directory.rglob("*"):
        if path.is_file() and path not in files:
            path.unlink()
    for path, content in files.items():
        if not path.exists() or path.read_bytes() != content:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)


def patches(names, lines=""):
    """Replaces these crates and their dependencies in Quorate with the unpacked archives. Cargo warns about an unused patch, so an
    optional dependency counts only if the Cargo lines enable it. Also adds the patch that docs/rust.md gives to applications."""
    names = list(names)
    for name in names:
        crate = PUBLISHED[name]
        line = "".join(re.findall(rf"^{name} =.*", lines, re.M))
        chosen = implied(crate, {"default", *re.findall(r'"([\w-]+)"', line)})
        enabled = {item for feature in chosen for item in crate["features"][feature]}
        needed = [it for it in crate["dependencies"] if it["kind"] != "dev"]
        used = {it["name"] for it in needed if not it["optional"] or f"dep:{it['name']}" in enabled}
        names += used & PUBLISHED.keys() - set(names)
    paths = {name: UNPACKED / name for name in names} | {"protobuf-build": ROOT / "proto/protobuf-build"}
    return "[patch.crates-io]\n" + "".join(f"{name}.path = '{path}'\n" for name, path in paths.items())


def code_blocks(page: Path, language: str) -> list[tuple[str, str]]:
    """Returns the flags and the text of each block of a Markdown file in this language."""
    return re.findall(rf"^```{language}(.*?)\n(.*?)^```", page.read_text(), re.M | re.S)


def examples(name: str) -> tuple[str, list[tuple[str, str]]]:
    """Returns the Cargo lines and the programs of the README of an unpacked crate."""
    readme = setup = UNPACKED / name / "README.md"
    # The command line has no public library, so the README of the repository takes its place. It links its Cargo lines.
    if name == "quorate":
        readme, setup = ROOT / "README.md", ROOT / "docs/getting-started.md"
    lines = "".join(text for _, text in code_blocks(setup, "toml") if "dependencies]" in text)
    programs = code_blocks(readme, "rust")
    # Applications use a store only through quorate-leader-election.
    assert programs or name.startswith("quorate-store-"), f"{name}: add a program to {readme}"
    assert lines or not programs, f"{name}: add the Cargo lines of the programs to {setup}"
    return lines, programs


def selected_part(count: int) -> slice:
    """Returns the part of so many items that FEATURES_PART selects. Neighbors stay together, because they share compiled dependencies."""
    match = re.fullmatch(r"(\d+)/(\d+)", os.environ.get("FEATURES_PART") or "1/1")
    part, parts = map(int, match.groups()) if match else (0, 0)
    if not 1 <= part <= parts:
        sys.exit("FEATURES_PART is invalid; set it to a value such as 2/4, for the second of four parts")
    return slice(count * (part - 1) // parts, count * part // parts)


def features(crates):
    combinations = []
    for crate in crates:
        public = sorted(public_features(crate))
        seen = []
        for count in (0, 1, 2) if public else ():
            for chosen in itertools.combinations(public, count):
                # Combinations that enable the same features are equivalent.
                if (enabled := implied(crate, chosen)) not in seen:
                    seen.append(enabled)
                    combinations.append((len(combinations) + 1, crate["name"], chosen))
    for number, name, chosen in combinations[selected_part(len(combinations))]:
        print(f"{number} of {len(combinations)}, {name}: {' '.join(chosen) or 'no feature'}", flush=True)
        cargo("check", "-p", name, "--no-default-features", "--features", ",".join(chosen))


def archives(_=None):
    # The verification of Cargo caches dependencies by version, so a second run could use old code. See `contents`.
    cargo("package", "--no-verify", "--allow-dirty", *(f"--package={name}" for name in PUBLISHED), keep_going=False)
    for name, crate in PUBLISHED.items():
        with tarfile.open(TARGET / "package" / f"{name}-{crate['version']}.crate") as archive:
            files = {file.name.split("/", 1)[1]: archive.extractfile(file).read() for file in archive}
        write(UNPACKED / name, files)
        for license in "LICENSE-APACHE", "LICENSE-MIT":
            assert files.get(license) == (ROOT / license).read_bytes(), f"{name}: add a symbolic link to {license}"
        for field in "description", "repository", "readme", "keywords", "categories", "rust_version":
            assert crate[field], f"{name}: set {field}"
        assert not implied(crate, docs_features(crate)) & INTERNAL, f"{name}: remove internal features from docs.rs"
        for feature in public_features(crate):
            assert f"`{feature}`" in files["README.md"].decode(), f"{name}: describe {feature} in the README"
        for path in (path for path in files if path.endswith(".rs")):
            for included in re.findall(r'(?:#\[path = |include_\w+!\()"([^"]+)"', files[path].decode()):
                assert os.path.normpath(f"{path}/../{included}") in files, f"{name}: {path} needs {included}"
        examples(name)
    print(f"packaged: {' '.join(PUBLISHED)}", flush=True)


def contents(crates):
    archives()
    libraries = [name for name in PUBLISHED if name != "quorate"]
    (UNPACKED / "Cargo.toml").write_text(f"[workspace]\nresolver = '3'\nmembers = {list(PUBLISHED)}\n{patches(libraries)}")
    shutil.copy(ROOT / "Cargo.lock", UNPACKED)
    cargo("check", "--workspace", cwd=UNPACKED)
    for crate in crates:
        print(f"documentation: {crate['name']}", flush=True)
        cargo("doc", "--no-deps", "-p", crate["name"], "--features", ",".join(docs_features(crate)), cwd=UNPACKED)


def readmes(crates):
    archives()
    for name in (crate["name"] for crate in crates):
        lines, programs = examples(name)
        if not programs:
            continue
        used = [crate for crate in PUBLISHED if re.search(rf"^{crate} =", lines, re.M)]
        manifest = f"[package]\nname = 'readme-{name}'\nedition = '2024'\n{lines}[workspace]\n{patches(used, lines)}"
        files, runs = {"Cargo.toml": manifest.encode()}, []
        for number, (flags, text) in enumerate(programs, 1):
            program, is_test = f"{name}-{number}", "#[tokio::test" in text
            files[f"{'tests' if is_test else 'src/bin'}/{program}.rs"] = text.encode()
            runs.append(("test" if is_test else "run", f"--{'test' if is_test else 'bin'}={program}", "no_run" in flags))
        project = TARGET / "crates" / f"readme-{name}"
        write(project, files)
        # A program that needs files is no doctest, but runs here after the commands that create them.
        setups = [text for flags, text in code_blocks(UNPACKED / name / "README.md", "sh") if "setup" in flags]
        for script in setups:
            subprocess.run(["sh", "-ec", script], cwd=project, check=True)
        for command, target, is_no_run in runs:
            needs_cluster = is_no_run and not setups
            print(f"README: {'build' if needs_cluster else command} {target}", flush=True)
            cargo("build", target, cwd=project)
            if not needs_cluster:
                cargo(command, target, cwd=project, timeout=PROGRAM_SECONDS_MAX)


STEPS = {step.__name__: step for step in (features, archives, contents, readmes)}
if len(sys.argv) < 2 or sys.argv[1] not in STEPS or set(sys.argv[2:]) - PUBLISHED.keys():
    sys.exit(__doc__)
STEPS[sys.argv[1]]([PUBLISHED[name] for name in sys.argv[2:] or PUBLISHED])
sys.exit("\n".join(failures) or 0)

#!/usr/bin/env python3
"""Checks the published crates as their users receive them. Each warning is an error.

usage: check-crates.py STEP [CRATE...]

  features   compiles without features, with each one, and with each pair; with FEATURES_PART=2/4, the second quarter of these
  choices    checks without compiling who selects the provider of rustls and the version of k8s-openapi, and the Cargo lines of the docs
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
import tomllib
from collections.abc import Iterable
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
CARGO = os.environ.get("CARGO", "cargo").split()
# Only the tests and benchmarks of Quorate use these features.
INTERNAL = {"planted-bugs", "next-level", "sim", "simulation"}
# A feature with this suffix has the code of the one without it, but leaves its choices to the application.
BASE = "-base"
# Ends a program that hangs.
PROGRAM_SECONDS_MAX = 120
# The archives leave out the integration tests, and a project without a replica does not use the patch for raft.
EXPECTED_WARNINGS = "spurious network|ignoring test `|[Pp]atch `protobuf-build "

# A package in the output of `cargo metadata`.
Crate = dict[str, Any]

failures: list[str] = []


def cargo(
    *args: str, cwd: Path = ROOT, timeout: int | None = None, keep_going: bool = True, env: dict[str, str] | None = None
) -> str:
    command = [*CARGO, "--color=never", *args]
    done = subprocess.run(
        command, check=False, cwd=cwd, capture_output=True, text=True, timeout=timeout, env=os.environ | (env or {})
    )
    if done.returncode or re.search(rf"^warning(?!: (?:{EXPECTED_WARNINGS}))", done.stderr, re.MULTILINE):
        print(done.stdout, done.stderr, sep="", flush=True)
        failures.append(f"failed in {cwd}: {' '.join(command)}")
        if not keep_going:
            sys.exit(failures[-1])
        # An interrupted run never prints the list at the end.
        print(failures[-1], flush=True)
    return done.stdout


WORKSPACE = json.loads(cargo("metadata", "--no-deps", "--format-version=1", keep_going=False))
PUBLISHED = {crate["name"]: crate for crate in WORKSPACE["packages"] if crate["publish"] != []}
REPOSITORY = PUBLISHED["quorate"]["repository"]
TARGET = Path(WORKSPACE["target_directory"])
UNPACKED = TARGET / "crates" / "unpacked"
RAFT_PATCH = f"protobuf-build.path = '{ROOT}/proto/protobuf-build'\n"
# Without debug information, the new projects share compiled dependencies with this workspace.
os.environ.update(CARGO_TARGET_DIR=str(TARGET), CARGO_INCREMENTAL="0", CARGO_PROFILE_DEV_DEBUG="false")
# A build fails if it needs the patch for raft and does not use it.
os.environ["PROTOC"] = "/nonexistent"


def public_features(crate: Crate) -> set[str]:
    return set(crate["features"]) - INTERNAL - {"default"}


def implied(crate: Crate, features: Iterable[str]) -> set[str]:
    """Returns these features and all others of the crate that they enable."""
    own = set(features).intersection(crate["features"])
    return own.union(*(implied(crate, crate["features"][feature]) for feature in own))


def docs_features(crate: Crate) -> list[str]:
    return crate["metadata"]["docs"]["rs"]["features"] if crate["features"] else []


def write(directory: Path, files: dict[str, bytes]) -> None:
    """Replaces the files in a directory. Those that do not change keep their times, so that Cargo reuses its work."""
    contents = {directory / name: content for name, content in files.items()}
    for path in directory.rglob("*"):
        if path.is_file() and path not in contents:
            path.unlink()
    for path, content in contents.items():
        if not path.exists() or path.read_bytes() != content:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)


def patches(names: Iterable[str], lines: str = "") -> str:
    """Replaces these crates and their dependencies in Quorate with the unpacked archives. Cargo warns about an unused patch, so an
    optional dependency counts only if the Cargo lines enable it. Returns the lines of `[patch.crates-io]`."""
    names = list(names)
    for name in names:
        crate = PUBLISHED[name]
        line = "".join(re.findall(rf"^{name} =.*", lines, re.MULTILINE))
        chosen = implied(crate, {"default", *re.findall(r'"([\w-]+)"', line)})
        enabled = {item for feature in chosen for item in crate["features"][feature]}
        needed = [other for other in crate["dependencies"] if other["kind"] != "dev"]
        used = {other["name"] for other in needed if not other["optional"] or f"dep:{other['name']}" in enabled}
        names += used & PUBLISHED.keys() - set(names)
    return "".join(f"{name}.path = '{UNPACKED / name}'\n" for name in names)


def with_archives(lines: str) -> str:
    """Returns the Cargo lines of a page with the archives instead of the repository. They have the patch for raft only if the page has it."""
    used = [crate for crate in PUBLISHED if re.search(rf"^{crate} =", lines, re.MULTILINE)]
    lines = lines.replace(f'protobuf-build = {{ git = "{REPOSITORY}" }}\n', RAFT_PATCH)
    lines = lines.replace(f'git = "{REPOSITORY}"', 'version = "*"')
    table = "[patch.crates-io]\n"
    before, _, after = lines.partition(table)
    return before + table + patches(used, lines) + after


def code_blocks(page: Path, language: str) -> list[tuple[str, str]]:
    """Returns the flags and the text of each block of a Markdown file in this language."""
    return re.findall(rf"^```{language}(.*?)\n(.*?)^```", page.read_text(), re.MULTILINE | re.DOTALL)


def examples(name: str) -> tuple[str, list[tuple[str, str]]]:
    """Returns the Cargo lines and the programs of the README of an unpacked crate."""
    # The command line has no public library, so the README of the repository takes its place.
    readme = ROOT / "README.md" if name == "quorate" else UNPACKED / name / "README.md"
    lines = "".join(text for _, text in code_blocks(readme, "toml") if "dependencies]" in text)
    programs = code_blocks(readme, "rust")
    # Applications use a store only through quorate-leader-election.
    assert programs or name.startswith("quorate-store-"), f"{name}: add a program to {readme}"
    assert lines or not programs, f"{name}: add the Cargo lines of the programs to {readme}"
    return lines, programs


def selected_part(count: int) -> slice:
    """Returns the part of so many items that FEATURES_PART selects. Neighbors stay together, because they share compiled dependencies."""
    match = re.fullmatch(r"(\d+)/(\d+)", os.environ.get("FEATURES_PART") or "1/1")
    part, parts = map(int, match.groups()) if match else (0, 0)
    if not 1 <= part <= parts:
        sys.exit("FEATURES_PART is invalid; set it to a value such as 2/4, for the second of four parts")
    return slice(count * (part - 1) // parts, count * part // parts)


def features(crates: list[Crate]) -> None:
    combinations: list[tuple[int, str, tuple[str, ...]]] = []
    for crate in crates:
        public = sorted(public_features(crate))
        seen = []
        for count in (0, 1, 2) if public else ():
            for chosen in itertools.combinations(public, count):
                # The pairs of the features without the suffix have the same code.
                if count == 2 and any(feature.endswith(BASE) for feature in chosen):
                    continue
                # Combinations that enable the same features are equivalent.
                if (enabled := implied(crate, chosen)) not in seen:
                    seen.append(enabled)
                    combinations.append((len(combinations) + 1, crate["name"], chosen))
    for number, name, chosen in combinations[selected_part(len(combinations))]:
        print(f"{number} of {len(combinations)}, {name}: {' '.join(chosen) or 'no feature'}", flush=True)
        # This takes the place of an application that selects the latest version. The feature `kubernetes` selects the oldest.
        env = {"K8S_OPENAPI_ENABLED_VERSION": "1.37"} if chosen == ("kubernetes-base",) else {}
        cargo("check", "-p", name, "--no-default-features", "--features", ",".join(chosen), env=env)


def dependencies(name: str, chosen: Iterable[str]) -> dict[str, set[str]]:
    """Returns the crates that an application gets with only these features of a crate, and the features of each."""
    selection = ["-p", name, "--no-default-features", "--features", ",".join(chosen)]
    tree = cargo("tree", *selection, "--edges=normal", "--prefix=none", "--format={p} [{f}]", keep_going=False)
    return {crate: set(enabled.split(",")) for crate, enabled in re.findall(r"^(\S+) .*\[(.*)\]", tree, re.MULTILINE)}


def selections(name: str, chosen: Iterable[str]) -> set[str]:
    """Returns the providers of rustls and the versions of k8s-openapi that these features select."""
    tree = dependencies(name, chosen)
    providers = tree.get("rustls", set()) & {"ring", "aws_lc_rs"}
    return providers | {feature for feature in tree.get("k8s-openapi", ()) if feature.startswith("v1_")}


def check_base_features(crate: Crate) -> None:
    """The features with the suffix select nothing, and those without it select what they did in the releases."""
    name = crate["name"]
    public = public_features(crate)
    selecting = {feature for feature in public if feature + BASE in public}
    if name == "quorate-core":
        selecting.add("ring")
    if not selecting:
        return
    neutral = sorted(feature for feature in public if not implied(crate, [feature]) & selecting)
    if selected := selections(name, neutral):
        failures.append(
            f"{name}: one of {neutral} selects {sorted(selected)}; only a feature with a twin in {BASE} may do that"
        )
    for feature in sorted(selecting - {"ring"}):
        expected = {"ring", "v1_33"} if feature == "kubernetes" else {"ring"}
        if selections(name, [feature]) != expected:
            failures.append(f"{name}: {feature} must select {sorted(expected)}, because applications rely on it")
        enabled = crate["features"][feature]
        if feature + BASE not in enabled or any(item.startswith("dep:") for item in enabled):
            failures.append(f"{name}: {feature} must enable {feature}{BASE}, and get all its dependencies from there")


def check_cargo_lines(page: str, lines: str) -> None:
    """A block of dependencies names the repository, and has the patch if it builds raft."""
    manifest = tomllib.loads(lines)
    has_patch = manifest.get("patch", {}).get("crates-io", {}).get("protobuf-build") == {"git": REPOSITORY}
    for name, line in [*manifest.get("dependencies", {}).items(), *manifest.get("dev-dependencies", {}).items()]:
        if name not in PUBLISHED:
            continue
        if isinstance(line, str) or line.get("git") != REPOSITORY:
            failures.append(f'{page}: give {name} the source git = "{REPOSITORY}"')
            continue
        chosen = line.get("features", [])
        if line.get("default-features", True) and "default" in PUBLISHED[name]["features"]:
            chosen.append("default")
        if "raft" in dependencies(name, chosen) and not has_patch:
            failures.append(f"{page}: {name} builds raft; add the patch of docs/rust.md to the same block")


def choices(crates: list[Crate]) -> None:
    for crate in crates:
        check_base_features(crate)
    pages = subprocess.run(["git", "ls-files", "*.md"], cwd=ROOT, capture_output=True, text=True, check=True)
    for page in pages.stdout.splitlines():
        for _, lines in code_blocks(ROOT / page, "toml"):
            if "dependencies]" in lines:
                check_cargo_lines(page, lines)


def archives(_: list[Crate] | None = None) -> None:
    # The verification of Cargo caches dependencies by version, so a second run could use old code. See `contents`.
    cargo("package", "--no-verify", "--allow-dirty", *(f"--package={name}" for name in PUBLISHED), keep_going=False)
    for name, crate in PUBLISHED.items():
        with tarfile.open(TARGET / "package" / f"{name}-{crate['version']}.crate") as archive:
            files = {
                file.name.split("/", 1)[1]: content.read() for file in archive if (content := archive.extractfile(file))
            }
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


def contents(crates: list[Crate]) -> None:
    archives()
    libraries = [name for name in PUBLISHED if name != "quorate"]
    workspace = f"[workspace]\nresolver = '3'\nmembers = {list(PUBLISHED)}\n"
    (UNPACKED / "Cargo.toml").write_text(f"{workspace}[patch.crates-io]\n{RAFT_PATCH}{patches(libraries)}")
    shutil.copy(ROOT / "Cargo.lock", UNPACKED)
    cargo("check", "--workspace", cwd=UNPACKED)
    for crate in crates:
        print(f"documentation: {crate['name']}", flush=True)
        cargo("doc", "--no-deps", "-p", crate["name"], "--features", ",".join(docs_features(crate)), cwd=UNPACKED)


def readmes(crates: list[Crate]) -> None:
    archives()
    for name in (crate["name"] for crate in crates):
        lines, programs = examples(name)
        if not programs:
            continue
        manifest = f"[package]\nname = 'readme-{name}'\nedition = '2024'\n[workspace]\n{with_archives(lines)}"
        files = {"Cargo.toml": manifest.encode()}
        runs = []
        for number, (flags, text) in enumerate(programs, 1):
            program, is_test = f"{name}-{number}", "#[tokio::test" in text
            files[f"{'tests' if is_test else 'src/bin'}/{program}.rs"] = text.encode()
            runs.append(
                ("test" if is_test else "run", f"--{'test' if is_test else 'bin'}={program}", "no_run" in flags)
            )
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


STEPS = {step.__name__: step for step in (features, choices, archives, contents, readmes)}
if len(sys.argv) < 2 or sys.argv[1] not in STEPS or set(sys.argv[2:]) - PUBLISHED.keys():
    sys.exit(__doc__)
STEPS[sys.argv[1]]([PUBLISHED[name] for name in sys.argv[2:] or PUBLISHED])
sys.exit("\n".join(failures) or 0)

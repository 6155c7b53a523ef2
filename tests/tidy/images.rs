//! Checks the files from which images are built, and those that run them.

use std::path::Path;
use std::process::Command;

#[test]
fn a_binary_with_test_hooks_is_rejected() {
    let out = concat!(env!("CARGO_TARGET_TMPDIR"), "/images");
    let binaries = format!("{out}/x86_64-unknown-linux-gnu/dist");
    std::fs::create_dir_all(&binaries).unwrap();
    std::fs::write(format!("{binaries}/quorate"), "").unwrap();
    // The script builds the binaries, or it is given them.
    for (hook, given) in [("TEST_NEXT_LEVEL", ""), ("TEST_PLANTED_BUGS", &binaries)] {
        std::fs::write(format!("{binaries}/quorate-bench"), hook).unwrap();
        let output = Command::new(format!("{}/deploy/images/build", super::ROOT))
            .args(["--layers-only", "quorate"])
            .envs([("CARGO", "true"), ("OUT", out), ("PROFILE", "dist")])
            .envs([("BINARIES", given), ("FOR_TESTS", "")])
            .env("TRIPLE", "x86_64-unknown-linux-gnu")
            .output()
            .unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && errors.contains("quorate-bench contains test hooks"),
            "{errors}"
        );
    }
}

/// Cargo refuses a workspace with a missing member, and only a real compilation in Docker would show that.
#[test]
fn the_context_of_docker_has_each_member_of_the_workspace() {
    let rules = super::read(".dockerignore");
    let included: Vec<_> = rules
        .lines()
        .filter_map(|rule| rule.strip_prefix('!'))
        .collect();
    let workspace = super::read("Cargo.toml");
    let (_, members) = workspace.split_once("\nmembers = [").unwrap();
    let (members, _) = members.split_once(']').unwrap();
    for member in members.split('"').skip(1).step_by(2) {
        let manifest = Path::new(member).join("Cargo.toml");
        assert!(
            included.iter().any(|path| manifest.starts_with(path)),
            "add !{member} to .dockerignore"
        );
    }
}

/// A container that has joined the network of another one loses it when that one restarts.
#[test]
fn only_an_idle_container_owns_a_shared_network() {
    for path in super::files("") {
        let extension = Path::new(&path).extension().unwrap_or_default();
        if !["md", "yaml", "yml"]
            .iter()
            .any(|known| extension == *known)
        {
            continue;
        }
        for line in super::read(&path).lines() {
            if let Some(owner) = line.trim().strip_prefix("network_mode: service:") {
                assert!(
                    owner.starts_with("pod"),
                    "{path}: a restart of {owner} cuts off the container that shares its network; let both join an idle service `pod`"
                );
            }
        }
    }
}

//! Checks that `make images` puts no test build into an image.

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
            .output()
            .unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && errors.contains("quorate-bench contains test hooks"),
            "{errors}"
        );
    }
}

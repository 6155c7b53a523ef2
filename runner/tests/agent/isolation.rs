//! Proves that a command can neither read the secrets of the agent, nor block it, nor make it publish other files.

use super::{Bench, failure, job};
use bytes::Bytes;
use quorate_queue_contract::fake::FakeJob;
use quorate_runner::agent::{StartError, User};
use quorate_work_queue::files::Blobs;
use quorate_work_queue::machine::Settlement;
use std::os::unix::fs::PermissionsExt;

/// Proves that a command gets neither the agent's variables, which can name secrets, nor its open files.
#[tokio::test]
async fn a_command_inherits_only_what_the_configuration_names() {
    let mut bench = Bench::new(
        10_000,
        r#"{ env | grep -v '^WORK_' | cut -d= -f1 | sort; ls -l /proc/self/fd | grep -c secret; umask; } >&2; exit 1"#,
    );
    bench.config.env = vec![("OWN".into(), "x".into())];
    let secret = std::fs::File::create(bench.path("secret")).unwrap();
    rustix::io::fcntl_setfd(&secret, rustix::io::FdFlags::empty()).unwrap();
    assert!(std::env::var_os("CARGO_MANIFEST_DIR").is_some());
    let log = failure(bench.one(job("")).await).log_tail;
    let allowed = [
        "HOME", "LANG", "OWN", "PATH", "PWD", "SHLVL", "TMPDIR", "_", "0", "0077",
    ];
    let found: Vec<&str> = log.lines().collect();
    assert!(found.contains(&"OWN") && found.contains(&"PATH"), "{log}");
    assert!(found.iter().all(|line| allowed.contains(line)), "{log}");
}

/// Proves that an agent with another user for its commands starts if and only if it runs as root.
#[tokio::test]
async fn only_root_can_choose_another_user() {
    let mut bench = Bench::new(10_000, "true");
    std::fs::set_permissions(bench.dir.path(), std::fs::Permissions::from_mode(0o711)).unwrap();
    bench.config.user = Some("65533:65533".parse::<User>().unwrap());
    if rustix::process::geteuid().is_root() {
        assert!(matches!(bench.one(job("")).await, Settlement::Complete(_)));
    } else {
        let error = bench.start().await.unwrap();
        assert!(matches!(error, Err(StartError::User)));
    }
}

/// Proves that a command can run as another user, who can use its files and no others.
#[tokio::test]
#[ignore = "needs root"]
async fn a_command_can_run_as_another_user() {
    let mut bench = Bench::new(
        10_000,
        r#"cat "$WORK_ITEM_FILE" "$WORK_INPUT_DIR/in" > "$WORK_OUTPUT_DIR/both" &&
        kill -9 $PPID 2>/dev/null || id -u > "$WORK_OUTPUT_DIR/result.json""#,
    );
    // The command must be able to open its script.
    std::fs::set_permissions(bench.dir.path(), std::fs::Permissions::from_mode(0o711)).unwrap();
    bench.config.user = Some("65533:65533".parse::<User>().unwrap());
    assert!(
        rustix::process::geteuid().is_root(),
        "run this test as root"
    );
    let blobs = Blobs::open(bench.config.blobs.as_deref().unwrap()).unwrap();
    let input = blobs.put("in", Bytes::from("b")).await.unwrap();
    let settlement = bench
        .one(FakeJob {
            inputs: vec![input],
            ..job("a")
        })
        .await;
    let Settlement::Complete(done) = settlement else {
        panic!("{settlement:?}");
    };
    assert_eq!(&done.result[..], b"65533");
    assert_eq!(&blobs.get(&done.outputs[0], 9).await.unwrap()[..], b"ab");
}

/// Proves that pipes in place of the files that the agent reads do not block it. All tasks of this test share a thread.
#[tokio::test]
async fn pipes_in_the_directory_of_a_command_do_not_block_the_agent() {
    let bench = Bench::new(
        10_000,
        r#"mkfifo "$WORK_PROGRESS_FILE" "$WORK_CHECKPOINT_DIR/x" "$WORK_OUTPUT_DIR/result.json"
        rm -r "$WORK_INPUT_DIR"; sleep 3; exit 0"#,
    );
    let failure = failure(bench.one(job("")).await);
    assert!(
        !failure.retry && failure.error.contains("result.json"),
        "{failure:?}"
    );
}

/// Proves that a command cannot publish other files with a link in place of its output directory.
#[tokio::test]
async fn a_link_in_place_of_the_output_directory_is_not_followed() {
    let bench = Bench::new(
        10_000,
        r#"rmdir "$WORK_OUTPUT_DIR"; ln -s "$(dirname "$0")" "$WORK_OUTPUT_DIR""#,
    );
    let failure = failure(bench.one(job("")).await);
    assert!(
        failure.error.contains("cannot store the outputs"),
        "{failure:?}"
    );
    assert!(!bench.path("blobs/jobs").exists());
}

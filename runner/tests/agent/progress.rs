//! Proves that the checkpoints and the progress of a command reach the queue.

use super::{Bench, file};
use quorate_work_queue::machine::{Completion, Settlement};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Proves the drain: the command receives SIGTERM after the drain time, its checkpoint is saved, the job returns to the
/// queue without counting an attempt, and the next attempt receives the checkpoint.
#[tokio::test]
async fn shutdown_saves_the_checkpoint_and_returns_the_job() {
    let script = r#"trap 'echo saved > "$WORK_CHECKPOINT_DIR/state"; exit 0' TERM
        if test -f "$WORK_CHECKPOINT_DIR/state"; then
            echo "\"$(cat "$WORK_CHECKPOINT_DIR/state")\"" > "$WORK_OUTPUT_DIR/result.json"; exit 0
        fi
        echo $$ > "$(dirname "$0")/self"
        while :; do sleep 0.05; done"#;
    let mut bench = Bench::new(10_000, script);
    // A quarter of the lease remains for the command after SIGTERM.
    bench.config.grace = Duration::from_secs(10);
    bench.config.drain = Duration::from_secs(6);
    let agent = bench.start();
    let id = bench.fake.push("");
    file(&bench.path("self")).await;
    let report = bench.finish(agent).await;
    assert_eq!((report.released, report.failed, report.lost), (1, 0, 0));
    assert_eq!(bench.fake.lock().settled, [(id, Settlement::Release)]);

    bench.stop = CancellationToken::new();
    let agent = bench.start();
    let result = bench
        .fake
        .until(|state| {
            state
                .settled
                .iter()
                .find_map(|(_, settlement)| match settlement {
                    Settlement::Complete(Completion { result, .. }) => Some(result.clone()),
                    _ => None,
                })
        })
        .await;
    assert_eq!(&result[..], b"\"saved\"");
    bench.finish(agent).await;
}

/// Proves that the progress of a running command reaches the queue, in the format of ffmpeg and with the total from the
/// payload.
#[tokio::test]
async fn progress_of_a_running_command_arrives() {
    let mut bench = Bench::new(
        10_000,
        r#"printf 'frame=12\nspeed=2x\nprogress=continue\n' > "$WORK_PROGRESS_FILE"
        while ! test -f "$(dirname "$0")/go"; do sleep 0.02; done"#,
    );
    bench.config.progress_total = Some("/video/frames".to_owned());
    let agent = bench.start();
    let id = bench.fake.push(r#"{"video":{"frames":48}}"#);
    let progress = bench
        .fake
        .until(|state| state.progress.first().cloned())
        .await
        .1;
    assert_eq!(
        (progress.done, progress.total, &*progress.unit),
        (12.0, 48.0, "frames")
    );
    std::fs::write(bench.path("go"), "").unwrap();
    bench.fake.outcome(id).await;
    bench.finish(agent).await;
}

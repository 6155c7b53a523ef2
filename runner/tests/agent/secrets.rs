//! Proves that the reports of an attempt contain no value of a secret.

use super::{Bench, failure, job};
use quorate_runner::agent::Secrets;

/// Returns an agent with a secret that the tests did not have to set, and its value.
fn bench(script: &str) -> (Bench, String) {
    let mut bench = Bench::new(10_000, script);
    let secrets = Secrets::from_environment(&["PATH".into()]).unwrap();
    bench.config.set_secrets(secrets);
    (bench, std::env::var("PATH").unwrap())
}

#[tokio::test]
async fn a_value_is_masked_before_the_tail_is_cut() {
    let (bench, value) = bench(r#"printf '%s%4093s' "$PATH" ''; exit 1"#);
    let failure = failure(bench.one(job("")).await);
    assert_eq!(failure.log_tail.trim_end(), "***");
    assert!(!format!("{:?}", bench.config).contains(&value));
}

#[tokio::test]
async fn a_value_is_masked_in_progress() {
    let (bench, _) = bench(
        r#"echo "1/2 files in $PATH" > "$WORK_PROGRESS_FILE"
        while ! test -f "$(dirname "$0")/go"; do sleep 0.02; done"#,
    );
    let agent = bench.start();
    let id = bench.fake.push("");
    let first = bench.fake.until(|state| state.progress.first().cloned());
    assert_eq!(&*first.await.1.message, "in ***");
    std::fs::write(bench.path("go"), "").unwrap();
    bench.fake.outcome(id).await;
    bench.finish(agent).await;
}

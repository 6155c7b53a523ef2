//! Proves what a move does with a pause, and what it says about dead jobs.

use super::faults::interrupt;
use super::*;
use crate::machine::Failure;

#[tokio::test]
async fn only_the_pause_of_an_operator_moves_also_after_an_interruption() {
    for is_paused in [false, true] {
        let (east, west, _dir) = clusters().await;
        east.client.enqueue("q", &1).await.unwrap();
        west.set("q", |_| ()).await;
        if is_paused {
            east.client.pause("q").await.unwrap();
        }
        let target_is_paused = async || west.client.inspect("q").await.unwrap().paused;
        interrupt(&east, &west, None).await;
        move_all(&east, &west).await;
        assert_eq!(target_is_paused().await, is_paused);
        let source = east.client.inspect("q").await.unwrap();
        assert_eq!(source.moved_to.as_deref(), Some("west"));

        // A later move does not stop the target again.
        west.client.resume("q").await.unwrap();
        move_all(&east, &west).await;
        assert!(!target_is_paused().await);
    }
}

#[tokio::test]
async fn a_move_names_the_dead_jobs_that_stay_and_its_advice_takes_them_along() {
    let (east, west, _dir) = clusters().await;
    let errors = ["order 1 is gone", "order 2 is gone", "x", "y", "z"];
    for error in errors {
        east.client.enqueue("q", &1).await.unwrap();
        let lease = &east.lease("q", 1).await[0];
        east.settle(lease, Settlement::Fail(Failure::dead(error)))
            .await;
    }
    let warnings = plan("q", &east, &west).await.unwrap().warnings;
    assert!(warnings[0].starts_with("east keeps 5 dead jobs, and deletes the first by 2"));
    assert_eq!(warnings[1], "the cause of 2 dead jobs: order # is gone");
    assert!(warnings[4].starts_with("for the causes of 1 further dead job, run"));

    assert_eq!(move_all(&east, &west).await.jobs, 0);
    east.client.redrive("q", Default::default()).await.unwrap();
    assert_eq!(move_all(&east, &west).await.jobs, 5);
}

#[tokio::test]
async fn the_retention_of_dead_jobs_moves_also_for_a_dead_letter_queue() {
    let (east, west, _dir) = clusters().await;
    let month_ms = 30 * 24 * 3_600_000;
    east.set("dead", |settings| settings.set_dead_retention_ms(month_ms))
        .await;
    east.set("q", |settings| {
        settings.dead_letter = Name::new("dead").ok();
    })
    .await;
    west.client.enqueue("dead", &1).await.unwrap();
    move_all(&east, &west).await;
    let settings = async |name| west.client.inspect(name).await.unwrap().settings;
    assert_eq!(settings("dead").await.kept_dead_ms(), month_ms);
    assert_eq!(
        settings("q").await.kept_dead_ms(),
        limits::DEAD_RETENTION_MS
    );
}

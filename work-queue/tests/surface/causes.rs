//! Proves the way from failed jobs to their causes, and that one filter lists, retries and cancels them.

use super::enqueue_one;
use crate::container::Container;
use crate::levels::serve;
use quorate_work_queue::errors::Code;
use quorate_work_queue::jobs::{JobFilter, JobSelection, Redrive, Rule, State};
use quorate_work_queue::machine::{Command, Failure, LeaseRequest, Settle, Settlement};
use quorate_work_queue::queues::{Name, Settings};
use quorate_work_queue::service::RequestContext;
use quorate_work_queue::{NodeConfig, Queue};
use serde_json::{Value, json};
use std::time::Duration;

/// Enqueues jobs with the payloads `{"order":"A-N"}`.
async fn fill(queue: &Queue, name: &str, count: usize) {
    let order = |number| {
        queue
            .job(name, &json!({ "order": format!("A-{number}") }))
            .build()
            .unwrap()
    };
    let jobs: Vec<_> = (0..count).map(order).collect();
    for part in jobs.chunks(1_000) {
        queue.add(name, part.to_vec()).await.unwrap();
    }
}

/// Fails the next jobs of a queue. `failure` receives the order of each.
async fn fail(queue: &Queue, name: &str, count: u32, failure: impl Fn(&str) -> Failure) {
    let service = queue.service();
    let caller = RequestContext::default();
    let lease = Command::lease(LeaseRequest {
        queue: Name::new(name).unwrap(),
        worker: "w".into(),
        session: None,
        max: count,
        lease_ms: None,
        heartbeat: 0,
        provides: Default::default(),
        temporary_ms: None,
    });
    let (_, leases) = service
        .execute(&caller, lease)
        .await
        .unwrap()
        .leased()
        .unwrap();
    let settle = leases.iter().map(|lease| {
        let payload: Value = serde_json::from_slice(&lease.payload).unwrap();
        Settle {
            lease: lease.id,
            session: None,
            settlement: Settlement::Fail(failure(payload["order"].as_str().unwrap())),
        }
    });
    let settle = Command::Settle {
        settle: settle.collect(),
        then: None,
    };
    service.execute(&caller, settle).await.unwrap();
}

fn retried_later(error: String) -> Failure {
    Failure {
        delay_ms: Some(3_600_000),
        ..Failure::new(error)
    }
}

fn filter(edit: impl FnOnce(&mut JobFilter)) -> JobFilter {
    let mut filter = JobFilter::default();
    edit(&mut filter);
    filter
}

/// Returns a replica, and a client of it over gRPC.
async fn cluster() -> (Queue, Queue) {
    let node = Queue::in_memory().await.unwrap();
    let remote = Queue::connect(&serve(&node).await).unwrap();
    (node, remote)
}

#[tokio::test]
async fn each_cause_can_be_listed_retried_and_cancelled() {
    let (_node, queue) = cluster().await;
    fill(&queue, "orders", 40).await;
    let down = |order: &str| format!("payments is down for order {order}");
    fail(&queue, "orders", 17, |order| Failure::dead(down(order))).await;
    fail(&queue, "orders", 10, |_| Failure::dead("KeyError: vat_id")).await;
    fail(&queue, "orders", 3, |order| retried_later(down(order))).await;

    let causes = queue.causes("orders").await.unwrap().items;
    let rows: Vec<_> = causes
        .iter()
        .map(|cause| (&*cause.text, cause.dead, cause.retrying))
        .collect();
    assert_eq!(
        rows,
        [
            ("payments is down for order #", 17, 3),
            ("KeyError: vat_id", 10, 0)
        ]
    );
    let example = queue.get(causes[0].example).await.unwrap();
    assert_eq!(example.error(), down("A-29"));
    assert_eq!(example.attempts[0].ended, Some(causes[0].last));

    let of_cause = |place: usize| filter(|filter| filter.cause = Some(causes[place].id.clone()));
    assert_eq!(
        queue.jobs("orders", of_cause(0), 100).await.unwrap().len(),
        20
    );
    let by_text = filter(|filter| filter.error_contains = Some(causes[0].text.clone()));
    assert_eq!(queue.jobs("orders", by_text, 100).await.unwrap().len(), 20);
    let mut preview = Redrive::matching(of_cause(0));
    preview.dry_run = true;
    assert_eq!(queue.redrive("orders", preview).await, Ok(20));
    assert_eq!(
        queue
            .redrive("orders", Redrive::matching(of_cause(0)))
            .await,
        Ok(20)
    );
    let cancelled = queue
        .cancel_jobs("orders", JobSelection::matching(of_cause(1)))
        .await;
    assert_eq!(cancelled.unwrap().count, 10);
    let counts = queue.inspect("orders").await.unwrap().counts;
    assert_eq!((counts.ready, counts.cancelled), (30, 10));
    assert_eq!(queue.causes("orders").await.unwrap().items, []);
}

#[tokio::test]
async fn too_many_causes_are_counted_and_do_not_hide_a_large_one() {
    let (_node, queue) = cluster().await;
    fill(&queue, "orders", 700).await;
    let spelled = |order: &str| -> String {
        order
            .bytes()
            .map(|byte| char::from(b'g' + byte % 16))
            .collect()
    };
    fail(&queue, "orders", 600, |order| Failure::dead(spelled(order))).await;
    fail(&queue, "orders", 100, |_| Failure::dead("down")).await;
    let causes = queue.causes("orders").await.unwrap();
    assert_eq!((causes.items.len(), causes.other_jobs), (500, 101));
    assert_eq!(
        (&*causes.items[0].text, causes.items[0].dead),
        ("down", 100)
    );
}

#[tokio::test]
async fn a_payload_on_disk_is_found_in_any_state_beyond_the_first_scan() {
    let dir = tempfile::tempdir().unwrap();
    let queue = Queue::embedded(NodeConfig::single(dir.path()))
        .await
        .unwrap();
    fill(&queue, "orders", 6_000).await;
    fail(&queue, "orders", 600, |_| Failure::dead("no")).await;
    let orders = filter(|filter| filter.payload_contains = Some("A-599".into()));
    let found = queue.jobs("orders", orders.clone(), 100).await.unwrap();
    let states: Vec<_> = found.iter().map(|job| job.state).collect();
    assert_eq!(
        (states.len(), states[0], states[10]),
        (11, State::Dead, State::Ready)
    );
    assert_eq!(queue.jobs("orders", orders, 3).await.unwrap(), found[..3]);
    queue.shutdown().await;
}

#[tokio::test]
async fn the_reason_in_a_list_selects_its_job() {
    let (_node, queue) = cluster().await;
    let late = queue
        .job("orders", &1)
        .deadline(Duration::ZERO)
        .enqueue()
        .await
        .unwrap();
    queue.wait::<u32>(late.id).await.unwrap_err();
    let reason = queue.get(late.id).await.unwrap().dead_reason;
    let by_reason = filter(|filter| filter.error_contains = Some(reason));
    assert_eq!(
        queue
            .jobs("orders", by_reason.clone(), 9)
            .await
            .unwrap()
            .len(),
        1
    );
    assert_eq!(
        queue.redrive("orders", Redrive::matching(by_reason)).await,
        Ok(1)
    );
}

#[tokio::test]
async fn a_retry_of_delayed_jobs_leaves_those_that_are_scheduled_for_later() {
    let (_node, queue) = cluster().await;
    fill(&queue, "orders", 3).await;
    fail(&queue, "orders", 3, |_| retried_later("down".into())).await;
    let reminder = queue.job("orders", &1).delay(Duration::from_secs(3_600));
    let reminder = reminder.enqueue().await.unwrap();
    let delayed = filter(|filter| filter.state = Some(State::Delayed));
    assert_eq!(
        queue.redrive("orders", Redrive::matching(delayed)).await,
        Ok(3)
    );
    assert_eq!(queue.get(reminder.id).await.unwrap().state, State::Delayed);
}

#[tokio::test]
async fn dead_letters_return_to_the_queues_in_which_they_have_died() {
    let (_node, queue) = cluster().await;
    let mut settings = Settings::default();
    settings.dead_letter = Some(Name::new("letters").unwrap());
    for (name, count) in [("mail", 3), ("refunds", 4), ("sms", 5)] {
        queue.configure(name, settings.clone()).await.unwrap();
        fill(&queue, name, count as usize).await;
        fail(&queue, name, count, |_| Failure::dead("down")).await;
    }
    let letters = queue.inspect("letters").await.unwrap();
    assert!(letters.is_dead_letter_queue);
    assert_eq!(letters.waiting[0].rule, Rule::DeadLetters);
    let causes = queue.causes("letters").await.unwrap().items;
    let sizes: Vec<_> = causes.iter().map(|cause| cause.dead_letters).collect();
    assert_eq!(sizes, [5, 4, 3]);

    let of_mail = filter(|filter| filter.origin = Name::new("mail").ok());
    assert_eq!(
        queue.redrive("letters", Redrive::matching(of_mail)).await,
        Ok(3)
    );
    let mut all = Redrive::default();
    all.to_origin = true;
    assert_eq!(queue.redrive("letters", all.clone()).await, Ok(9));
    for (name, count) in [("mail", 3), ("refunds", 4), ("sms", 5)] {
        assert_eq!(queue.redrive(name, all.clone()).await, Ok(0));
        assert_eq!(queue.inspect(name).await.unwrap().counts.ready, count);
    }
}

#[tokio::test]
async fn a_letter_returns_after_an_attempt_and_a_deleted_origin_holds_back_no_other() {
    let (_node, queue) = cluster().await;
    let mut settings = Settings::default();
    settings.dead_letter = Name::new("letters").ok();
    for name in ["gone", "mail"] {
        queue.configure(name, settings.clone()).await.unwrap();
        fill(&queue, name, 2).await;
        fail(&queue, name, 2, |_| Failure::dead("down")).await;
    }
    queue.delete("gone").await.unwrap();
    fail(&queue, "letters", 3, |_| Failure::dead("still down")).await;
    let mut all = Redrive::default();
    all.to_origin = true;
    assert_eq!(queue.redrive("letters", all).await, Ok(2));
    assert_eq!(queue.inspect("mail").await.unwrap().counts.ready, 2);
    let of_gone = filter(|filter| filter.origin = Name::new("gone").ok());
    let refused = queue.redrive("letters", Redrive::matching(of_gone)).await;
    assert_eq!(refused.unwrap_err().code, Code::NotFound);
}

#[tokio::test]
async fn the_settings_of_a_queue_can_be_stored_as_they_were_read() {
    let container = Container::start(false).await;
    let http = container.http();
    enqueue_one(&http).await;
    let before = http.get("/v1/queues/q").await.ok();
    let mut settings = before.clone();
    for member in
        "name paused draining counts held_dead bytes oldest_age_ms waiting added dead_removed_at is_dead_letter_queue moved_to".split(' ')
    {
        settings.as_object_mut().unwrap().remove(member);
    }
    let after = http.put("/v1/queues/q", &settings).await.ok();
    for member in ["retention_ms", "dead_retention_ms"] {
        assert_eq!(after[member], before[member]);
    }
    assert_eq!(after["dead_retention_ms"], 14 * 86_400_000);
}

//! Finds jobs, schedules and workers in the dashboard, and resolves dead jobs.

use super::dashboard::Browser;
use super::*;
use quorate_work_queue::machine::Item;

pub(super) async fn call(api: &Api, request: &str, body: Value) -> Value {
    api.rest("all-admin", request, body).await.json()
}

/// Lets up to `max` ready jobs of a queue die, and returns their IDs.
pub(super) async fn kill(api: &Api, queue: &str, max: usize, failure: &Value) -> Vec<String> {
    let request = json!({"worker": "w", "max": max, "lease_ms": 600_000});
    let leased = call(api, &format!("POST /v1/queues/{queue}/leases"), request).await;
    let mut ids = Vec::new();
    for lease in leased["leases"].as_array().unwrap() {
        let request = fill("POST /v1/leases/{lease_id}/fail", lease);
        call(api, &request, failure.clone()).await;
        ids.push(fill("{job_id}", lease));
    }
    ids
}

async fn add_dead_jobs(api: &Api, queue: &str, count: usize) -> Vec<String> {
    let jobs = Vec::from_iter((0..count).map(|n| json!({"payload": format!("{queue}#{n};")})));
    let enqueue = format!("POST /v1/queues/{queue}/jobs");
    call(api, &enqueue, json!({"jobs": jobs})).await;
    kill(api, queue, count, &json!({"error": "e", "retry": false})).await
}

/// Returns the page at a path, and those that follow the link with a text.
async fn pages(api: &Api, client: &str, path: &str, link: &str) -> Vec<String> {
    let (mut pages, mut path) = (Vec::new(), path.to_owned());
    for _ in 0..10 {
        let page = api.get(client, &path).await;
        assert_eq!(page.status, 200, "{path}: {page:?}");
        pages.push(page.text.clone());
        let Some((before, _)) = page.text.split_once(&format!("\">{link}<")) else {
            return pages;
        };
        let (_, next) = before.rsplit_once('"').unwrap();
        path = next.replace("&amp;", "&").replace("&#38;", "&");
    }
    panic!("the pages do not end: {path}");
}

/// Returns the IDs of the jobs in the rows of pages.
pub(super) fn listed(pages: &[String]) -> Vec<&str> {
    let links = pages.iter();
    let links = links.flat_map(|page| page.split("href=\"/ui/jobs/").skip(1));
    let rows = links.filter_map(|rest| rest.split_once('"'));
    let rows = rows.filter(|(_, rest)| rest.starts_with("><code>"));
    rows.map(|(id, _)| id).collect()
}

#[track_caller]
pub(super) fn shows(page: &str, texts: &[&str]) {
    for text in texts {
        assert!(page.contains(text), "{text}: {page}");
    }
}

#[tokio::test]
async fn a_list_shows_and_searches_payloads_and_inputs() {
    let api = Api::server("work-queue");
    let jobs = json!([
        {"payload": {"to": "Ada@example.org", "tag": "<b>"}},
        {"payload": 1, "labels": {Item::INPUT: "in/2026/day-0421.csv"}},
        {"payload": 2, "inputs": [{"uri": "a-1/film.mp4"}]},
        {"payload_base64": "/wA="},
        {"payload": format!("{}needle", "ä".repeat(200))},
    ]);
    let enqueue = "POST /v1/queues/a-1/jobs";
    call(&api, enqueue, json!({"jobs": jobs})).await;
    let escaped = (br#"{"payload": "M\u00fcller"}"#.to_vec(), false);
    let headers = [("content-type", "application/json")];
    let enqueued = api.open("a-admin", enqueue, &headers, escaped).await;
    assert!(enqueued.status().is_success());

    let all = [api.get("a-operator", "/ui/queues/a-1/jobs").await.text];
    let previews = [
        "Ada@",
        "in/2026/day-0421.csv",
        "film.mp4",
        "2 B of binary data",
        "ää…",
        "Müller",
    ];
    shows(&all[0], &previews);
    shows(&all[0], &["/ui/queues/a-1/cancel"]);
    assert!(!all[0].contains("<b>") && !all[0].contains("needle"));
    for (search, at, is_exact) in [
        ("+aDA%40", 0, true),
        ("%3Cb%3E", 0, true),
        ("2026/DAY", 1, false),
        ("film", 2, false),
        ("needle", 4, true),
        ("M%C3%9CL", 5, true),
    ] {
        let path = format!("/ui/queues/a-1/jobs?search={search}");
        let found = [api.get("a-operator", &path).await.text];
        assert_eq!(listed(&found), [listed(&all)[at]], "{search}");
        shows(&found[0], &["found 1 job in any state", "reached the end"]);
        // An action for all matches selects only those in payloads.
        assert_eq!(found[0].contains("/cancel"), is_exact, "{search}");
        assert_eq!(found[0].contains("äneedle"), search == "needle");
        assert!(!found[0].contains("<b>"));
    }
}

#[tokio::test]
async fn a_search_stops_at_its_limits_and_continues_without_a_gap() {
    let api = Api::server("work-queue");
    for thousand in 0..11 {
        let job = |n| json!({"payload": format!("<{}>", thousand * 1000 + n)});
        let jobs = json!({"jobs": Vec::from_iter((0..1000).map(job))});
        call(&api, "POST /v1/queues/a-1/jobs", jobs).await;
    }
    let search = async |text: &str| {
        let path = format!("/ui/queues/a-1/jobs?search={text}");
        pages(&api, "a-reader", &path, "Continue the search").await
    };
    let late = search("10000").await;
    assert_eq!(listed(&late[..1]).len(), 1);
    let many = search("99%3E").await;
    let mut ids = listed(&many);
    assert!(ids.is_sorted());
    ids.dedup();
    assert_eq!((many.len(), ids.len(), listed(&many).len()), (3, 110, 110));
}

#[tokio::test]
async fn the_dead_jobs_of_all_readable_queues_are_listed_once() {
    let api = Api::server("work-queue");
    let mut dead = add_dead_jobs(&api, "a-1", 55).await;
    for queue in 10..35 {
        dead.extend(add_dead_jobs(&api, &format!("a-{queue}"), 1).await);
    }
    add_dead_jobs(&api, "b-1", 1).await;
    let all = pages(&api, "a-reader", "/ui/dead", "Next page").await;
    assert_eq!(listed(&all), dead);
    let found = pages(
        &api,
        "a-reader",
        "/ui/dead?search=a-34",
        "Continue the search",
    )
    .await;
    assert_eq!(listed(&found), dead[79..]);
    shows(&all[0], &["Causes in 16 further queues"]);
    let overview = api.get("a-reader", "/ui").await.text;
    shows(&overview, &["80 dead jobs", "in 26 queues", "a-1 has 55"]);
    assert_eq!(
        api.get("a-reader", "/ui/dead?page_token=x").await.status,
        400
    );
}

#[tokio::test]
async fn a_held_run_needs_attention_until_its_dead_job_is_skipped() {
    let api = Api::server("work-queue");
    call(
        &api,
        "PUT /v1/pipelines/a-p",
        json!({"stages": [{"name": "only"}]}),
    )
    .await;
    let item = json!({"payload": 1, "labels": {Item::INPUT: "in/day.csv"}});
    let run = call(
        &api,
        "POST /v1/pipelines/a-p/runs",
        json!({"items": [item]}),
    )
    .await;
    let failure = json!({"error": "no such codec", "retry": false});
    let job = format!("/ui/jobs/{}", kill(&api, "a-p--only", 1, &failure).await[0]);
    let (run_page, skip) = (
        fill("/ui/pipelines/a-p/runs/{id}", &run),
        format!("{job}/skip"),
    );

    let user = Browser::sign_in(&api, "a-producer").await;
    let overview = user.get("/ui").await.text;
    shows(
        &overview,
        &[&run_page, "is held by 1 dead job", "attention"],
    );
    assert!(!overview.contains("dead_jobs"), "{overview}");
    assert!(!api.get("b-admin", "/ui").await.text.contains("held by"));
    for path in [&run_page, &job] {
        shows(
            &user.get(path).await.text,
            &["in/day.csv", "no such codec", &skip],
        );
        assert!(!api.get("a-reader", path).await.text.contains(&skip));
    }

    assert_eq!(user.submit(&skip, "pipeline=a-p&run=x").await.status, 400);
    let skipped = user
        .submit(&skip, &fill("pipeline=a-p&run={id}", &run))
        .await;
    assert_eq!(skipped.status, 303, "{skipped:?}");
    shows(
        &user.get(&run_page).await.text,
        &["The job is skipped.", "Completed"],
    );
    let overview = user.get("/ui").await.text;
    assert!(!overview.contains("dead job"), "{overview}");
    assert!(!user.get(&job).await.text.contains(&skip));
}

#[tokio::test]
async fn a_job_shows_its_error_once_formats_its_payload_and_links_its_log() {
    let api = Api::server("work-queue");
    call(
        &api,
        "POST /v1/queues/a-1/jobs",
        json!({"payload": {"the-payload": [1]}}),
    )
    .await;
    let mut job = String::new();
    for name in ["a-1/log", "b-1/log"] {
        let log = call(&api, &format!("PUT /v1/blobs/{name}"), json!("<b>whole")).await;
        let failure =
            json!({"error": "the-error", "log_tail": "the-tail", "log": log, "retry": false});
        if !job.is_empty() {
            call(&api, &format!("POST /v1/jobs/{job}/retry"), json!({})).await;
        }
        job = kill(&api, "a-1", 1, &failure).await.remove(0);
    }
    let page = api.get("a-admin", &format!("/ui/jobs/{job}")).await.text;
    let parts = [
        "It is deleted at",
        "/logs/2",
        "<strong>the-error",
        "the-tail",
        "Retry this job",
        "{\n  &#34;the-payload&#34;: [\n    1\n  ]\n}",
        "Attempts",
    ];
    for text in ["the-error", "the-tail"] {
        assert_eq!(page.matches(text).count(), 1, "{page}");
    }
    let places = parts.map(|part| page.find(part).expect(part));
    assert!(places.is_sorted() && !page.contains("/skip"), "{page}");

    let path = |attempt: u32| format!("/ui/jobs/{job}/logs/{attempt}");
    let request = format!("GET {}", path(1));
    let log = api
        .open("a-reader", &request, &[], Default::default())
        .await;
    assert_eq!(log.headers()["content-type"], "text/plain; charset=utf-8");
    assert_eq!(log.headers()["x-content-type-options"], "nosniff");
    assert_eq!(read(log, false).await.text, "\"<b>whole\"");
    for (client, attempt, status) in [
        ("b-admin", 1, 403),
        ("a-admin", 2, 403),
        ("all-reader", 2, 200),
        ("a-admin", 3, 404),
    ] {
        let page = api.get(client, &path(attempt)).await;
        assert_eq!(page.status, status, "{client}: {page:?}");
    }
}

#[tokio::test]
async fn a_list_that_is_cut_says_so() {
    let api = Api::server("work-queue");
    for queue in 10..23 {
        let jobs = json!({"jobs": vec![json!({"payload": 1}); 11]});
        call(&api, &format!("POST /v1/queues/a-{queue}/jobs"), jobs).await;
        let request = json!({"worker": "w", "max": 8, "lease_ms": 600_000});
        call(&api, &format!("POST /v1/queues/a-{queue}/leases"), request).await;
    }
    let jobs = json!({"jobs": vec![json!({"payload": 1}); 5]});
    call(&api, "POST /v1/queues/a-10/jobs", jobs).await;
    for (path, text) in [
        ("/ui", "the most urgent of 13"),
        ("/ui", "5 of 13 queues"),
        ("/ui/queues/a-10", "6 of 8 shown"),
        ("/ui/workers", "3 further queues"),
        ("/ui/worker?name=w", "100 of 104 shown"),
    ] {
        shows(&api.get("all-reader", path).await.text, &[text]);
    }
}

#[tokio::test]
async fn schedules_are_listed_and_stopped_workers_are_apart() {
    let api = Api::server("work-queue");
    let schedule = json!({"cron": "0 3 * * *", "timezone": "Europe/Berlin", "queue": "a-1", "job": {"payload": "report"}});
    call(&api, "PUT /v1/schedules/a-nightly", schedule).await;
    let page = api.get("a-reader", "/ui/schedules").await.text;
    shows(
        &page,
        &["a-nightly", "0 3 * * *", "Europe/Berlin", "report"],
    );
    shows(
        &api.get("b-admin", "/ui/schedules").await.text,
        &["There is no schedule"],
    );

    for worker in ["gone", "present"] {
        call(&api, "POST /v1/queues/a-1/jobs", json!({"payload": 1})).await;
        let request = json!({"worker": worker, "lease_ms": 600_000});
        let leased = call(&api, "POST /v1/queues/a-1/leases", request).await;
        let complete = fill("POST /v1/leases/{lease_id}/complete", &leased["leases"][0]);
        call(&api, &complete, json!({})).await;
        if worker == "gone" {
            let close = "quorate.queue.v1.Queues/CloseSession";
            api.grpc("all-admin", close, &[], &leased).await;
        }
    }
    for (query, shown, hidden) in [
        ("", "present", "gone"),
        ("?queue=a-1&stopped=true", "gone", "present"),
    ] {
        let page = api
            .get("a-reader", &format!("/ui/workers{query}"))
            .await
            .text;
        shows(&page, &["Active 1", "Stopped 1", &format!(">{shown}<")]);
        assert!(!page.contains(&format!(">{hidden}<")), "{page}");
    }
}

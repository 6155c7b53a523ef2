//! The tasks of an operator after an outage, with the links and buttons of the dashboard: find the causes, retry one, find an order.

use super::dashboard::Browser;
use super::dashboard_jobs::{call, kill, listed, shows};
use super::*;

/// Enqueues a job for each order, and lets it fail with an error. `retry` is false for a job that dies.
async fn fail(api: &Api, queue: &str, orders: &[&str], error: &str, retry: bool) -> Vec<String> {
    let mut ids = Vec::new();
    for order in orders {
        let job = json!({"payload": {"order": order}});
        call(api, &format!("POST /v1/queues/{queue}/jobs"), job).await;
        let failure = json!({"error": error.replace("ORDER", order), "retry": retry});
        ids.extend(kill(api, queue, 1, &failure).await);
    }
    ids
}

async fn count(api: &Api, queue: &str, state: &str) -> Value {
    let request = format!("GET /v1/queues/{queue}");
    call(api, &request, Value::Null).await["counts"][state].clone()
}

/// Returns the value of an attribute of the tag at the beginning of a text.
fn attribute<'a>(tag: &'a str, name: &str) -> Option<&'a str> {
    let (tag, _) = tag.split_once('>')?;
    let (_, rest) = tag.split_once(&format!(" {name}=\""))?;
    rest.split('"').next()
}

/// Presses the first button with a label that follows a text, and returns the response. It sends the fields of its form.
async fn press(user: &Browser<'_>, page: &str, after: &str, label: &str) -> Response {
    let start = page
        .find(after)
        .unwrap_or_else(|| panic!("{after}: {page}"));
    let end = page[start..].find(&format!(">{label}"));
    let before = &page[..=start + end.unwrap_or_else(|| panic!("{label}: {page}"))];
    let (_, form) = before.rsplit_once("<form").unwrap();
    let (_, button) = form.rsplit_once("<button").unwrap();
    let tags = form.split("<input").skip(1).chain([button]);
    let fields = tags.filter_map(|tag| attribute(tag, "name").zip(attribute(tag, "value")));
    let fields: Vec<_> = fields
        .filter(|(name, _)| *name != "csrf")
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    let action = attribute(form, "action").unwrap();
    user.submit(action, &fields.join("&")).await
}

#[tokio::test]
async fn each_cause_is_retried_or_cancelled_in_three_steps() {
    let api = Api::server("work-queue");
    let settings = json!({"backoff": {"initial_ms": 600_000, "max_ms": 600_000}});
    call(&api, "PUT /v1/queues/a-1", settings).await;
    let long = format!(
        "{} (Caused by <Refused> for ORDER)",
        "wrapped: ".repeat(100)
    );
    fail(&api, "a-1", &["101", "102", "103"], &long, false).await;
    fail(&api, "a-1", &["104"], &long, true).await;
    fail(&api, "a-1", &["201", "202"], "KeyError: vat_id", false).await;
    fail(&api, "b-1", &["301"], "foreign", false).await;

    let user = Browser::sign_in(&api, "a-operator").await;
    for path in ["/ui", "/ui/queues/a-1"] {
        let texts = ["5 dead jobs", "is deleted at", "/ui/queues/a-1/causes"];
        shows(&user.get(path).await.text, &texts);
    }
    let list = user.get("/ui/queues/a-1/jobs?state=dead").await.text;
    shows(
        &list,
        &["for 101)", "with other numbers", "The same error as above<"],
    );
    let dead = user.get("/ui/dead").await.text;
    shows(&dead, &["for #)", "3 dead, 1 retrying", "2 dead "]);
    assert!(
        !dead.contains("foreign") && !dead.contains("<Refused>"),
        "{dead}"
    );
    let read_only = api.get("a-reader", "/ui/queues/a-1/causes").await.text;
    shows(&read_only, &["KeyError"]);
    assert!(!read_only.contains("Retry…"), "{read_only}");

    let preview = press(&user, &dead, "KeyError", "Cancel…").await.text;
    shows(&preview, &["Cancel 2 jobs?", "KeyError"]);
    press(&user, &preview, "id=\"confirm\"", "Cancel 2 jobs").await;
    let preview = press(&user, &dead, "Caused by", "Retry…").await.text;
    shows(&preview, &["Retry 4 jobs?"]);
    assert_eq!(count(&api, "a-1", "dead").await, 3);
    press(&user, &preview, "id=\"confirm\"", "Retry these jobs").await;
    shows(&user.get("/ui/dead").await.text, &["Retried 4 jobs."]);
    assert_eq!(count(&api, "a-1", "ready").await, 4);
    assert_eq!(count(&api, "a-1", "cancelled").await, 2);
}

#[tokio::test]
async fn dead_letters_show_their_errors_and_return_to_their_own_queues() {
    let api = Api::server("work-queue");
    for queue in ["a-mail", "a-refunds"] {
        let settings = json!({"dead_letter": "a-letters"});
        call(&api, &format!("PUT /v1/queues/{queue}"), settings).await;
        fail(&api, queue, &["1", "2", "3"], "KeyError: vat_id", false).await;
    }
    let user = Browser::sign_in(&api, "a-operator").await;
    shows(&user.get("/ui").await.text, &["6 dead letters"]);
    let list = [user.get("/ui/queues/a-letters/jobs").await.text];
    shows(&list[0], &["vat_id", "from the queue a-refunds"]);

    let job = user
        .get(&format!("/ui/jobs/{}", listed(&list)[4]))
        .await
        .text;
    assert_eq!(job.matches("vat_id").count(), 1, "{job}");
    press(&user, &job, "id=\"retry\"", "Retry this job").await;
    let returned = user.get("/ui/queues/a-refunds/jobs").await.text;
    shows(&returned, &["Ready 1", "order&#34;:&#34;2"]);
    let copy = format!("/ui/jobs/{}", listed(&[returned])[0]);
    assert!(!user.get(&copy).await.text.contains("Retry this job"));
    let queue = user.get("/ui/queues/a-letters").await.text;
    assert!(!queue.contains("quorate work") && !queue.contains("nothing moves"));

    let dead = user.get("/ui/dead").await.text;
    let preview = press(&user, &dead, "from a-mail", "Retry…").await.text;
    shows(&preview, &["Retry 3 jobs?", "return to the queue a-mail"]);
    press(&user, &preview, "id=\"confirm\"", "Retry these jobs").await;
    assert_eq!(count(&api, "a-refunds", "ready").await, 1);

    // Without an origin, the jobs could enter any queue.
    assert!(
        press(&user, &list[0], "id=\"control\"", "Retry all")
            .await
            .is_denied()
    );
    let user = Browser::sign_in(&api, "all-operator").await;
    let preview = press(&user, &list[0], "id=\"control\"", "Retry all")
        .await
        .text;
    press(&user, &preview, "id=\"confirm\"", "Retry these jobs").await;
    for queue in ["a-mail", "a-refunds"] {
        assert_eq!(count(&api, queue, "ready").await, 3);
    }
}

#[tokio::test]
async fn the_search_finds_an_order_or_an_error_in_the_queues_that_the_user_may_read() {
    let api = Api::server("work-queue");
    let own = fail(&api, "a-1", &["A-71", "A-82", "A-83"], "KeyError", false).await;
    fail(&api, "b-1", &["A-71", "B-9"], "KeyError", false).await;
    let find = async |text: &str| {
        [api.get("a-reader", &format!("/ui/find?q={text}"))
            .await
            .text]
    };
    for (text, expected) in [
        ("A-71", &own[..1]),
        ("a-71", &own[..1]),
        ("KeyError", &own[..]),
        ("B-9", &[]),
        ("b-1", &[]),
    ] {
        let found = find(text).await;
        assert_eq!(listed(&found), expected, "{text}");
        shows(&found[0], &["of 1 queue.", "reached the end"]);
    }
    assert!(!find("%3Cb%3E").await[0].contains("<b>"));

    let user = Browser::sign_in(&api, "a-operator").await;
    let list = user.get("/ui/queues/a-1/jobs?search=A-8").await.text;
    assert!(list.find("Retry all").unwrap() < list.find("<table").unwrap());
    let preview = press(&user, &list, "id=\"control\"", "Retry all")
        .await
        .text;
    press(&user, &preview, "id=\"confirm\"", "Retry these jobs").await;
    let dead = [user.get("/ui/queues/a-1/jobs?state=dead").await.text];
    assert_eq!(listed(&dead), own[..1]);
}

#[tokio::test]
async fn the_selected_jobs_are_retried_or_cancelled_after_a_preview() {
    let api = Api::server("work-queue");
    let own = fail(&api, "a-1", &["1", "2", "3", "4"], "e", false).await;
    let foreign = fail(&api, "b-1", &["5"], "e", false).await;
    let user = Browser::sign_in(&api, "a-producer").await;
    shows(&user.get("/ui/dead").await.text, &["checkbox"]);
    assert!(
        !api.get("a-reader", "/ui/dead")
            .await
            .text
            .contains("checkbox")
    );
    for (verb, jobs, label, dead) in [
        ("retry", &own[..2], "Retry 2 jobs", 4),
        ("cancel", &own[2..3], "Cancel 1 job", 2),
    ] {
        let fields = format!("verb={verb}&job={}", jobs.join("&job="));
        let preview = user.submit("/ui/selection", &fields).await.text;
        assert_eq!(count(&api, "a-1", "dead").await, dead);
        press(&user, &preview, "id=\"confirm\"", label).await;
    }
    assert_eq!(count(&api, "a-1", "dead").await, 1);
    assert_eq!(count(&api, "a-1", "ready").await, 2);
    let fields = format!("verb=cancel&confirmed=true&job={}", foreign[0]);
    assert!(user.submit("/ui/selection", &fields).await.is_denied());
}

//! Proves that the SQL function `enqueue` adds a job if and only if its transaction commits, and keeps the rows that the queue rejects.

use super::{
    config, connect, jobs, payloads, start, wait_for_hint, wait_for_payloads, wait_for_rows,
    wait_for_status,
};
use quorate_store_tests::Server as _;
use quorate_store_tests::postgres::{PASSWORD, Postgres};
use quorate_work_queue::Queue;
use quorate_work_queue::batches::BatchId;
use quorate_work_queue::jobs::State;
use quorate_work_queue::queues::Settings;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;

/// A server, a node with the schema `quorate`, and the connection of an application.
struct Setup {
    server: Postgres,
    node: Queue,
    client: Client,
}

impl Setup {
    async fn new() -> Self {
        let server = Postgres::new().await;
        Self {
            node: start(config(server.port(), "quorate")).await,
            client: connect(server.port(), "app").await,
            server,
        }
    }

    async fn run(&self, statements: &str) {
        self.client
            .batch_execute(statements)
            .await
            .expect(statements);
    }

    /// Waits until each committed row has left the inbox.
    async fn wait_for_empty_inbox(&self) {
        wait_for_rows(&self.server, "SELECT id FROM quorate.inbox", "").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn each_committed_row_becomes_one_job() {
    let setup = Setup::new().await;
    only_a_commit_adds_the_job(&setup).await;
    transactions_may_commit_out_of_order(&setup).await;
    arguments_may_be_text_json_or_jsonb(&setup).await;
    options_are_the_fields_of_a_job(&setup).await;
    only_a_granted_role_may_call_it(&setup).await;
    setup.node.shutdown().await;
}

async fn only_a_commit_adds_the_job(setup: &Setup) {
    for transaction in [
        "BEGIN; SELECT quorate.enqueue('commits', '1'); ROLLBACK",
        "BEGIN; SELECT quorate.enqueue('commits', '2'); SAVEPOINT a; SELECT quorate.enqueue('commits', '3'); ROLLBACK TO a; COMMIT",
        "SELECT quorate.enqueue('commits', '4')",
        // This is more than the owner fetches at once.
        "SELECT count(quorate.enqueue('many', to_json(n))) FROM generate_series(1, 1200) AS n",
    ] {
        setup.run(transaction).await;
    }
    setup.wait_for_empty_inbox().await;
    assert_eq!(payloads(&setup.node, "commits").await, ["2", "4"]);
    let expected = Vec::from_iter((1..=1200).map(|number| number.to_string()));
    assert_eq!(payloads(&setup.node, "many").await, expected);
}

async fn transactions_may_commit_out_of_order(setup: &Setup) {
    let slow = connect(setup.server.port(), "app").await;
    let begin = "BEGIN; SELECT quorate.enqueue('order', '1')";
    slow.batch_execute(begin).await.unwrap();
    setup.run("SELECT quorate.enqueue('order', '2')").await;
    setup.wait_for_empty_inbox().await;
    assert_eq!(payloads(&setup.node, "order").await, ["2"]);
    slow.batch_execute("COMMIT").await.unwrap();
    setup.wait_for_empty_inbox().await;
    assert_eq!(payloads(&setup.node, "order").await, ["2", "1"]);
}

async fn arguments_may_be_text_json_or_jsonb(setup: &Setup) {
    // Only jsonb changes the text.
    const GIVEN: &str = r#"{"to" :"adé"}"#;
    const NORMALIZED: &str = r#"{"to": "adé"}"#;
    const OPTIONS: &str = r#"{"priority":3}"#;
    let (client, mut expected) = (&setup.client, Vec::new());
    for kind in ["unknown", "text", "varchar", "json", "jsonb"] {
        let cast = format!("::{kind}").replace("::unknown", "");
        let statements = format!(
            "SELECT quorate.enqueue('types', '{GIVEN}'{cast}); \
             SELECT quorate.enqueue('types', '{GIVEN}'{cast}, '{OPTIONS}'); \
             SELECT quorate.enqueue('types', '{GIVEN}', '{OPTIONS}'{cast}); \
             PREPARE bound (text, {kind}, {kind}) AS SELECT quorate.enqueue($1, $2, $3); \
             EXECUTE bound ('types', '{GIVEN}', '{OPTIONS}'); DEALLOCATE bound"
        );
        setup.run(&statements).await;
        let payload = if kind == "jsonb" { NORMALIZED } else { GIVEN };
        expected.extend([8, 3, 3, 3].map(|priority| (payload, priority)));
    }
    // Some drivers let the server choose the types, and some name them.
    let (two, three) = (
        "SELECT quorate.enqueue($1, $2)",
        "SELECT quorate.enqueue($1, $2, $3)",
    );
    client.query(two, &[&"types", &GIVEN]).await.unwrap();
    let inferred = client.query(three, &[&"types", &GIVEN, &OPTIONS]).await;
    inferred.unwrap();
    let typed = client.prepare_typed(three, &[Type::VARCHAR, Type::VARCHAR, Type::TEXT]);
    let typed = typed.await.unwrap();
    let named = client.query(&typed, &[&"types", &GIVEN, &OPTIONS]).await;
    named.unwrap();
    expected.extend([8, 3, 3].map(|priority| (GIVEN, priority)));

    let invalid = client.query(two, &[&"types", &"no JSON"]).await;
    let code = SqlState::INVALID_TEXT_REPRESENTATION;
    assert_eq!(invalid.unwrap_err().code(), Some(&code));

    setup.wait_for_empty_inbox().await;
    let views = jobs(&setup.node, "types").await;
    assert!(views.iter().all(|view| view.job.payload_is_json));
    let found = views.iter().map(|view| {
        let payload = std::str::from_utf8(&view.job.payload).unwrap();
        (payload, view.job.priority)
    });
    assert_eq!(Vec::from_iter(found), expected);
}

async fn options_are_the_fields_of_a_job(setup: &Setup) {
    let options = r#"{"dedupe_key":"k","max_attempts":2,"labels":{"a":"b"},"not_before":"2200-01-01T00:00:00Z"}"#;
    let calls = format!(
        r#"SELECT quorate.enqueue('options', '1', '{options}'); SELECT quorate.enqueue('options', '2', '{options}');
           SELECT quorate.enqueue('options', NULL, '{{"payload_base64":"Mw=="}}'); SELECT quorate.enqueue('options', '4', NULL)"#
    );
    setup.run(&calls).await;
    setup.wait_for_empty_inbox().await;
    assert_eq!(payloads(&setup.node, "options").await, ["1", "3", "4"]);
    let views = jobs(&setup.node, "options").await;
    assert_eq!(views[0].state, State::Delayed);
    assert_eq!(views[0].job.max_attempts, Some(2));
    assert_eq!(views[0].job.labels, [("a".into(), "b".into())]);
    assert!(!views[1].job.payload_is_json);
}

async fn only_a_granted_role_may_call_it(setup: &Setup) {
    let create = format!("CREATE USER web PASSWORD '{PASSWORD}'");
    setup.server.sql(&create).await;
    setup.run("GRANT USAGE ON SCHEMA quorate TO PUBLIC").await;
    let web = connect(setup.server.port(), "web").await;
    let assert_denied = async |statement: &str| {
        let error = web.batch_execute(statement).await.unwrap_err();
        let code = SqlState::INSUFFICIENT_PRIVILEGE;
        assert_eq!(error.code(), Some(&code), "{statement}");
    };
    assert_denied("SELECT quorate.enqueue('grants', '1')").await;

    let grant = "GRANT EXECUTE ON FUNCTION quorate.enqueue TO web";
    setup.run(grant).await;
    let call = "SELECT quorate.enqueue('grants', '2')";
    web.batch_execute(call).await.unwrap();
    for table in ["inbox", "rejected", "log"] {
        assert_denied(&format!("SELECT * FROM quorate.{table}")).await;
    }
    setup.wait_for_empty_inbox().await;
    assert_eq!(payloads(&setup.node, "grants").await, ["2"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_rejected_row_is_kept_and_holds_up_no_other() {
    let setup = Setup::new().await;
    rejected_rows_wait_for_an_operator(&setup).await;
    the_row_of_a_full_queue_is_retried(&setup).await;
    setup.node.shutdown().await;
}

async fn rejected_rows_wait_for_an_operator(setup: &Setup) {
    let Setup { server, node, .. } = setup;
    // Only the state machine knows that the batch does not exist.
    let in_batch = format!(r#"'q', '0', '{{"batch":"{}","index":0}}'"#, BatchId(1));
    let rejected = [
        ("'Not a name', '0'", "invalid_argument: queue"),
        (r#"'q', '0', '{"color":1}'"#, "invalid_argument: options"),
        ("'q', NULL", "invalid_argument: payload"),
        ("'q', to_json(repeat('x', 2000000))", "too_large"),
        (in_batch.as_str(), "not_found"),
    ];
    let calls = rejected.iter().zip(1..).map(|((arguments, _), number)| {
        format!("SELECT quorate.enqueue({arguments}); SELECT quorate.enqueue('q', '{number}');")
    });
    setup.run(&String::from_iter(calls)).await;
    wait_for_payloads(node, "q", &["1", "2", "3", "4", "5"]).await;
    let kept = "SELECT count(*) FROM quorate.rejected WHERE due_at IS NULL AND created_by = 'app'";
    wait_for_rows(server, kept, "5").await;
    wait_for_rows(server, "SELECT count(*) FROM quorate.inbox", "5").await;
    let reasons = "SELECT reason FROM quorate.rejected ORDER BY id";
    for (reason, (_, expected)) in server.sql(reasons).await.lines().zip(rejected) {
        assert!(reason.starts_with(expected), "{reason}");
    }
    let text = "rejected rows of enqueue() in the database: 5";
    wait_for_status(node, |it| it.ready && it.reason.contains(text)).await;
    wait_for_hint(node, "rejected_rows").await;

    // The operator corrects one row, and deletes the others.
    let repair = "UPDATE quorate.rejected SET queue = 'q', due_at = now() WHERE queue = 'Not a name'; \
        DELETE FROM quorate.rejected WHERE due_at IS NULL";
    server.sql(repair).await;
    setup.wait_for_empty_inbox().await;
    assert_eq!(payloads(node, "q").await, ["1", "2", "3", "4", "5", "0"]);
    wait_for_status(node, |it| it.ready && it.reason.is_empty()).await;
}

async fn the_row_of_a_full_queue_is_retried(setup: &Setup) {
    let (Setup { server, node, .. }, mut settings) = (setup, Settings::default());
    settings.max_jobs = 1;
    node.configure("full", settings).await.unwrap();
    let first = node.enqueue("full", &1).await.unwrap();
    let calls = "SELECT quorate.enqueue('full', '2'); SELECT quorate.enqueue('other', '3')";
    setup.run(calls).await;
    let retried =
        "SELECT split_part(reason, ':', 1) FROM quorate.rejected WHERE due_at IS NOT NULL";
    wait_for_rows(server, retried, "over_quota").await;
    assert_eq!(payloads(node, "other").await, ["3"]);
    assert_eq!(payloads(node, "full").await, ["1"]);
    node.cancel(first).await.unwrap();
    setup.wait_for_empty_inbox().await;
    assert_eq!(payloads(node, "full").await, ["1", "2"]);
}

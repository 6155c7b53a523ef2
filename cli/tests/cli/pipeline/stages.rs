//! Tests each kind of stage, with commands, endpoints and plain workers.

use super::{Bench, stage, with};
use crate::support::{Dev, text};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};

#[test]
fn each_building_block_works_with_three_lines_of_shell() {
    let bench = Bench::new(
        Dev::start(),
        &[
            with(
                stage("emit", "map", &[], r#"seq $n >> "$WORK_EMIT_FILE""#),
                "emits",
                json!(true),
            ),
            stage("copy", "copier", &["emit"], r#"echo $n > "$result""#),
            with(
                stage("odd", "filter", &["copy"], "exit $((3 - n % 2 * 3))"),
                "drop_exit_code",
                json!(3),
            ),
            stage(
                "route",
                "splitter",
                &["odd"],
                r#"case $n in 1) echo ten;; 3) echo ten; echo both;; 5) ;; esac > "$WORK_ROUTE_FILE""#,
            ),
            stage(
                "ten",
                "map",
                &["route"],
                r#"echo $((n * 10)) > "$result"; echo "file $n" > "$out/f""#,
            ),
            stage(
                "both",
                "merger",
                &["route", "ten"],
                r#"echo $n > "$result"; find "$WORK_INPUT_DIR" -type f -exec cp {} "$out" \;"#,
            ),
            stage(
                "join",
                "join",
                &["both"],
                r#"echo "\"$WORK_STAGE" $n $(cat "$WORK_INPUT_DIR"/*) $(wc -l < "$WORK_MANIFEST_FILE")\" > "$result"; cp "$WORK_MANIFEST_FILE" "$out""#,
            ),
            with(
                stage(
                    "shard",
                    "sharder",
                    &["copy"],
                    r#"echo $((n % 2)) > "$result""#,
                ),
                "shards",
                json!(8),
            ),
            stage(
                "mark",
                "map",
                &["shard"],
                r#"echo $n $WORK_SHARD $WORK_RUN >> "$DIR/shards"; echo $((n + 1)) > "$result""#,
            ),
            stage(
                "digits",
                "reduce",
                &["mark"],
                r#"echo $n | tr -d ' ' > "$result""#,
            ),
        ],
    );
    let _worker = bench.work(&["--slots", "2"]);
    let run = bench.start_run(&["5", "--label", "size={item}"]);
    // The reduce stage concatenates, so its result shows the order.
    assert_eq!(
        bench.results(),
        ["\"join 10 3 30 file 1 file 3 3\"", "21212"]
    );

    let shards = bench.read("shards");
    let shards = std::collections::BTreeSet::from_iter(shards.lines());
    assert_eq!(
        shards.len(),
        2,
        "equal items have the same shard: {shards:?}"
    );
    for line in shards {
        let words = Vec::from_iter(line.split(' '));
        assert!(
            words[1].parse::<u32>().unwrap() < 8 && words[2] == run["id"],
            "{line}"
        );
    }
    bench.ends(0, &["pipeline", "results", "p", "--to", "out"]);
    assert_eq!(bench.read("out/result.json"), "21212");
    let manifest = bench.read("out/manifest.jsonl");
    let first: Value = serde_json::from_str(manifest.lines().next().unwrap()).unwrap();
    assert_eq!(
        (&first["payload"], &first["labels"]),
        (&json!(10), &json!({"size": "5"}))
    );
    assert!(
        first["inputs"][0]["path"]
            .as_str()
            .unwrap()
            .ends_with("/000000-f")
    );
}

#[test]
fn endpoints_and_plain_workers_serve_stages() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let head = (&mut stream).lines().map(Result::unwrap);
            let head = Vec::from_iter(head.take_while(|line| !line.is_empty()));
            let header = |name| {
                head.iter()
                    .find_map(|line| line.strip_prefix(name))
                    .unwrap()
            };
            let mut body = vec![0; header("content-length: ").parse().unwrap()];
            stream.read_exact(&mut body).unwrap();
            let body = text(&body);
            let (kind, body) = match header("work-stage: ") {
                "emit" => ("x-ndjson", "1\n2\n3".to_owned()),
                "keep" => ("json", (body != "2").to_string()),
                "route" => ("text", "plain".to_owned()),
                _ => ("json", format!("[{}]", body.trim().replace('\n', ","))),
            };
            let head =
                format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-type: application/{kind}");
            let length = format!("content-length: {}", body.len());
            write!(stream.get_mut(), "{head}\r\n{length}\r\n\r\n{body}").unwrap();
        }
    });
    let http = |name, kind, from: &[&str]| json!({"name": name, "kind": kind, "from": from, "http": url, "queue": "shared"});
    let bench = Bench::new(
        Dev::start(),
        &[
            with(http("emit", "map", &[]), "emits", json!(true)),
            http("keep", "filter", &["emit"]),
            http("route", "splitter", &["keep"]),
            json!({"name": "plain", "from": ["route"], "queue": "plain", "emits": true}),
            http("join", "join", &["plain"]),
        ],
    );
    let script = r#"echo "$(cat "$WORK_ITEM_FILE")0" >> "$WORK_EMIT_FILE""#;
    let _workers = [
        bench.start("worker.log", &["pipeline", "work", &bench.file]),
        bench.start("plain.log", &["work", "plain", "--", "sh", "-c", script]),
    ];
    bench.start_run(&["0"]);
    let manifest: Value = serde_json::from_str(&bench.results()[0]).unwrap();
    let line =
        |index, payload| json!({"index": index, "payload": payload, "inputs": [], "labels": {}});
    assert_eq!(manifest, json!([line(0, 10), line(1, 30)]));
}

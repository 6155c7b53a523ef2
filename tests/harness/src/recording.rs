//! Reads the requests that a release has answered about its data in `tests/corpus`. `tests/upgrade/README.md` describes these files.

use serde_json::{Value, json};
use std::io;
use std::path::Path;

/// What a release has reported after it started from some data.
#[derive(Clone, Debug)]
pub struct Exchanges {
    /// The time of the recording, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// Each has a `request` such as `GET /path`, its `response`, and perhaps a `body` and `headers`.
    pub all: Vec<Value>,
}

impl Exchanges {
    /// Reads a `.jsonl` file. Its responses are those that the present build must contain.
    ///
    /// # Errors
    /// The file is missing or invalid.
    pub fn read(path: &Path) -> io::Result<Self> {
        let text = std::fs::read_to_string(path)?;
        let mut lines = text.lines().map(serde_json::from_str::<Value>);
        let header = lines.next().transpose()?;
        let time_ms = header.and_then(|header| header["time_ms"].as_u64());
        let time_ms = time_ms.ok_or_else(|| io::Error::other("the first line has no time"))?;
        let mut all = lines.collect::<Result<Vec<_>, _>>()?;
        all.iter_mut().for_each(raise_to_level_4);
        Ok(Self { time_ms, all })
    }
}

/// Changes the one recorded field that depends on the machine level. Below level 4, the jobs of a dead-letter queue without
/// workers wait for the rule `no_worker`.
fn raise_to_level_4(exchange: &mut Value) {
    const QUEUE: &str = "dead-letters";
    let Some(Value::Array(items)) = exchange.pointer_mut("/response/items") else {
        return;
    };
    for item in items {
        if (item["name"] == QUEUE || item["queue"] == QUEUE)
            && let Some(rule) = item.pointer_mut("/waiting/0/rule")
            && rule == "no_worker"
        {
            *rule = json!("dead_letters");
        }
    }
}

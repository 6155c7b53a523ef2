//! The short form of `shards`, for shards that differ only in a number: `{"count": 3, "replicas": ["http://leaf-${shard}"]}`.

use super::{SHARDS_MAX, ShardSpec};
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{Error as _, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

const NUMBER: &str = "${shard}";

/// The limit on the size of the replicas of all shards, in bytes.
const BYTES_MAX: usize = 4 << 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Numbered {
    count: usize,
    replicas: Vec<String>,
}

impl Numbered {
    fn shards(&self) -> Result<Vec<ShardSpec>, String> {
        if !(1..=SHARDS_MAX).contains(&self.count) {
            return Err(format!("count is out of range: use 1 to {SHARDS_MAX}"));
        }
        if !self.replicas.iter().all(|it| it.contains(NUMBER)) {
            return Err(format!(
                "all shards would have the same replica: put {NUMBER} into each one"
            ));
        }
        if self.replicas.iter().map(String::len).sum::<usize>() > BYTES_MAX / self.count {
            return Err(format!(
                "the replicas of all shards exceed {BYTES_MAX} bytes: name fewer"
            ));
        }
        let shard = |id: String| ShardSpec {
            replicas: self
                .replicas
                .iter()
                .map(|it| it.replace(NUMBER, &id))
                .collect(),
            id,
            range: None,
            weight: 1,
        };
        Ok((0..self.count).map(|it| shard(it.to_string())).collect())
    }
}

struct Shards;

impl<'de> Visitor<'de> for Shards {
    type Value = Vec<ShardSpec>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a sequence of shards, or their count and replicas")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Self::Value, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        let numbered = Numbered::deserialize(MapAccessDeserializer::new(map))?;
        numbered.shards().map_err(A::Error::custom)
    }
}

/// Reads a list of shards, or the short form.
pub(super) fn shards<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<ShardSpec>, D::Error> {
    input.deserialize_any(Shards)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn each_number_is_a_shard_with_its_own_replicas() {
        let read =
            |count: u64, replica: &str| shards(json!({"count": count, "replicas": [replica]}));
        let listed = json!([{"id": "0", "replicas": ["http://a-0"]}, {"id": "1", "replicas": ["http://a-1"]}]);
        assert_eq!(
            read(2, "http://a-${shard}").unwrap(),
            shards(listed).unwrap()
        );
        for (count, replica, problem) in [
            (0, "${shard}", "out of range"),
            (1 << 40, "${shard}", "out of range"),
            (2, "http://a", "the same replica"),
            (4_000, &"${shard}".repeat(200), "exceed"),
        ] {
            let error = read(count, replica).unwrap_err().to_string();
            assert!(error.contains(problem), "{error}");
        }
    }
}

//! Reads the JSON payloads of the jobs.
//!
//! A queue can still have jobs in which version 0.1.3 has renamed a field, to keep them from older workers.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, de};
use serde_json::Value;

/// A field of a request and one of the other payloads, each with its other name.
const FIELDS: [(&str, &str); 2] = [("settings", "guarded_settings"), ("kind", "guarded_kind")];

/// A request, a piece, or the result of one.
#[derive(Debug)]
pub(crate) struct Payload<T> {
    pub(crate) content: T,
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Payload<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut json = Value::deserialize(deserializer)?;
        for (name, guarded_name) in FIELDS {
            if let Some(value) = json.get_mut(guarded_name).map(Value::take) {
                json[name] = value;
            }
        }
        let content = serde_json::from_value(json).map_err(de::Error::custom)?;
        Ok(Self { content })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::item::{Made, Piece, Request};
    use serde::Serialize;
    use std::fmt::Debug;

    fn assert_read<T: Serialize + DeserializeOwned + PartialEq + Debug>(content: &T, field: &str) {
        let plain = serde_json::to_value(content).unwrap();
        let mut guarded = plain.clone();
        guarded[format!("guarded_{field}")] = plain[field].clone();
        guarded[field] = "the options of this film need transcode 0.1.3 or newer".into();
        for json in [plain, guarded] {
            let read: Payload<T> = serde_json::from_value(json).unwrap();
            assert_eq!(&read.content, content);
        }
    }

    #[test]
    fn a_queued_payload_with_a_renamed_field_is_read() {
        assert_read(&Request::default(), "settings");
        assert_read(&Piece::Extras, "kind");
        assert_read(&Made::Extras, "kind");
    }
}

//! The payloads of the jobs as JSON.
//!
//! A worker of version 0.1.2 ignores the settings that it does not know, and would return a wrong film. Each payload of a film
//! with such a setting is therefore *guarded*: a field that this worker needs is renamed, and [`GUARD`] takes its place. The
//! worker then refuses the job with an error that quotes this text.

use crate::ffmpeg::Failure;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use serde_json::Value;

const GUARD: &str = "the options of this film need transcode 0.1.3 or newer";
/// The field that a worker needs in a request and in the other payloads, and its name in a guarded one.
const FIELDS: [(&str, &str); 2] = [("settings", "guarded_settings"), ("kind", "guarded_kind")];

/// A request, a piece, or the result of one.
#[derive(Debug)]
pub(crate) struct Payload<T> {
    pub(crate) content: T,
    pub(crate) is_guarded: bool,
}

/// If a worker has refused a job with these words because of its version, returns an error that the next command tries again.
pub(crate) fn outdated_worker(said: &str) -> Option<Failure> {
    said.contains(GUARD).then(|| {
        Failure::machine(
            "a worker has transcode 0.1.2, which does not know one of the options; update all workers, and repeat the command",
        )
    })
}

impl<T: Serialize> Serialize for Payload<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !self.is_guarded {
            return self.content.serialize(serializer);
        }
        let mut json = serde_json::to_value(&self.content).map_err(ser::Error::custom)?;
        for (name, guarded_name) in FIELDS {
            if let Some(field) = json.get_mut(name) {
                let value = std::mem::replace(field, GUARD.into());
                json[guarded_name] = value;
            }
        }
        json.serialize(serializer)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Payload<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut json = Value::deserialize(deserializer)?;
        let mut is_guarded = false;
        for (name, guarded_name) in FIELDS {
            if let Some(value) = json.get_mut(guarded_name).map(Value::take) {
                json[name] = value;
                is_guarded = true;
            }
        }
        Ok(Self {
            content: serde_json::from_value(json).map_err(de::Error::custom)?,
            is_guarded,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::item::{Made, Piece, Request};
    use std::fmt::Debug;

    /// Version 0.1.2 reads the content itself.
    fn check<T: Serialize + DeserializeOwned + Clone + PartialEq + Debug>(content: &T) {
        let json = |is_guarded| {
            let payload = Payload {
                content,
                is_guarded,
            };
            serde_json::to_string(&payload).unwrap()
        };
        assert_eq!(json(false), serde_json::to_string(content).unwrap());
        let error = serde_json::from_str::<T>(&json(true)).unwrap_err();
        assert!(outdated_worker(&error.to_string()).is_some(), "{error}");
        for is_guarded in [false, true] {
            let read: Payload<T> = serde_json::from_str(&json(is_guarded)).unwrap();
            assert_eq!((&read.content, read.is_guarded), (content, is_guarded));
        }
    }

    #[test]
    fn only_this_version_reads_a_guarded_payload() {
        check(&Request::default());
        check(&Piece::Extras);
        check(&Made::Extras);
    }
}

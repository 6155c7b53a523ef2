//! The body that stores the settings of a queue.

use crate::machine::Settings;
use axum::extract::{FromRequest, Request};
use quorate_core::error::Error;
use quorate_core::runtime::extract::Json;
use serde::de::value::MapAccessDeserializer;
use serde::de::{DeserializeSeed, IgnoredAny, IntoDeserializer as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

/// The members of a queue that are no settings, and that version 0.1.2 lacks. A program that reads a queue, removes the other members
/// that are no settings, and stores the rest, sends these too.
const IGNORED: [&str; 3] = ["dead_removed_at", "is_dead_letter_queue", "moved_to"];

/// A body in which the members of [`IGNORED`] have no effect.
pub(super) struct Lenient<T>(pub(super) T);

impl<S: Send + Sync> FromRequest<S> for Lenient<Settings> {
    type Rejection = Error;

    async fn from_request(request: Request, state: &S) -> Result<Self, Error> {
        let Json(settings) = Json::from_request(request, state).await?;
        Ok(settings)
    }
}

impl<'de> Deserialize<'de> for Lenient<Settings> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // The settings are fields. In a map, `null` would be a value.
        deserializer.deserialize_any(SettingsVisitor).map(Self)
    }
}

struct SettingsVisitor;

impl<'de> Visitor<'de> for SettingsVisitor {
    type Value = Settings;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object with the settings of a queue")
    }

    fn visit_map<A: MapAccess<'de>>(self, members: A) -> Result<Settings, A::Error> {
        Settings::deserialize(MapAccessDeserializer::new(WithoutIgnored(members)))
    }
}

struct WithoutIgnored<A>(A);

impl<'de, A: MapAccess<'de>> MapAccess<'de> for WithoutIgnored<A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        while let Some(name) = self.0.next_key::<String>()? {
            if !IGNORED.contains(&name.as_str()) {
                return seed.deserialize(name.into_deserializer()).map(Some);
            }
            self.0.next_value::<IgnoredAny>()?;
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.0.next_value_seed(seed)
    }
}

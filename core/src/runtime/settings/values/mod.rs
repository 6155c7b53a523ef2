//! The types of the values of settings: how each is parsed from text and displayed.
//!
//! All sources provide text, so each type has one parser. Its errors describe a valid value, and the caller adds the name of the
//! setting.

mod network;
mod node;
mod urls;

pub use network::{Address, AllowedHosts};
pub use node::PeerAddresses;
pub use urls::{BackupLocation, BlobsUrl, Endpoints, HttpUrl, JoinAddresses, StoreUrl, TraceUrl};

use std::path::PathBuf;

/// The type of a value.
pub trait Value: Sized {
    /// Parses a value. The error describes a valid one.
    fn parse(text: &str) -> Result<Self, String>;

    /// Returns the value of a setting that no source sets, or `None` if the setting is required.
    fn absent() -> Option<Self> {
        None
    }

    /// Returns the text for display, without credentials.
    fn show(text: &str) -> String {
        text.to_owned()
    }

    /// Whether the flag needs no value.
    const SWITCH: bool = false;
}

impl<T: Value> Value for Option<T> {
    fn parse(text: &str) -> Result<Self, String> {
        T::parse(text).map(Some)
    }
    fn absent() -> Option<Self> {
        Some(None)
    }
    fn show(text: &str) -> String {
        T::show(text)
    }
    const SWITCH: bool = T::SWITCH;
}

impl Value for String {
    fn parse(text: &str) -> Result<Self, String> {
        Ok(text.to_owned())
    }
}

impl Value for PathBuf {
    fn parse(text: &str) -> Result<Self, String> {
        Ok(Self::from(text))
    }
}

macro_rules! numbers {
    ($($number:ty)*) => {$(
        impl Value for $number {
            fn parse(text: &str) -> Result<Self, String> {
                match text.parse() {
                    Ok(0) | Err(_) => Err(format!(
                        "{text:?} is not a whole number from 1 to {}",
                        Self::MAX
                    )),
                    Ok(number) => Ok(number),
                }
            }
        }
    )*};
}

numbers! { u32 u64 }

/// A duration in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Millis(pub u64);

impl Millis {
    /// The limit for all settings, which is one day.
    pub const MAX: u64 = 86_400_000;

    /// Returns the duration.
    pub const fn duration(self) -> std::time::Duration {
        std::time::Duration::from_millis(self.0)
    }
}

impl Value for Millis {
    fn parse(text: &str) -> Result<Self, String> {
        match text.parse() {
            Ok(ms) if ms <= Self::MAX => Ok(Self(ms)),
            _ => Err(format!(
                "{text:?} is not a whole number of milliseconds from 0 to {}",
                Self::MAX
            )),
        }
    }
}

impl Value for bool {
    fn parse(text: &str) -> Result<Self, String> {
        match &*text.to_ascii_lowercase() {
            "1" | "true" => Ok(true),
            "0" | "false" => Ok(false),
            _ => Err(format!("{text:?} is not 1, true, 0 or false")),
        }
    }
    fn show(text: &str) -> String {
        text.to_ascii_lowercase()
    }
    const SWITCH: bool = true;
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

impl Value for LogFormat {
    fn parse(text: &str) -> Result<Self, String> {
        match &*text.to_ascii_lowercase() {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            _ => Err(format!("{text:?} is not text or json")),
        }
    }
}

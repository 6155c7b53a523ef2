//! Types for IDs and numbers, so that they cannot be confused, for example a term with an index.

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use std::fmt;
use std::sync::Arc;

/// Deserializes an integer below 2^63, because many languages cannot represent larger ones. In JSON, it may also be written as
/// a float, such as `5.0`.
///
/// # Errors
/// The value is not such an integer, or `T` cannot represent it.
pub fn integer<'de, T: DeserializeOwned, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    if !deserializer.is_human_readable() {
        return T::deserialize(deserializer);
    }
    // Any other value is rejected before it is decoded, because it can be large.
    let number = Option::<serde_json::Number>::deserialize(deserializer)?;
    let mut value = number.map_or(Value::Null, Value::Number);
    if let Some(float) = value.as_f64().filter(|_| value.is_f64()) {
        // A float without a fraction is printed as an integer.
        value = serde_json::from_str(&float.to_string()).map_err(D::Error::custom)?;
    }
    if value.as_u64().is_some_and(|value| value >> 63 != 0) {
        return Err(D::Error::custom(format!(
            "{value} is too large; use an integer below 2^63"
        )));
    }
    T::deserialize(value).map_err(D::Error::custom)
}

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

number! {
    /// The Raft ID of a replica, or the number in the settings of its node: 1, 2, 3, … Zero means no node.
    NodeId(u64)
}
number! {
    /// The ID of a replicated group. A node currently has only one group, but every write in the log records the ID of its
    /// group.
    GroupId(u32)
}
number! {
    /// A raft term.
    Term(u64)
}
number! {
    /// A position in the replicated log. The first entry has the index 1.
    LogIndex(u64)
}
number! {
    /// A fencing token. Tokens strictly increase within a group and are below 2^52, so that JSON can represent them.
    /// The protected resource must reject every token that is lower than the highest one it has received (Kleppmann,
    /// "How to do distributed locking", 2016).
    FencingToken(u64)
}

macro_rules! wide {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub u128);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:032x}", self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
    };
}

wide! {
    /// The random ID of a cluster, which is chosen at the bootstrap.
    ClusterId
}
wide! {
    /// The random ID of a formatted data directory. Votes belong to the disk, not to the node ID, so a node that has
    /// lost its disk is a different voter.
    DiskId
}

/// Declares an ID that users see as an opaque text, also in JSON: a letter for the kind, the format version `1`, and the ID in
/// hexadecimal. The top 12 bits are the [slot](crate::types::Slot) of its queue or election. In the log, the ID is stored as a
/// number.
#[macro_export]
macro_rules! text_id {
    ($(#[$doc:meta])* $name:ident $noun:literal $prefix:literal $pattern:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[cfg_attr(feature = "server", derive(utoipa::ToSchema), schema(value_type = String, pattern = $pattern))]
        pub struct $name(pub u64);

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                if serializer.is_human_readable() {
                    serializer.collect_str(self)
                } else {
                    serializer.serialize_u64(self.0)
                }
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                if !deserializer.is_human_readable() {
                    return serde::Deserialize::deserialize(deserializer).map(Self);
                }
                let text: String = serde::Deserialize::deserialize(deserializer)?;
                text.parse().map_err(|error: $crate::Error| serde::de::Error::custom(error.detail))
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(f, concat!($prefix, "1{:016x}"), self.0)
            }
        }

        /// Prints the same text as `Display`, because no tool accepts the number.
        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                std::fmt::Display::fmt(self, f)
            }
        }

        impl std::str::FromStr for $name {
            type Err = $crate::Error;
            fn from_str(text: &str) -> Result<Self, $crate::Error> {
                text.strip_prefix(concat!($prefix, "1"))
                    .filter(|hex| hex.len() == 16 && hex.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f')))
                    .and_then(|hex| u64::from_str_radix(hex, 16).ok())
                    .map(Self)
                    .ok_or_else(|| {
                        let text: String = text.chars().take(64).collect();
                        $crate::Error::invalid(format!(
                            concat!("{:?} is not a ", $noun, "; pass the text exactly as it was returned"), text,
                        ))
                    })
            }
        }
    };
}

/// The principal that sent a request. It is stored with every operation for audits and quotas. It is `anonymous` on a
/// loopback listener without a token.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Principal(pub Arc<str>);

impl Principal {
    /// Returns the principal of a caller without a credential.
    pub fn anonymous() -> Self {
        Self(Arc::from("anonymous"))
    }

    /// Returns the principal of a client in the roles file.
    pub fn client(name: &super::Name) -> Self {
        Self(format!("client:{name}").into())
    }

    /// Returns the name in the roles file, if the principal is a client in that file.
    pub fn client_name(&self) -> Option<&str> {
        self.0.strip_prefix("client:")
    }
}

//! Reads the keys that make retries safe from requests. A key is either an `Idempotency-Key`, or the sequence number of a request
//! in a *client stream*, which is a series of numbered requests from one client (see `sequence.rs`).

use crate::error::Error;
use crate::machine::OpKey;
use crate::types::{Name, Principal};
use sha2::{Digest, Sha256};
use tonic::metadata::MetadataMap;

/// The header or metadata with a key that the caller has chosen.
pub const IDEMPOTENCY_KEY: &str = "idempotency-key";
/// The header or metadata with the seconds for which the caller needs its idempotency key.
pub const IDEMPOTENCY_KEY_TTL: &str = "idempotency-key-ttl";
/// The metadata with the hash of a request that has an idempotency key, in hexadecimal. The first server that receives
/// the request computes it. Later servers reuse it, because a sidecar may change the request before it forwards it.
pub const REQUEST_HASH_KEY: &str = "quorate-request-hash";
/// The metadata of a request in a client stream, for example `7/2/1`: the ID of the stream, which `OpenStream` returned, the
/// number of this request, and the smallest number whose response the client may still need. Numbers start at 1.
pub const STREAM_KEY: &str = "quorate-stream";

/// The maximum length of an `Idempotency-Key`, which is enough for a few UUIDs.
pub(crate) const IDEMPOTENCY_KEY_BYTES_MAX: usize = 256;

/// The times for which a cluster can store an idempotency key, in seconds. The last one is that of a plain key.
pub const KEY_LIFETIMES_S: [u64; 3] = [60, 600, 3600];

/// A key with a shorter lifetime has this number plus the index of its lifetime in the first 64 bits of its request's hash.
/// Log entries, snapshots and the requests of sidecars have no other place for the lifetime.
const LIFETIME_MARK: u64 = u64::from_be_bytes(*b"QRKEYLT\0");

/// Returns the index in [`KEY_LIFETIMES_S`] for a key whose request has this hash.
#[cfg(feature = "replica")]
pub(crate) fn key_lifetime(body: u128) -> usize {
    let index = ((body >> 64) as u64).wrapping_sub(LIFETIME_MARK);
    index.min(KEY_LIFETIMES_S.len() as u64 - 1) as usize
}

/// Returns the first 128 bits of the SHA-256 hash of the parts. Each part is preceded by its length, so that different
/// lists of parts have different hashes.
fn digest(parts: &[&[u8]]) -> u128 {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update(u64::try_from(part.len()).unwrap_or(u64::MAX).to_be_bytes());
        hash.update(part);
    }
    let digest = hash.finalize();
    digest
        .iter()
        .take(16)
        .fold(0, |number, byte| (number << 8) | u128::from(*byte))
}

/// Returns the key of a request with an `Idempotency-Key`. `route` is the HTTP method with the path, or the gRPC
/// method. `parts` are the query and the body of the request as received.
///
/// # Errors
/// The key is empty or too long.
pub fn idempotency_key(
    principal: &Principal,
    route: &str,
    key: &str,
    parts: &[&[u8]],
) -> Result<OpKey, Error> {
    Ok(OpKey::Idempotency {
        key: scoped(principal, route, key)?,
        body: digest(parts),
    })
}

fn scoped(principal: &Principal, route: &str, key: &str) -> Result<u128, Error> {
    if key.is_empty() || key.len() > IDEMPOTENCY_KEY_BYTES_MAX {
        return Err(Error::invalid(format!(
            "{IDEMPOTENCY_KEY}: {} bytes; use 1 to {IDEMPOTENCY_KEY_BYTES_MAX}, for example a UUID",
            key.len()
        )));
    }
    let parts = [principal.0.as_bytes(), route.as_bytes(), key.as_bytes()];
    Ok(digest(&parts))
}

/// Reads the value of [`IDEMPOTENCY_KEY_TTL`].
///
/// # Errors
/// It is not a number of seconds for which a cluster can store a key.
pub fn ttl_seconds(text: &str) -> Result<u64, Error> {
    let [.., max] = KEY_LIFETIMES_S;
    let seconds = text.parse().ok().filter(|it| (1..=max).contains(it));
    seconds.ok_or_else(|| {
        Error::invalid(format!(
            "{IDEMPOTENCY_KEY_TTL}: send the whole seconds for which the request may be retried, from 1 to {max}; no key \
             is stored for longer"
        ))
    })
}

impl OpKey {
    /// Restricts an idempotency key to this queue or election. The keys of a client stream do not change.
    #[must_use]
    pub fn within(self, name: &Name) -> Self {
        match self {
            Self::Idempotency { key, body } => Self::Idempotency {
                key: digest(&[&key.to_be_bytes(), name.as_str().as_bytes()]),
                body,
            },
            numbered @ Self::Stream { .. } => numbered,
        }
    }

    /// Declares that the caller needs an idempotency key only for this long, so that the cluster may free it earlier. Use it only
    /// for a state machine with values. Another one would take a retry without the declaration for another request.
    #[must_use]
    pub fn needed_for(self, seconds: u64) -> Self {
        let shorter = &KEY_LIFETIMES_S[..KEY_LIFETIMES_S.len() - 1];
        match (&self, shorter.iter().position(|kept| seconds <= *kept)) {
            (&Self::Idempotency { key, body }, Some(index)) => Self::Idempotency {
                key,
                body: u128::from(LIFETIME_MARK + index as u64) << 64 | u128::from(body as u64),
            },
            _ => self,
        }
    }
}

/// Returns the key of a gRPC call, if its metadata contains one. `method` scopes an idempotency key. `request` returns the
/// encoded request, which is hashed if the metadata contains no hash.
///
/// # Errors
/// The metadata contains two keys, or one that is malformed.
pub fn from_metadata(
    metadata: &MetadataMap,
    principal: &Principal,
    method: &str,
    request: impl FnOnce() -> Vec<u8>,
) -> Result<Option<OpKey>, Error> {
    let text = |name: &str| {
        let text = metadata.get(name).map(|value| value.to_str()).transpose();
        text.map_err(|_| Error::invalid(format!("{name}: send visible ASCII characters only")))
    };
    let Some(key) = text(IDEMPOTENCY_KEY)? else {
        return text(STREAM_KEY)?.map(stream_key_from_text).transpose();
    };
    if metadata.contains_key(STREAM_KEY) {
        return Err(Error::invalid(format!(
            "{IDEMPOTENCY_KEY}, {STREAM_KEY}: both are present; send one"
        )));
    }
    let body = match text(REQUEST_HASH_KEY)? {
        None => digest(&[&request()]),
        Some(hash) => u128::from_str_radix(hash, 16).map_err(|_| {
            Error::invalid(format!(
                "{REQUEST_HASH_KEY}: not a hash; leave it out, because only servers send it"
            ))
        })?,
    };
    Ok(Some(OpKey::Idempotency {
        key: scoped(principal, method, key)?,
        body,
    }))
}

/// Returns the key of a request in a client stream.
///
/// # Errors
/// A number is 0, or `done_below` is greater than `seq`.
pub fn stream_key(stream: u64, seq: u64, done_below: u64) -> Result<OpKey, Error> {
    if stream == 0 || seq == 0 {
        return Err(Error::invalid(format!(
            "{STREAM_KEY}: {stream} and {seq} must be above 0; open a stream with OpenStream and number its requests \
             from 1"
        )));
    }
    if done_below > seq {
        return Err(Error::invalid(format!(
            "{STREAM_KEY}: {done_below} is above the number {seq} of the request; send the lowest number whose \
             response you still need"
        )));
    }
    Ok(OpKey::Stream {
        stream,
        seq,
        done_below,
    })
}

/// Returns the key of a request in a client stream from its metadata.
fn stream_key_from_text(text: &str) -> Result<OpKey, Error> {
    let numbers: Result<Vec<u64>, _> = text.split('/').map(str::parse).collect();
    match numbers.as_deref() {
        Ok(&[stream, seq, done_below]) => stream_key(stream, seq, done_below),
        _ => Err(Error::invalid(format!(
            "{STREAM_KEY}: send the stream, the number of the request, and the lowest number whose response you still \
             need, for example 7/2/1"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idempotency_key_is_scoped_by_principal_and_route_and_bound_to_the_body() {
        let key = |who: &str, route: &str, key: &str, body: &[u8]| match idempotency_key(
            &Principal(who.into()),
            route,
            key,
            &[body],
        ) {
            Ok(OpKey::Idempotency { key, body }) => (key, body),
            other => panic!("{other:?}"),
        };
        let base = key("a", "r", "k", b"x");
        assert_eq!(base, key("a", "r", "k", b"x"));
        assert_ne!(base.0, key("b", "r", "k", b"x").0);
        assert_ne!(base.0, key("a", "s", "k", b"x").0);
        assert_ne!(key("a", "rk", "x", b"").0, key("a", "r", "kx", b"").0);
        assert_eq!(base.0, key("a", "r", "k", b"y").0);
        assert_ne!(base.1, key("a", "r", "k", b"y").1);
        let within = |name| {
            let (key, body) = base;
            OpKey::Idempotency { key, body }.within(&Name::new(name).unwrap())
        };
        assert_eq!(within("q"), within("q"));
        assert_ne!(within("q"), within("r"));
    }
}

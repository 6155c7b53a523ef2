//! Admission control: the limits on the calls in flight and on the memory of answers, which all requests of a process share.
//!
//! A request is admitted or rejected as a whole, before its first call. A request that can call only some of its shards is of
//! no use, and a queue in front of the leaves would only make everything late.

use super::CallError;
use crate::gather::Reason;
use quorate_core::error::{Code, Error};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The delay after which a rejected client may retry.
const RETRY_AFTER_MS: u64 = 100;

/// The limits for all requests together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AdmissionCaps {
    /// The maximum number of calls in flight. An admitted request counts one call for each of its shards, but no more than
    /// `limits.calls` in the definition of its fan-out.
    pub calls: u32,
    /// The maximum size of all answers in memory, in bytes.
    pub bytes: u64,
}

impl Default for AdmissionCaps {
    /// 16,384 calls and 512 MiB.
    fn default() -> Self {
        Self {
            calls: 16_384,
            bytes: 512 << 20,
        }
    }
}

/// Counts the calls in flight and the memory of answers for the process, or only the memory of answers for one request.
#[derive(Debug)]
pub struct Admission {
    caps: AdmissionCaps,
    free_calls: Arc<Semaphore>,
    bytes: AtomicU64,
    /// If this belongs to a request, the `Admission` of the process, which counts the same answers.
    process: Option<Arc<Self>>,
}

impl Admission {
    /// Returns the admission of a process.
    pub fn new(caps: AdmissionCaps) -> Arc<Self> {
        Arc::new(Self {
            caps,
            free_calls: Arc::new(Semaphore::new(caps.calls as usize)),
            bytes: AtomicU64::new(0),
            process: None,
        })
    }

    /// Returns the admission for the answers of one request, which may hold this many bytes.
    pub(crate) fn request(self: &Arc<Self>, bytes: u64) -> Arc<Self> {
        Arc::new(Self {
            caps: AdmissionCaps { bytes, ..self.caps },
            free_calls: Arc::clone(&self.free_calls),
            bytes: AtomicU64::new(0),
            process: Some(Arc::clone(self)),
        })
    }

    /// Admits a request with this number of calls until the permit is dropped, or rejects it.
    pub fn enter(&self, calls: usize) -> Result<OwnedSemaphorePermit, Error> {
        let limit = self.caps.calls;
        let Some(calls) = u32::try_from(calls).ok().filter(|calls| *calls <= limit) else {
            return Err(Error::invalid(format!(
                "the request needs {calls} calls but this process makes at most {limit} at the same \
                 time: use fewer shards, or build a tree"
            )));
        };
        let full = |what: &str| {
            let detail = format!("{what}; no shard was called, try again or use another root");
            Error::new(Code::OverQuota, detail).retry_after_ms(RETRY_AFTER_MS)
        };
        if self.bytes() >= self.caps.bytes {
            return Err(full("too many bytes of answers are in memory"));
        }
        Arc::clone(&self.free_calls)
            .try_acquire_many_owned(calls)
            .map_err(|_| full("too many calls to leaves are in flight"))
    }

    /// Returns the number of calls of admitted requests.
    pub fn calls(&self) -> u64 {
        u64::from(self.caps.calls) - self.free_calls.available_permits() as u64
    }

    /// Returns the size of the answers in memory.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Reserves memory for the next bytes of an answer.
    pub(super) fn reserve(
        self: &Arc<Self>,
        reserved: &mut ReservedBytes,
        more: usize,
    ) -> Result<(), CallError> {
        let more = more as u64;
        reserved.bytes += more;
        reserved.admission.get_or_insert_with(|| Arc::clone(self));
        let mut full = None;
        for level in self.levels() {
            let before = level.bytes.fetch_add(more, Ordering::Relaxed);
            if before.saturating_add(more) > level.caps.bytes {
                full.get_or_insert(level);
            }
        }
        match full {
            None => Ok(()),
            Some(request) if request.process.is_some() => Err(CallError::new(
                Reason::RequestBytes,
                format!(
                    "the answers that arrive at the same time are over {} bytes (limits.request_bytes)",
                    request.caps.bytes
                ),
            )),
            Some(_) => Err(CallError::new(
                Reason::ProcessBytes,
                "this process holds too many bytes of answers",
            )),
        }
    }

    /// Returns this `Admission` and, if it belongs to a request, also that of the process.
    fn levels(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |level| level.process.as_deref())
    }
}

/// The memory of one answer, which is released when this is dropped.
#[derive(Debug, Default)]
pub struct ReservedBytes {
    admission: Option<Arc<Admission>>,
    bytes: u64,
}

impl Drop for ReservedBytes {
    fn drop(&mut self) {
        for level in self.admission.iter().flat_map(|held| held.levels()) {
            level.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A request over a limit is rejected as a whole, and everything is released.
    #[test]
    fn limits_hold_and_everything_is_released() {
        let admission = Admission::new(AdmissionCaps {
            calls: 10,
            bytes: 100,
        });
        let first = admission.enter(6).unwrap();
        assert_eq!(admission.enter(5).unwrap_err().code, Code::OverQuota);
        assert_eq!(admission.enter(11).unwrap_err().code, Code::InvalidArgument);
        assert_eq!(admission.calls(), 6);
        let mut reserved = ReservedBytes::default();
        let request = admission.request(50);
        let mut own = ReservedBytes::default();
        request.reserve(&mut own, 50).unwrap();
        let reason = request.reserve(&mut own, 1).unwrap_err().reason;
        assert_eq!(reason, Reason::RequestBytes);
        admission.reserve(&mut reserved, 49).unwrap();
        let reason = admission.reserve(&mut reserved, 1).unwrap_err().reason;
        assert_eq!(reason, Reason::ProcessBytes);
        assert!(admission.enter(1).is_err());
        drop((first, reserved, own));
        assert_eq!((admission.calls(), admission.bytes()), (0, 0));
        assert!(admission.enter(10).is_ok());
    }
}

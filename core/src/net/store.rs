//! The interface of a *store*, which keeps one record for each election. The crates in `core/stores` implement it, and
//! `leader-election/src/store` contains the rules of the election.
//!
//! A method makes one attempt, and the caller limits its duration by dropping the future. An error is [`Kind::Rejected`] if a
//! retry is useless, for example without a permission, and `no_quorum` otherwise. Its text names the store and the remedy, and never
//! a password. After any error of [`LeaseStore::swap`], the write may still take effect.
//!
//! [`Kind::Rejected`]: crate::error::Kind::Rejected

use crate::error::Error;
pub use crate::lease::record::{Claim, Holder, Record, Revocation, Stored};
use crate::types::Name;
use async_trait::async_trait;
use futures::stream::BoxStream;
use std::sync::Arc;
use std::time::Duration;

/// The versions of a record that others have written. The stream may omit any of them, and ends when its connection does.
pub type Versions = BoxStream<'static, Arc<str>>;

/// Records with compare-and-swap.
#[async_trait]
pub trait LeaseStore: Send + Sync + 'static {
    /// Returns the time between two reads of a record that is not reported as changed.
    fn poll_interval(&self) -> Duration;

    /// Checks that the store responds and accepts the credentials.
    async fn ping(&self) -> Result<(), Error>;

    /// Returns the record of an election. The read is linearizable.
    async fn get(&self, election: &Name) -> Result<Option<Stored>, Error>;

    /// Durably writes a record if the present one has the version of `expected`, or if there is none and none is expected.
    /// Returns `None` if that is not so.
    async fn swap(
        &self,
        election: &Name,
        expected: Option<&Stored>,
        record: &Record,
    ) -> Result<Option<Stored>, Error>;

    /// Subscribes to the changes of a record. A deletion is reported as an empty version.
    async fn watch(&self, election: &Name) -> Result<Versions, Error>;

    /// Returns the first `max` elections after `after` whose names begin with `prefix`, in the order of the bytes of their names.
    async fn list(
        &self,
        prefix: &str,
        after: Option<&Name>,
        max: usize,
    ) -> Result<Vec<(Name, Record)>, Error>;
}

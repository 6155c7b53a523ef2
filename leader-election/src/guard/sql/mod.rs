//! Rows of an SQL database that reject writes of an old leader.
//!
//! One table contains the highest token of each resource. Every transaction of a leader begins with [`Fence::seal`], which
//! raises that token, or fails if it finds a newer one. The row stays locked until the transaction ends. So the seal of a newer
//! leader waits for the transaction, and nothing can happen between the check and the write. A new leader also seals once
//! before it reads.
//!
//! This module depends on no driver. Implement [`Statements`] for a blocking driver or [`AsyncStatements`] for an async one, with
//! the SQL in [`sqlite`] or [`postgres`]. The feature `guard-rusqlite` contains such an implementation:
//!
//! ```
//! use quorate_leader_election::FencingToken;
//! use quorate_leader_election::guard::sql::{Fence, SqlError, Statements, sqlite};
//! use rusqlite::{Connection, OptionalExtension, Result};
//!
//! struct Db<'a>(&'a Connection);
//!
//! impl Statements for Db<'_> {
//!     type Error = rusqlite::Error;
//!
//!     fn create(&mut self) -> Result<()> {
//!         self.0.execute_batch(sqlite::CREATE)
//!     }
//!     fn raise(&mut self, resource: &str, token: i64) -> Result<bool> {
//!         Ok(self.0.execute(sqlite::RAISE, (resource, token))? == 1)
//!     }
//!     fn highest(&mut self, resource: &str) -> Result<Option<i64>> {
//!         self.0.query_row(sqlite::HIGHEST, [resource], |row| row.get(0)).optional()
//!     }
//! }
//!
//! let mut connection = Connection::open_in_memory()?;
//! let fence = Fence::install(Db(&connection), "plans")?;
//!
//! let transaction = connection.transaction()?;
//! fence.seal(Db(&transaction), FencingToken(8))?;
//! transaction.execute_batch("CREATE TABLE plans (text TEXT)")?;
//! transaction.commit()?;
//!
//! assert!(matches!(fence.seal(Db(&connection), FencingToken(7)), Err(SqlError::Stale(_))));
//! # Ok::<_, Box<dyn std::error::Error>>(())
//! ```

pub mod postgres;
#[cfg(feature = "guard-rusqlite")]
mod rusqlite;
pub mod sqlite;

use super::Stale;
use quorate_core::types::FencingToken;

/// The three statements of a fence, on a connection or transaction of a blocking driver.
pub trait Statements {
    /// The error of the driver.
    type Error;

    /// Executes `CREATE`.
    fn create(&mut self) -> Result<(), Self::Error>;

    /// Executes `RAISE`, and returns whether it changed a row.
    fn raise(&mut self, resource: &str, token: i64) -> Result<bool, Self::Error>;

    /// Executes `HIGHEST`, and returns the token if there is a row.
    fn highest(&mut self, resource: &str) -> Result<Option<i64>, Self::Error>;
}

/// The three statements of a fence, on a connection or transaction of an async driver. Implement them with `async fn`.
pub trait AsyncStatements {
    /// The error of the driver.
    type Error;

    /// Executes `CREATE`.
    fn create(&mut self) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Executes `RAISE`, and returns whether it changed a row.
    fn raise(
        &mut self,
        resource: &str,
        token: i64,
    ) -> impl Future<Output = Result<bool, Self::Error>> + Send;

    /// Executes `HIGHEST`, and returns the token if there is a row.
    fn highest(
        &mut self,
        resource: &str,
    ) -> impl Future<Output = Result<Option<i64>, Self::Error>> + Send;
}

/// The reason why a transaction must be rolled back. `E` is the error of the driver.
#[derive(Debug, thiserror::Error)]
pub enum SqlError<E> {
    /// The resource has seen a newer token.
    #[error(transparent)]
    Stale(Stale),
    /// The database returned an error.
    #[error(transparent)]
    Database(#[from] E),
}

/// The fence of one resource in a database. Fences with different names share the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fence {
    resource: String,
}

impl Fence {
    /// Returns the fence with this name, for a database in which a migration has executed `CREATE`.
    pub fn new(resource: &str) -> Self {
        Self {
            resource: resource.to_owned(),
        }
    }

    /// Returns the fence with this name, and creates the table if it does not exist.
    ///
    /// # Errors
    /// The database returned an error.
    pub fn install<S: Statements>(mut database: S, resource: &str) -> Result<Self, S::Error> {
        database.create().map(|()| Self::new(resource))
    }

    /// Works like [`Fence::install`]. If the future is dropped, the table may or may not be created.
    ///
    /// # Errors
    /// The database returned an error.
    pub async fn install_async<S: AsyncStatements>(
        mut database: S,
        resource: &str,
    ) -> Result<Self, S::Error> {
        database.create().await.map(|()| Self::new(resource))
    }

    /// Raises the highest token. Call this before the first read as leader, and **first in each transaction that writes**.
    /// It does not protect a write outside of the transaction in which it runs.
    ///
    /// # Errors
    /// The resource has seen a newer token, or the database returned an error. Roll the transaction back.
    pub fn seal<S: Statements>(
        &self,
        mut database: S,
        token: FencingToken,
    ) -> Result<(), SqlError<S::Error>> {
        if database.raise(&self.resource, stored(token))? {
            return Ok(());
        }
        Err(stale(token, database.highest(&self.resource)?))
    }

    /// Works like [`Fence::seal`]. If the future is dropped, roll the transaction back.
    ///
    /// # Errors
    /// The resource has seen a newer token, or the database returned an error. Roll the transaction back.
    pub async fn seal_async<S: AsyncStatements>(
        &self,
        mut database: S,
        token: FencingToken,
    ) -> Result<(), SqlError<S::Error>> {
        if database.raise(&self.resource, stored(token)).await? {
            return Ok(());
        }
        Err(stale(token, database.highest(&self.resource).await?))
    }
}

fn stale<E>(token: FencingToken, highest: Option<i64>) -> SqlError<E> {
    let highest = FencingToken(highest.map_or(0, i64::cast_unsigned));
    SqlError::Stale(Stale { token, highest })
}

/// Returns a token as the database stores it. Tokens are below 2^53. A number that does not fit into an `i64` was not issued by
/// Quorate, and is stored as `i64::MAX`.
fn stored(token: FencingToken) -> i64 {
    i64::try_from(token.0).unwrap_or(i64::MAX)
}

//! The statements for PostgreSQL.
//!
//! Every isolation level works, because [`RAISE`] locks the row and compares with its newest committed version. With
//! `REPEATABLE READ` or `SERIALIZABLE`, a transaction that had to wait gets a serialization failure, and must be retried.
//!
//! A leader that is paused within a transaction keeps the lock, and its successor waits. Set
//! `idle_in_transaction_session_timeout` to limit this time.

/// Creates the table of tokens. It takes a lock, because `IF NOT EXISTS` fails if two processes execute it at the same time.
pub const CREATE: &str = "DO $$ BEGIN \
     PERFORM pg_advisory_xact_lock(hashtext('quorate_fence')); \
     CREATE TABLE IF NOT EXISTS quorate_fence (resource TEXT PRIMARY KEY, token BIGINT NOT NULL); \
     END $$";

/// Raises the highest token of the resource `$1` to `$2`. It changes one row, or none if the token is stale.
pub const RAISE: &str = "INSERT INTO quorate_fence (resource, token) VALUES ($1, $2) \
     ON CONFLICT (resource) DO UPDATE SET token = excluded.token \
     WHERE excluded.token >= quorate_fence.token";

/// Selects the highest token of the resource `$1`.
pub const HIGHEST: &str = "SELECT token FROM quorate_fence WHERE resource = $1";

//! Begins transactions that do not depend on the state of their session.
//!
//! A pooler in transaction mode lends out sessions with all that its other clients have set. `pg_dump`, for example, empties the
//! `search_path`, turns `row_security` off, and forbids views. `TO DEFAULT` gives a setting the value that it had after the login.

/// Returns the statements that begin a transaction, followed by the given ones. The caller sets the `search_path`.
///
/// - With READ COMMITTED, the loser of a race sees the winner's version, whatever the default isolation level is.
/// - READ WRITE fails on a standby, to which a pooler can switch without closing the connection.
/// - A wait for a lock ends before the server looks for deadlocks, so a restore or a migration is not chosen as the victim.
/// - A client that disappears before its commit must not keep a row locked.
/// - After a cancelled wait for the standbys, the commit succeeds with a warning, which must arrive.
/// - Without statistics, the planner takes small tables for large ones, and would compile each query for half a second.
/// - Older servers lack the last two settings.
macro_rules! begin {
    ($($more:expr),*) => {
        concat!(
            "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL statement_timeout TO DEFAULT; SET TRANSACTION READ WRITE; \
             SET LOCAL role TO DEFAULT; SET LOCAL row_security TO DEFAULT; SET LOCAL synchronous_commit TO DEFAULT; \
             SET LOCAL default_transaction_read_only TO DEFAULT; \
             SET LOCAL lock_timeout = '800ms'; SET LOCAL idle_in_transaction_session_timeout = '2s'; \
             SET LOCAL client_min_messages = warning; SET LOCAL jit = off; \
             SELECT num_nulls(set_config('transaction_read_only', current_setting('default_transaction_read_only'), true), \
             CASE WHEN current_setting('synchronous_commit') IN ('off', 'local') THEN set_config('synchronous_commit', 'on', true) END, \
             CASE WHEN current_setting('transaction_timeout', true) <> '0' THEN set_config('transaction_timeout', NULL, true) END, \
             CASE WHEN current_setting('restrict_nonsystem_relation_kind', true) <> '' \
                THEN set_config('restrict_nonsystem_relation_kind', '', true) END); ",
            $($more),*
        )
    };
}

pub(crate) use begin;

/// Returns a name as an identifier of SQL.
pub(crate) fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Returns a text as a literal of SQL, whatever `standard_conforming_strings` is.
pub(crate) fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', r"\\").replace('\'', "''"))
}

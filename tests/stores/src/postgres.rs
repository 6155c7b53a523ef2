//! A server of PostgreSQL.

//! The operations that the shared tests need from the server of a store.

use async_trait::async_trait;
use quorate_core::store::LeaseStore;
use std::sync::Arc;

/// A server. A method panics if it fails.
#[async_trait]
pub trait Server: Send + Sync {
    /// Returns the port on 127.0.0.1 on which it listens.
    fn port(&self) -> u16;

    /// Returns a new client that connects to this port of 127.0.0.1, which is [`Server::port`] or that of a proxy.
    fn store(&self, port: u16) -> Arc<dyn LeaseStore>;

    /// Returns `QUORATE_STORE` and the other variables with which a process connects to this port.
    fn variables(&self, port: u16) -> Vec<(String, String)>;

    /// Deletes the record of an election, as an administrator would.
    async fn delete(&self, election: &str);

    /// Kills the server.
    async fn kill(&mut self);

    /// Starts the server again with its data and its port, and waits until it is ready.
    async fn start(&mut self);
}

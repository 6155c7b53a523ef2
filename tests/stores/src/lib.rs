//! Real servers for the tests of the stores. Each listens on loopback, and ends when its value is dropped.

pub mod kubernetes;
pub mod postgres;
mod proxy;
mod server;

pub use proxy::Proxy;
pub use server::Server;

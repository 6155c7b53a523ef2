//! Containers over real sockets: roots, trees, gates and leaves.
#![allow(clippy::unwrap_used, unreachable_pub, reason = "tests")]

mod failures;
mod faults;
mod forwarding;
mod gate;
mod grpc;
mod grpc_gate;
mod keys;
mod malformed;
mod merge_request;
mod mergers;
mod names;
mod ordinary;
mod pages;
mod pool;
mod rejections;
mod scatter;
mod secured;
mod support;
mod tied;
mod trees;
mod warnings;

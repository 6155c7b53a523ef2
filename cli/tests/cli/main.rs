//! Tests the command line as users run it: with the real binary, real servers and real worker processes.

#![allow(clippy::unwrap_used, reason = "a test")]

mod adapters;
mod backup;
mod backup_values;
mod blobs;
mod canary;
mod chain;
mod commands;
mod contexts;
mod damage;
mod data_dir;
mod doctor;
mod election;
mod health;
mod help;
mod help_examples;
mod logs;
mod nodes;
mod pipeline;
mod proxy;
mod released_data;
mod roles;
mod scatter;
mod source;
mod support;
mod telemetry;
mod tunnel;

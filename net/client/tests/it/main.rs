//! Tests of the client through its public interface, against real brokers and scripted ones.

mod admin;
mod allocations;
mod broker;
#[cfg(any(feature = "tokio", feature = "glommio"))]
mod busy_tasks;
mod consumer;
mod dependencies;
mod drivers;
mod local;
mod network;
mod probe;
mod producer;
mod requests;
#[cfg(all(feature = "tls", feature = "scram"))]
mod security;
mod subscription;

//! Tests of the client through its public interface, against real brokers and scripted ones.

mod admin;
mod broker;
mod dependencies;
mod drivers;
mod local;
mod network;
mod probe;
#[cfg(all(feature = "tls", feature = "scram"))]
mod security;
mod subscription;

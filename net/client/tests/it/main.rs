//! Tests of the client through its public interface, against real brokers and scripted ones.

mod admin;
mod allocations;
mod broker;
#[cfg(any(feature = "tokio", feature = "glommio"))]
mod busy_tasks;
#[cfg(feature = "tls")]
mod client_certificates;
mod consumer;
mod dependencies;
mod descriptions;
mod drivers;
mod local;
mod local_quotas;
mod network;
#[cfg(feature = "glommio")]
mod on_glommio;
mod probe;
mod producer;
mod requests;
#[cfg(all(feature = "tls", feature = "scram"))]
mod security;
mod subscription;

//! The consumer: its machine against a scripted cluster, and its handle against real brokers.

mod brokers;
mod followers;
mod groups;
mod incremental;
mod incremental_brokers;
mod layouts;
mod losses;
#[cfg(feature = "tokio")]
mod owned;
mod patterns;
mod progress;
mod reading;
mod script;
mod script_groups;
mod script_sessions;
mod seeded;
mod sessions;
mod share;
mod share_brokers;
mod typed;

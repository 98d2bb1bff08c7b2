//! What the settings of Kafka's brokers and clients have in common: files of [`properties`], the value
//! of `sasl.jaas.config` ([`jaas`]), values that must not be ignored ([`restrictions`]), and key stores
//! and trust stores (`stores.rs`).

pub mod jaas;
pub mod properties;
pub mod restrictions;
#[cfg(feature = "runtime")]
pub mod stores;

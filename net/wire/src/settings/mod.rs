//! What the settings of Kafka's brokers and clients have in common: files of [`properties`], the value
//! of `sasl.jaas.config` ([`jaas`]), and values that must not be ignored ([`restrictions`]).

pub mod jaas;
pub mod properties;
pub mod restrictions;

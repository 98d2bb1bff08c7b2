//! Everything on a wire, and no broker logic.
//!
//! [`kafka`] has the frames, versions and codes of the Kafka protocol, without I/O. [`listener`]
//! has the sockets that carry them, [`local`] the transports within one host, [`tls`] their
//! encryption, and [`traffic`] their byte counters. [`quic`] connects nodes. [`certificates`] reads
//! and verifies keys and certificates, [`reloaded`] reloads them when their files change, and
//! [`text`] decodes such files. [`address`] and [`settings`] parse the input that brokers and
//! clients share. Records are opaque bytes here.

// A length or count that is stored or sent must not wrap.
#![cfg_attr(not(test), warn(clippy::cast_possible_truncation))]

#[cfg(feature = "runtime")]
pub mod listener;
#[cfg(feature = "runtime")]
pub mod local;
#[cfg(feature = "runtime")]
pub mod quic;
pub mod random;
pub mod reloaded;
#[cfg(feature = "runtime")]
pub mod tls;
#[cfg(feature = "runtime")]
pub mod traffic;

#[cfg(feature = "runtime")]
pub use millrace_certificates as certificates;
pub use millrace_wire::{address, backoff, kafka, text};

/// What the settings of Kafka's brokers and clients have in common.
pub mod settings {
    #[cfg(feature = "runtime")]
    pub use millrace_certificates::settings as stores;
    pub use millrace_wire::settings::{jaas, properties, restrictions};
}

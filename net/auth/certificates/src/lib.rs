//! Loads keys and certificates in the formats that Kafka's users have, and builds TLS
//! configurations from them.
//!
//! `formats.rs` reads PEM, DER, PKCS#12 and JKS, whatever a file is called. `stores.rs` says where
//! they come from and finds the chain of a key. `trust.rs` decides whose certificates are accepted.
//! `policy.rs` chooses versions and cipher suites, and `curves.rs` adds the signatures that ring
//! lacks. `problems.rs` has the error messages. [`settings`] finds the stores in Kafka's settings.
//! Libraries do all cryptography.

#![warn(missing_docs)]

mod curves;
mod formats;
mod jks_entries;
mod policy;
mod problems;
pub mod settings;
mod stores;
mod trust;

pub use curves::ring_provider;
pub use formats::{Contents, revocation_lists};
pub use policy::{Policy, PolicyError};
pub use problems::{Problem, TlsFileError, explain};
pub use stores::{KeySource, KeyStore, TrustStore, identity};
pub use trust::Trust;

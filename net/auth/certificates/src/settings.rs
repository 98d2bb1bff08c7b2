//! The key store and the trust store that Kafka's `ssl.…` settings name.

use std::path::PathBuf;

use millrace_wire::text::Secret;
use thiserror::Error;

use crate::{KeySource, KeyStore};

/// Settings that do not name exactly one key store or trust store.
#[derive(Debug, Error)]
pub enum StoreError {
    /// Two settings name the same store.
    #[error("{file} and {inline} are both set: leave one of them")]
    Both {
        /// The one that names a file.
        file: &'static str,
        /// The one that has PEM.
        inline: &'static str,
    },
    /// A key without certificates.
    #[error("a private key is given without its certificates: set ssl.keystore.certificate.chain")]
    NoChain,
    /// Certificates in a setting, and no key.
    #[error("a certificate chain is given without its private key: set ssl.keystore.key")]
    NoKey,
}

/// Chooses between a setting with a path and a setting with PEM, whichever is given. Each comes
/// with its name.
///
/// # Errors
/// [`StoreError`] if both are given.
pub fn source(
    (file, path): (&'static str, Option<PathBuf>),
    (inline, pem): (&'static str, Option<Secret>),
) -> Result<Option<KeySource>, StoreError> {
    match (path, pem) {
        (Some(_), Some(_)) => Err(StoreError::Both { file, inline }),
        (Some(path), None) => Ok(Some(KeySource::File(path))),
        (None, pem) => Ok(pem.map(|pem| KeySource::Inline { setting: inline, pem })),
    }
}

/// The key store, if there are certificates or a key.
///
/// # Errors
/// [`StoreError`] if two settings name the same store, or a key or its certificates are missing.
pub fn key_store(
    certificates: Option<KeySource>,
    key: Option<KeySource>,
    password: Option<Secret>,
    key_password: Option<Secret>,
) -> Result<Option<KeyStore>, StoreError> {
    match (certificates, &key) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err(StoreError::NoChain),
        (Some(KeySource::Inline { .. }), None) => Err(StoreError::NoKey),
        (Some(certificates), _) => Ok(Some(KeyStore {
            certificates,
            key,
            password,
            key_password,
        })),
    }
}

//! Key stores and trust stores, from files or from the text of settings.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use millrace_wire::text::{self, Secret};
use rustls::{
    pki_types::{CertificateDer, PrivateKeyDer},
    sign::CertifiedKey,
};
use x509_parser::certificate::X509Certificate;

use super::{
    curves,
    formats::{Contents, Password, parse},
    problems::{KEY_PASSWORD, KEYSTORE_PASSWORD, Problem, TRUSTSTORE_PASSWORD, TlsFileError},
    trust::Trust,
};

/// Where keys or certificates are.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum KeySource {
    /// In a file of any format.
    File(PathBuf),
    /// In a setting, as PEM.
    Inline {
        /// Its name.
        setting: &'static str,
        /// Its value.
        pem: Secret,
    },
}

impl KeySource {
    /// The file, if it is one.
    #[must_use]
    pub fn path(&self) -> Option<&Path> {
        match self {
            Self::File(path) => Some(path),
            Self::Inline { .. } => None,
        }
    }

    /// The name of the file or the setting.
    #[must_use]
    pub fn name(&self) -> &Path {
        match self {
            Self::File(path) => path,
            Self::Inline { setting, .. } => Path::new(setting),
        }
    }

    fn read(&self, password: Password<'_>) -> Result<Contents, TlsFileError> {
        let contents = match self {
            Self::Inline { pem, .. } => Contents::unlock(pem.expose().as_bytes(), password),
            Self::File(path) => {
                let bytes = text::read_file(path).map_err(|source| TlsFileError::Io {
                    path: path.clone(),
                    source,
                })?;
                Contents::unlock(&bytes, password)
            }
        };
        contents.map_err(|problem| self.error(problem))
    }

    /// Takes something from a source that has no password.
    pub fn take<T>(&self, part: impl FnOnce(&Contents) -> Result<T, Problem>) -> Result<T, TlsFileError> {
        let (setting, value) = (KEYSTORE_PASSWORD, None);
        part(&self.read(Password { setting, value })?).map_err(|problem| self.error(problem))
    }

    fn error(&self, problem: Problem) -> TlsFileError {
        match self {
            Self::File(path) => TlsFileError::Content {
                path: path.clone(),
                reason: problem.about(path),
            },
            Self::Inline { setting, .. } => TlsFileError::Inline { setting, problem },
        }
    }
}

/// A private key and its certificate chain.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyStore {
    /// Where the certificates are, in any order.
    pub certificates: KeySource,
    /// Where the key is, if not with the certificates.
    pub key: Option<KeySource>,
    /// `ssl.keystore.password`, for PKCS#12 and JKS.
    pub password: Option<Secret>,
    /// `ssl.key.password`, for a key in PEM or JKS. As in Kafka, the default is the store's.
    pub key_password: Option<Secret>,
}

impl KeyStore {
    /// Loads the key, and its chain from its own certificate upwards. It may take as long as the
    /// store's key derivation does, so do not call it on a shard.
    ///
    /// # Errors
    /// [`TlsFileError`].
    pub fn load(&self) -> Result<CertifiedKey, TlsFileError> {
        let (contents, key) = self.unlock()?;
        let identity = contents.certificates().and_then(|all| identity(&all, key));
        identity.map_err(|problem| match problem {
            Problem::KeyKind => self.key_source().error(problem),
            _ => self.certificates.error(problem),
        })
    }

    /// Decrypts the key that [`Self::load`] uses. Do not call it on a shard.
    ///
    /// # Errors
    /// [`TlsFileError`].
    pub fn private_key(&self) -> Result<PrivateKeyDer<'static>, TlsFileError> {
        self.unlock().map(|(_, key)| key)
    }

    fn key_source(&self) -> &KeySource {
        self.key.as_ref().unwrap_or(&self.certificates)
    }

    /// Returns the contents of `certificates`, and the decrypted key.
    fn unlock(&self) -> Result<(Contents, PrivateKeyDer<'static>), TlsFileError> {
        let of_store = Password {
            setting: KEYSTORE_PASSWORD,
            value: self.password.as_ref(),
        };
        let of_key = Password {
            setting: KEY_PASSWORD,
            value: self.key_password.as_ref().or(of_store.value),
        };
        let contents = self.certificates.read(of_store)?;
        let apart = self.key.as_ref().map(|key| key.read(of_store)).transpose()?;
        let with_key = apart.as_ref().unwrap_or(&contents);
        let key_source = self.key_source();
        if with_key.key_count() > 1 {
            tracing::warn!(
                store = %key_source.name().display(),
                keys = with_key.key_count(),
                "the first of several private keys is used: remove the others to choose one"
            );
        }
        let key = with_key.unlock_key(of_key).map_err(|p| key_source.error(p))?;
        Ok((contents, key))
    }
}

/// The certificates that are trusted: those of CAs, and those that count for themselves.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TrustStore {
    /// Where they are.
    pub certificates: KeySource,
    /// `ssl.truststore.password`. JKS can be read without it.
    pub password: Option<Secret>,
}

impl TrustStore {
    /// Loads the certificates. Do not call it on a shard.
    ///
    /// # Errors
    /// [`TlsFileError`].
    pub fn load(&self) -> Result<Trust, TlsFileError> {
        let contents = self.certificates.read(Password {
            setting: TRUSTSTORE_PASSWORD,
            value: self.password.as_ref(),
        })?;
        let trust = contents.trusted().and_then(Trust::new);
        trust.map_err(|problem| self.certificates.error(problem))
    }
}

/// A key with its own certificate, followed by the issuers that are among `certificates`. A CA that
/// two others have signed is there twice.
pub fn identity(
    certificates: &[CertificateDer<'static>],
    key: PrivateKeyDer<'static>,
) -> Result<CertifiedKey, Problem> {
    let key = curves::signing_key(key).ok_or(Problem::KeyKind)?;
    let parsed: Vec<_> = certificates.iter().map(|c| parse(c)).collect::<Result<_, _>>()?;
    let public_key = key.public_key().ok_or(Problem::KeyKind)?;
    let own = parsed.iter().position(|c| c.public_key().raw == public_key.as_ref());
    let mut chain = vec![own.ok_or(Problem::OtherKey)?];
    // As text, since the same name may be encoded in several ways.
    let names = |c: &X509Certificate<'_>| (c.subject().to_string(), c.issuer().to_string());
    let (subjects, issuers): (Vec<_>, Vec<_>) = parsed.iter().map(names).unzip();
    let mut taken = BTreeSet::from([&*certificates[chain[0]]]);
    let mut next = 0;
    while let Some(&below) = chain.get(next) {
        for (index, subject) in subjects.iter().enumerate() {
            if *subject == issuers[below] && taken.insert(&certificates[index]) {
                chain.push(index);
            }
        }
        next += 1;
    }
    let chain = chain.into_iter().map(|index| certificates[index].clone());
    Ok(CertifiedKey::new(chain.collect(), key))
}

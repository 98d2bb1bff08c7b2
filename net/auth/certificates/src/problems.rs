//! Why keys and certificates are refused, and how to make usable ones. No text here quotes a file's
//! content or a password.

use std::{
    io,
    path::{Path, PathBuf},
};

use rustls::{CertificateError, OtherError};
use thiserror::Error;

use super::policy::PolicyError;

/// Why a listener or a client cannot use TLS.
#[derive(Debug, Error)]
pub enum TlsFileError {
    /// A file cannot be read.
    #[error("{path}: {source}", path = path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// A file does not hold what it should.
    #[error("{path}: {reason}", path = path.display())]
    Content {
        /// The file.
        path: PathBuf,
        /// What is wrong, and what to do.
        reason: String,
    },
    /// Client certificates are to be checked, and no CA is given.
    #[error(
        "ssl.client.auth needs ssl.truststore.location or ssl.truststore.certificates, the CAs of the clients' \
         certificates"
    )]
    NoTruststore,
    /// The PEM text in a setting is not what it should be.
    #[error("{setting}: {problem}")]
    Inline {
        /// The setting.
        setting: &'static str,
        /// What is wrong, and what to do.
        problem: Problem,
    },
    /// No handshake could succeed.
    #[error(transparent)]
    Policy(#[from] PolicyError),
}

/// Stands for the file in the commands that a [`Problem`] suggests.
const FILE: &str = "FILE";

/// What is wrong with the content of a file or setting.
#[derive(Debug, Error)]
pub enum Problem {
    /// None of the known formats.
    #[error(
        "it is not PEM, PKCS#12, JKS or a certificate in DER. A key in DER becomes PEM with `openssl pkey -inform \
         DER -in {FILE} -out new.key`"
    )]
    UnknownFormat,
    /// PEM that cannot be decoded as text.
    #[error("{0}")]
    Encoding(io::Error),
    /// Java's store for secret keys.
    #[error(
        "JCEKS is not supported: convert it with `keytool -importkeystore -srckeystore {FILE} -destkeystore new.p12 \
         -deststoretype PKCS12`"
    )]
    Jceks,
    /// A bundle of certificates.
    #[error(
        "PKCS#7 is not supported: convert it with `openssl pkcs7 -print_certs -inform {form} -in {FILE} -out new.pem`"
    )]
    Pkcs7 {
        /// `PEM` or `DER`.
        form: &'static str,
    },
    /// A PEM section is incomplete.
    #[error(
        "its PEM is damaged or cut off: each section needs its BEGIN line, its END line and only base64 between them"
    )]
    DamagedPem,
    /// A certificate or a store cannot be parsed.
    #[error("the {what} is damaged or cut off: copy it again")]
    Damaged {
        /// Which.
        what: &'static str,
    },
    /// A key with `Proc-Type: 4,ENCRYPTED`, or a cipher that no library has.
    #[error(
        "its key is encrypted in an old way that is not supported: convert it with `(openssl pkey -provider legacy \
         -provider default -aes256 -in {FILE}; sed -n '/BEGIN CERT/,/END CERT/p' {FILE}) > new.pem`"
    )]
    OldKeyEncryption,
    /// BER, or a cipher that no library has.
    #[error(
        "this PKCS#12 file is damaged, or uses an encoding or cipher that is not supported: convert it with `openssl \
         pkcs12 -legacy -in {FILE} -out new.pem`, and give the new password as ssl.key.password"
    )]
    UnsupportedPkcs12,
    /// No password was given.
    #[error("it is protected by a password: set {setting}")]
    NoPassword {
        /// The setting for it.
        setting: &'static str,
    },
    /// The password does not fit.
    #[error("{setting} is wrong, or the content is damaged")]
    WrongPassword {
        /// The setting that has it.
        setting: &'static str,
    },
    /// An encrypted key where no setting takes a password.
    #[error(
        "its key is encrypted, which is not supported here: decrypt it with `openssl pkey -in {FILE} -out new.key`"
    )]
    EncryptedKey,
    /// A store where no setting takes a password.
    #[error(
        "it is a store with a password, and PEM is needed here: `keytool -list -rfc -keystore {FILE} > new.pem` \
         writes its certificates"
    )]
    ProtectedStore,
    /// No certificate.
    #[error("it holds no certificate")]
    NoCertificate,
    /// No private key.
    #[error("it holds no private key: put the key and the certificate chain into it")]
    NoKey,
    /// No certificate has the key's public key.
    #[error("none of its certificates belongs to the private key: add the certificate that was issued for this key")]
    OtherKey,
    /// DSA, short RSA, and curves that TLS 1.3 does not have.
    #[error(
        "the key is of a kind that is not supported; RSA of 2048 to 4096 bits, P-256, P-384, P-521 and Ed25519 are. \
         Make another with `openssl req -newkey rsa:2048 -keyout new.key -out new.csr`, and have the CA sign it"
    )]
    KeyKind,
    /// SHA-1, MD5, or a CA's key of another kind.
    #[error(
        "the certificate is signed in a way that is not supported, such as with SHA-1. Have the CA sign it again: \
         `openssl x509 -x509toreq -copy_extensions copy -in old.crt -key old.key | openssl x509 -req \
         -copy_extensions copy -CA ca.crt -CAkey ca.key -sha256 -days 365 -out new.crt`"
    )]
    SignatureKind,
    /// Version 1 below an intermediate CA, or below one with name constraints.
    #[error(
        "the certificate is of X.509 version 1, so the CA that signed it must itself be in the trust store, without \
         name constraints. Add that CA, or have it sign the certificate again as version 3: `openssl x509 \
         -x509toreq -in old.crt -key old.key | openssl x509 -req -CA ca.crt -CAkey ca.key -extfile <(echo \
         basicConstraints=CA:FALSE) -days 365 -out new.crt`"
    )]
    Version1,
    /// The issuer is trusted as itself only.
    #[error(
        "the certificate's issuer is in the trust store, but is no CA. If it is meant to be one, put this in its \
         place: `openssl x509 -in ca.crt -key ca.key -extfile <(echo basicConstraints=critical,CA:TRUE) -days 365 \
         -out new.crt`"
    )]
    IssuerIsNoCa,
    /// `CA:TRUE`, as `openssl req -x509` sets it.
    #[error("the certificate is that of a CA, which is accepted only if it is in the trust store itself: add it there")]
    CaAsLeaf,
}

impl Problem {
    /// The text, with commands for this file.
    #[must_use]
    pub fn about(&self, path: &Path) -> String {
        let name = path.display().to_string();
        let is_plain = name.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c));
        let quoted = match is_plain {
            true => name,
            false => format!("'{}'", name.replace('\'', r"'\''")),
        };
        self.to_string().replace(FILE, &quoted)
    }

    /// For files that have no setting for a password.
    #[must_use]
    pub(crate) fn without_settings(self) -> Self {
        match self {
            Self::NoPassword { setting: KEY_PASSWORD } => Self::EncryptedKey,
            Self::NoPassword { .. } => Self::ProtectedStore,
            other => other,
        }
    }
}

pub(super) const KEY_PASSWORD: &str = "ssl.key.password";
pub(super) const KEYSTORE_PASSWORD: &str = "ssl.keystore.password";
pub(super) const TRUSTSTORE_PASSWORD: &str = "ssl.truststore.password";

impl From<Problem> for rustls::Error {
    fn from(problem: Problem) -> Self {
        CertificateError::Other(OtherError(std::sync::Arc::new(problem))).into()
    }
}

/// Why a handshake has failed, with what to do if it is about the other side's certificate.
#[must_use]
pub fn explain(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(cause))) if cause.is::<Problem>() => {
            format!("invalid peer certificate: {cause}")
        }
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            format!("{error}: its CA is not in the trust store, or its chain lacks an intermediate CA")
        }
        _ => error.to_string(),
    }
}

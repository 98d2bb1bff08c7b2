//! The cluster's certificate authority (CA): issues certificates of nodes, and revokes them.

use std::{
    collections::BTreeSet,
    fs::{self, Permissions},
    io::ErrorKind,
    os::unix::fs::PermissionsExt,
    path::Path,
    time::Duration,
};

use millrace_cluster::metadata::NodeId;
use millrace_net::{
    certificates::{Contents, Problem, revocation_lists},
    quic::tls::node_name,
    text,
};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber,
};
use time::OffsetDateTime;
use uuid::Uuid;
use x509_parser::{parse_x509_certificate, parse_x509_crl};

use super::credentials::{CredentialsError, io, part, read_part, replace, write_new};

/// Validity of a CA certificate, days.
pub(super) const CA_DAYS: u32 = 3_650;
/// Default validity of a node's certificate, days.
pub const NODE_DAYS: u32 = 730;
/// Certificates are valid from this long before they were issued, since clocks differ.
const CLOCK_SKEW: Duration = Duration::from_hours(1);
/// What precedes the 32 bytes of a private key (RFC 8410, section 7).
const ED25519_PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

fn make(error: rcgen::Error) -> CredentialsError {
    CredentialsError::Make(error.to_string())
}

fn valid_for(days: u32) -> (OffsetDateTime, OffsetDateTime) {
    let now = OffsetDateTime::now_utc();
    (now - CLOCK_SKEW, now + Duration::from_hours(24 * u64::from(days)))
}

/// What a certificate is for.
#[derive(Clone, Copy, Debug)]
pub enum Usage {
    /// Shown to those who connect.
    Server,
    /// Shown when connecting.
    Client,
    /// Both.
    Both,
}

/// Certificate and key of a CA, as PEM.
pub struct Ca {
    /// Certificate.
    pub certificate: String,
    /// Private key. Whoever has it can add nodes to the cluster.
    pub key: String,
}

impl Ca {
    /// Creates a CA.
    ///
    /// # Errors
    /// [`CredentialsError::Make`].
    pub fn new() -> Result<Self, CredentialsError> {
        // Each CA has a name of its own: nodes that trust two of them find the revocation list of a
        // certificate by its issuer's name.
        let id = &Uuid::new_v4().simple().to_string()[..8];
        Self::with_key(
            &format!("Millrace cluster CA {id}"),
            &KeyPair::generate().map_err(make)?,
        )
    }

    /// The CA of nodes that do not authenticate each other, which QUIC cannot do without. Its key is all zeros.
    pub(super) fn anonymous() -> Result<Self, CredentialsError> {
        let key = KeyPair::try_from([ED25519_PKCS8_PREFIX, &[0; 32]].concat()).map_err(make)?;
        Self::with_key("Millrace anonymous CA", &key)
    }

    fn with_key(name: &str, key: &KeyPair) -> Result<Self, CredentialsError> {
        let mut params = CertificateParams::new(Vec::new()).map_err(make)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        (params.not_before, params.not_after) = valid_for(CA_DAYS);
        let certificate = params.self_signed(key).map_err(make)?;
        Ok(Self {
            certificate: certificate.pem(),
            key: key.serialize_pem(),
        })
    }

    fn issuer(&self) -> Result<Issuer<'_, KeyPair>, CredentialsError> {
        let key = part(Path::new("ca.key"), self.key.as_bytes(), Contents::key)?;
        let key = KeyPair::try_from(&key).map_err(make)?;
        let certificate = part(Path::new("ca.pem"), self.certificate.as_bytes(), Contents::leaf)?;
        Issuer::from_ca_cert_der(&certificate, key).map_err(make)
    }

    /// Issues a certificate for a node, valid for `days`, and its private key.
    ///
    /// # Errors
    /// [`CredentialsError::Make`].
    pub fn issue(&self, node: NodeId, days: u32) -> Result<(String, String), CredentialsError> {
        let name = node_name(node.0);
        self.issue_to(&name, vec![name.clone()], Usage::Both, days)
    }

    /// Issues a certificate for somebody who is reached at `hosts`, valid for `days`, and its
    /// private key.
    ///
    /// # Errors
    /// [`CredentialsError::Make`].
    pub fn issue_to(
        &self,
        name: &str,
        hosts: Vec<String>,
        usage: Usage,
        days: u32,
    ) -> Result<(String, String), CredentialsError> {
        let issuer = self.issuer()?;
        let key = KeyPair::generate().map_err(make)?;
        let mut params = CertificateParams::new(hosts).map_err(make)?;
        // It replaces a name that rcgen makes up.
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        params.extended_key_usages = match usage {
            Usage::Server => vec![ExtendedKeyUsagePurpose::ServerAuth],
            Usage::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
            Usage::Both => vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
        };
        // RFC 5280, 4.2.1.1. Python refuses certificates without it.
        params.use_authority_key_identifier_extension = true;
        (params.not_before, params.not_after) = valid_for(days);
        let certificate = params.signed_by(&key, &issuer).map_err(make)?;
        Ok((certificate.pem(), key.serialize_pem()))
    }

    /// Adds a certificate to the revocation list `ca.crl` in the CA's folder. Returns the length of
    /// the list.
    ///
    /// # Errors
    /// A file cannot be read or written, or another CA issued the certificate.
    pub fn revoke(&self, dir: &Path, certificate: &Path) -> Result<usize, CredentialsError> {
        let content = |path: &Path, reason: String| CredentialsError::Content {
            path: path.to_owned(),
            reason,
        };
        let bytes = read_part(certificate, Contents::leaf)?;
        let (_, revoked) = parse_x509_certificate(&bytes).map_err(|e| content(certificate, e.to_string()))?;
        let own = part(dir, self.certificate.as_bytes(), Contents::leaf)?;
        let (_, own) = parse_x509_certificate(&own).map_err(|e| content(dir, e.to_string()))?;
        if revoked.verify_signature(Some(own.public_key())).is_err() {
            let reason = format!("the CA in {} did not issue it", dir.display());
            return Err(content(certificate, reason));
        }
        let list = dir.join("ca.crl");
        let mut serials: BTreeSet<Vec<u8>> = BTreeSet::new();
        let (mut number, now) = (1, OffsetDateTime::now_utc());
        if list.exists() {
            let lists = revocation_lists(&text::read_file(&list).map_err(io(&list))?);
            let lists = lists.map_err(|problem| content(&list, problem.about(&list)))?;
            let bytes = lists.first().ok_or_else(|| content(&list, "it holds no list".into()))?;
            let (_, known) = parse_x509_crl(bytes).map_err(|e| content(&list, e.to_string()))?;
            serials.extend(known.iter_revoked_certificates().map(|r| r.raw_serial().to_vec()));
            let last = known.crl_number().and_then(|n| u64::try_from(n).ok());
            number = last.unwrap_or(0) + 1;
        }
        serials.insert(revoked.raw_serial().to_vec());
        let params = CertificateRevocationListParams {
            this_update: now,
            // Nodes ignore this date: a list is valid until it is replaced.
            next_update: now + Duration::from_hours(24 * u64::from(CA_DAYS)),
            crl_number: SerialNumber::from(number),
            issuing_distribution_point: None,
            revoked_certs: (serials.iter())
                .map(|serial| RevokedCertParams {
                    serial_number: SerialNumber::from_slice(serial),
                    revocation_time: now,
                    reason_code: None,
                    invalidity_date: None,
                })
                .collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let text = params.signed_by(&self.issuer()?).and_then(|l| l.pem()).map_err(make)?;
        replace(&list, &text)?;
        Ok(serials.len())
    }

    /// Certificate and key in one text.
    pub(super) fn to_text(&self) -> String {
        format!("{}{}", self.certificate, self.key)
    }

    pub(super) fn from_text(text: &str, path: &Path) -> Result<Self, CredentialsError> {
        let at = text
            .find("-----BEGIN PRIVATE KEY")
            .ok_or_else(|| CredentialsError::Content {
                path: path.to_owned(),
                reason: "it does not contain a CA; remove it and start again".into(),
            })?;
        Ok(Self {
            certificate: text[..at].to_owned(),
            key: text[at..].to_owned(),
        })
    }

    /// Stores the CA as `ca.pem`, which everybody may read, and `ca.key`.
    ///
    /// # Errors
    /// The folder cannot be written, or has such files.
    pub fn store(&self, dir: &Path) -> Result<(), CredentialsError> {
        fs::create_dir_all(dir).map_err(io(dir))?;
        for (name, text) in [("ca.key", &self.key), ("ca.pem", &self.certificate)] {
            write_new(&dir.join(name), text).map_err(|error| match error {
                CredentialsError::Io { path, source } if source.kind() == ErrorKind::AlreadyExists => {
                    CredentialsError::CaExists { path }
                }
                other => other,
            })?;
        }
        let certificate = dir.join("ca.pem");
        fs::set_permissions(&certificate, Permissions::from_mode(0o644)).map_err(io(&certificate))
    }

    /// Reads a stored CA.
    ///
    /// # Errors
    /// A file cannot be read, or does not hold what it should.
    pub fn load(dir: &Path) -> Result<Self, CredentialsError> {
        let read = |name: &str, check: fn(&Contents) -> Result<(), Problem>| {
            let path = dir.join(name);
            let bytes = text::read_file(&path).map_err(|source| match source.kind() {
                ErrorKind::NotFound => CredentialsError::NoCa { path: path.clone() },
                _ => io(&path)(source),
            })?;
            part(&path, &bytes, check)?;
            text::decode(&bytes).map_err(io(&path))
        };
        Ok(Self {
            certificate: read("ca.pem", |contents| contents.leaf().map(drop))?,
            key: read("ca.key", |contents| contents.key().map(drop))?,
        })
    }
}

#[cfg(test)]
mod tests {
    use millrace_net::quic::Credentials;

    use super::*;

    #[test]
    fn a_stored_ca_issues_and_is_not_overwritten() {
        let dir = tempfile::tempdir().expect("temporary folder");
        Ca::new().expect("drawn").store(dir.path()).expect("stored");
        let ca = Ca::load(dir.path()).expect("there");
        let (certificate, key) = ca.issue(NodeId(7), 1).expect("issued");
        Credentials::from_pem(ca.certificate.as_bytes(), certificate.as_bytes(), key.as_bytes(), None).expect("sound");
        assert!(Ca::new().expect("drawn").store(dir.path()).is_err());
    }

    #[test]
    fn certificates_are_revoked_one_after_the_other() {
        let dir = tempfile::tempdir().expect("temporary folder");
        let ca = Ca::new().expect("drawn");
        let issue = |ca: &Ca, name: &str| {
            let path = dir.path().join(name);
            write_new(&path, &ca.issue(NodeId(3), 1).expect("issued").0).expect("written");
            path
        };
        let (first, second) = (issue(&ca, "a"), issue(&ca, "b"));
        assert_eq!(ca.revoke(dir.path(), &first).expect("listed"), 1);
        assert_eq!(ca.revoke(dir.path(), &second).expect("listed"), 2);
        assert_eq!(ca.revoke(dir.path(), &first).expect("once"), 2);
        let list = fs::read(dir.path().join("ca.crl")).expect("there");
        let (certificate, key) = ca.issue(NodeId(4), 1).expect("issued");
        let own = (ca.certificate.as_bytes(), certificate.as_bytes(), key.as_bytes());
        Credentials::from_pem(own.0, own.1, own.2, Some(&list)).expect("sound");
        let strange = issue(&Ca::new().expect("drawn"), "c");
        let refused = ca.revoke(dir.path(), &strange).expect_err("another CA's");
        assert!(refused.to_string().contains("did not issue it"), "{refused}");
    }
}

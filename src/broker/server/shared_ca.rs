//! Certificates for nodes that share a secret. Each node derives the same CA from it, and issues its own certificate
//! at every start. The CA's key is never stored.
//!
//! A password gives two CAs: the cluster's own, and a common one that follows from the password alone. Nodes of 0.5 know
//! only the common one, so a node that has shown a certificate of it keeps doing so, and all nodes trust both. Other
//! nodes show nothing of the common CA, so no table of common passwords fits what a new cluster sends.

use std::{fs, path::Path};

use millrace_cluster::{access::scram::ScramMechanism, metadata::NodeId};
use millrace_net::certificates::KeyStore;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, KeyUsagePurpose};
use x509_parser::{certificate::X509Certificate, extensions::GeneralName, parse_x509_certificate, pem::parse_x509_pem};

use super::error::ServeError;
use crate::{
    address,
    config::{BrokerSettings, image_tasks::SharedSecret},
    data_dir::identity::Undo,
    peers::{
        Members,
        ca::Ca,
        credentials::{CredentialsError, replace},
    },
};

/// The folder in the data folder.
const FOLDER: &str = "node-tls";
/// The CA's name, which also goes into its key. Nodes of all versions must agree on both.
const NAME: &str = "Millrace CA of a shared secret";
/// The name of a cluster's own CA, which goes into its key together with the cluster.
const OWN_NAME: &str = "Millrace CA of one cluster's password";
const CA_FILE: &str = "ca.pem";
/// Rounds of PBKDF2 with SHA-512, which slow down the guessing of a password.
const PASSWORD_ROUNDS: u32 = 210_000;
/// PKCS#8 for the 32 bytes of an Ed25519 key that follow (RFC 8410, section 7).
const KEY_HEAD: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
/// Only a start renews the certificate.
const DAYS: u32 = 3_650;

/// Returns `settings` with the files of this node's certificate.
pub(super) fn issue(
    secret: &SharedSecret,
    settings: &BrokerSettings,
    members: &Members,
    node: NodeId,
    undo: &mut Undo,
) -> Result<BrokerSettings, ServeError> {
    let folder = settings.data_dir.join(FOLDER);
    // The first one issues this node's certificate.
    let (cas, shared) = match secret {
        SharedSecret::Password { password, cluster } => {
            let derive = |name, salt: &str| {
                let seed = ScramMechanism::Sha512.salted_password(password.expose(), salt.as_bytes(), PASSWORD_ROUNDS);
                authority(name, &seed)
            };
            let mut cas = vec![derive(OWN_NAME, &format!("{OWN_NAME} {cluster}"))?, derive(NAME, NAME)?];
            if has_used_common_ca(&folder.join(CA_FILE)) {
                cas.reverse();
            }
            (cas, "password for other brokers")
        }
        SharedSecret::KeyStore(store) => {
            check_shared(store, members, node)?;
            // The file's bytes would admit whoever has an encrypted store without its password. One round is enough,
            // since a private key cannot be guessed.
            let key = store
                .private_key()
                .map_err(|error| failed(store.certificates.name(), error))?;
            let seed = ScramMechanism::Sha512.salted_password(NAME, key.secret_der(), 1);
            (vec![authority(NAME, &seed)?], "key store")
        }
    };
    tracing::warn!(
        "the nodes authenticate each other by their {shared}, so all of them need the same one, and must change it \
         together. See \"Three nodes\" in docs/containers.md"
    );
    let (certificate, key) = cas[0].issue(node, DAYS)?;
    let trusted: String = cas.iter().map(|ca| ca.certificate.as_str()).collect();
    undo.also_remove([folder.clone()]);
    fs::create_dir_all(&folder).map_err(|error| failed(&folder, error))?;
    let write = |name: &str, text: &str| {
        let path = folder.join(name);
        replace(&path, text).map(|()| Some(path))
    };
    Ok(BrokerSettings {
        cluster_tls_ca: write(CA_FILE, &trusted)?,
        cluster_tls_cert: write("node.pem", &certificate)?,
        cluster_tls_key: write("node.key", &key)?,
        ..settings.clone()
    })
}

/// Whether the CAs of the last start begin with the common one.
fn has_used_common_ca(path: &Path) -> bool {
    let text = fs::read(path).unwrap_or_default();
    let Ok((_, first)) = parse_x509_pem(&text) else {
        return false;
    };
    let is_common = |ca: X509Certificate<'_>| ca.subject().iter_common_name().any(|name| name.as_str() == Ok(NAME));
    first.parse_x509().is_ok_and(is_common)
}

/// The CA whose key is the first 32 bytes of `seed`.
fn authority(name: &str, seed: &[u8]) -> Result<Ca, CredentialsError> {
    let failed = |error: rcgen::Error| CredentialsError::Make(error.to_string());
    let key = KeyPair::try_from([KEY_HEAD, &seed[..32]].concat()).map_err(failed)?;
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    Ok(Ca {
        certificate: params.self_signed(&key).map_err(failed)?.pem(),
        key: key.serialize_pem(),
    })
}

/// Fails if the certificate names this node and not another, which then has a key store of its own.
fn check_shared(store: &KeyStore, members: &Members, node: NodeId) -> Result<(), ServeError> {
    let path = store.certificates.name();
    let loaded = store.load().map_err(|error| failed(path, error))?;
    let leaf = loaded.end_entity_cert().map_err(|error| failed(path, error))?;
    let (_, leaf) = parse_x509_certificate(leaf).map_err(|error| failed(path, error))?;
    let is_named = |peer: &String| address::split(peer).is_ok_and(|(host, _)| names_exactly(&leaf, host));
    if is_named(&members.own_address(node)) && !members.addresses.values().all(is_named) {
        let reason = "each node has a key store of its own, so the nodes need certificates for each other: see \
                      \"Three nodes\" in docs/containers.md";
        return Err(failed(path, reason));
    }
    Ok(())
}

/// A wildcard does not count: such a certificate is made to be shared.
fn names_exactly(certificate: &X509Certificate<'_>, host: &str) -> bool {
    let Ok(Some(names)) = certificate.subject_alternative_name() else {
        return certificate
            .subject()
            .iter_common_name()
            .any(|name| name.as_str() == Ok(host));
    };
    let names = &names.value.general_names;
    names
        .iter()
        .any(|name| matches!(name, GeneralName::DNSName(name) if *name == host))
}

fn failed(path: &Path, reason: impl ToString) -> ServeError {
    ServeError::Credentials(CredentialsError::Content {
        path: path.to_owned(),
        reason: reason.to_string(),
    })
}

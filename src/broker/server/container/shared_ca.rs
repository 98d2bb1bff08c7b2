//! Certificates for nodes that share a secret. Each node derives the same CA from it, and issues its own certificate
//! at every start. The CA's key is never stored.
//!
//! A password gives two CAs: the cluster's own, and a common one that follows from the password alone, so that a table
//! of common passwords fits it. Every certificate is from the cluster's own CA. Nodes of 0.5 know only the common one.
//! So a node that has run 0.5 trusts that too, and shows that it has signed the cluster's own, until the feature level
//! rules out such nodes. It can then stop without waiting for the others.

use std::{cell::Cell, fs, io::ErrorKind, path::Path};

use millrace_cluster::{
    access::scram::ScramMechanism,
    metadata::{Image, NodeId, SAFE_DEFAULTS_LEVEL},
};
use millrace_net::{address, certificates::KeyStore};
use millrace_settings::{BrokerSettings, container_tasks::SharedSecret};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use x509_parser::{certificate::X509Certificate, extensions::GeneralName, parse_x509_certificate, pem::parse_x509_pem};

use crate::{
    data_dir::identity::Undo,
    peers::{
        Members,
        ca::Ca,
        credentials::{CredentialsError, replace},
    },
    server::error::ServeError,
    shard::context::Context,
};

/// The folder in the data folder.
const FOLDER: &str = "node-tls";
/// The CA's name, which also goes into its key. Nodes of all versions must agree on both.
const NAME: &str = "Millrace CA of a shared secret";
/// The name of a cluster's own CA, which goes into its key together with the cluster.
const OWN_NAME: &str = "Millrace CA of one cluster's password";
/// The trusted CAs. The common one, if it is among them, comes first.
const CA_FILE: &str = "ca.pem";
/// The node's certificate, and after it that of the cluster's own CA from the common one, if that is trusted.
const CHAIN_FILE: &str = "node.pem";
/// Rounds of PBKDF2 with SHA-512, which slow down the guessing of a password.
const PASSWORD_ROUNDS: u32 = 210_000;
/// PKCS#8 for the 32 bytes of an Ed25519 key that follow (RFC 8410, section 7).
const KEY_HEAD: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
/// Only a start renews the certificate.
const DAYS: u32 = 3_650;

/// Returns `settings` with the files of this node's certificate.
pub(in crate::server) fn issue(
    secret: &SharedSecret,
    settings: &BrokerSettings,
    members: &Members,
    node: NodeId,
    undo: &mut Undo,
) -> Result<BrokerSettings, ServeError> {
    let folder = settings.data_dir.join(FOLDER);
    let mut common = None;
    let (own, shared) = match secret {
        SharedSecret::Password { password, cluster } => {
            let derive = |name, salt: &str| {
                let seed = ScramMechanism::Sha512.salted_password(password.expose(), salt.as_bytes(), PASSWORD_ROUNDS);
                Authority::of(name, &seed)
            };
            if trusts_common_ca(&folder)? {
                common = Some(derive(NAME, NAME)?);
            }
            let own = derive(OWN_NAME, &format!("{OWN_NAME} {cluster}"))?;
            (own, "password for other brokers")
        }
        SharedSecret::KeyStore(store) => {
            check_shared(store, members, node)?;
            // The file's bytes would admit whoever has an encrypted store without its password. One round is enough,
            // since a private key cannot be guessed.
            let key = store
                .private_key()
                .map_err(|error| failed(store.certificates.name(), error))?;
            let seed = ScramMechanism::Sha512.salted_password(NAME, key.secret_der(), 1);
            (Authority::of(NAME, &seed)?, "key store")
        }
    };
    tracing::warn!(
        "the nodes authenticate each other by their {shared}, so all of them need the same one, and must change it \
         together. See \"Three nodes\" in docs/guides/containers.md"
    );
    let ca = Ca {
        certificate: own.certificate_from(&own)?,
        key: own.key.serialize_pem(),
    };
    let (mut chain, key) = ca.issue(node, DAYS)?;
    let mut trusted = ca.certificate;
    if let Some(common) = &common {
        chain += &own.certificate_from(common)?;
        trusted.insert_str(0, &common.certificate_from(common)?);
    }
    undo.also_remove([folder.clone()]);
    fs::create_dir_all(&folder).map_err(|error| failed(&folder, error))?;
    let write = |name: &str, text: &str| {
        let path = folder.join(name);
        replace(&path, text).map(|()| Some(path))
    };
    Ok(BrokerSettings {
        cluster_tls_ca: write(CA_FILE, &trusted)?,
        cluster_tls_cert: write(CHAIN_FILE, &chain)?,
        cluster_tls_key: write("node.key", &key)?,
        ..settings.clone()
    })
}

/// Has this node give up the common CA at the feature level that nodes of 0.5 lack. Call it on one shard, once it has
/// its first view.
pub(in crate::server) fn end_common_ca_when_upgraded(context: &Context) {
    let secret = &context.shared.static_settings.container_tasks.shared_secret;
    if !matches!(secret, Some(SharedSecret::Password { .. })) {
        return;
    }
    let folder = context.shared.data_dir.join(FOLDER);
    let is_tried = Cell::new(false);
    let end = move |image: &Image| {
        if image.feature_level >= SAFE_DEFAULTS_LEVEL
            && !is_tried.replace(true)
            && let Err(error) = remove_common_ca(&folder)
        {
            tracing::error!(%error, "this node still trusts the CA of release 0.5; the next start tries again");
        }
    };
    end(&context.view().image);
    context.on_new_view(move |_, after| end(&after.image));
}

/// The node loads the changed files within seconds. Each step leaves files that work.
fn remove_common_ca(folder: &Path) -> Result<(), ServeError> {
    if !trusts_common_ca(folder)? {
        return Ok(());
    }
    let keep = |name: &str, index: usize| {
        let path = folder.join(name);
        let text = fs::read_to_string(&path).map_err(|error| failed(&path, error))?;
        let kept = text.split_inclusive("-----END CERTIFICATE-----\n").nth(index);
        let kept = kept.ok_or_else(|| failed(&path, "a certificate is missing"))?;
        Ok::<_, ServeError>(replace(&path, kept)?)
    };
    keep(CHAIN_FILE, 0)?;
    keep(CA_FILE, 1)
}

/// A guess could cut this node off from those of 0.5, so only a missing file counts as no.
fn trusts_common_ca(folder: &Path) -> Result<bool, ServeError> {
    let path = folder.join(CA_FILE);
    let text = match fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        read => read.map_err(|error| failed(&path, error))?,
    };
    let damaged = || {
        failed(
            &path,
            "it is damaged: copy it from another node, or remove it if none runs 0.5",
        )
    };
    let (_, first) = parse_x509_pem(&text).map_err(|_| damaged())?;
    let first = first.parse_x509().map_err(|_| damaged())?;
    Ok(first.subject().iter_common_name().any(|name| name.as_str() == Ok(NAME)))
}

/// A CA that follows from a secret.
struct Authority {
    params: CertificateParams,
    key: KeyPair,
}

impl Authority {
    /// Its key is the first 32 bytes of `seed`.
    fn of(name: &str, seed: &[u8]) -> Result<Self, CredentialsError> {
        let key = KeyPair::try_from([KEY_HEAD, &seed[..32]].concat()).map_err(not_made)?;
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Ok(Self { params, key })
    }

    /// Its certificate (PEM), signed by `issuer`, which may be itself.
    fn certificate_from(&self, issuer: &Self) -> Result<String, CredentialsError> {
        let issuer = Issuer::from_params(&issuer.params, &issuer.key);
        Ok(self.params.signed_by(&self.key, &issuer).map_err(not_made)?.pem())
    }
}

fn not_made(error: rcgen::Error) -> CredentialsError {
    CredentialsError::Make(error.to_string())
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
                      \"Three nodes\" in docs/guides/containers.md";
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

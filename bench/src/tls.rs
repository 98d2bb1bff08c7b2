//! TLS between the harness and its targets. All targets present one self-signed certificate, which
//! the clients trust.

use std::{
    fs,
    net::TcpStream,
    path::{Path, PathBuf},
    sync::Arc,
};

use millrace_net::certificates::ring_provider;
use rustls::{ClientConfig, ClientConnection, StreamOwned};

use crate::Outcome;

/// The host in the certificate, and of all targets.
const HOST: &str = "127.0.0.1";

/// Writes a new key and its certificate to one PEM file in `dir`, and returns its path.
pub(crate) fn create_keystore(dir: &Path) -> Outcome<PathBuf> {
    let made = rcgen::generate_simple_self_signed([HOST.to_owned()])?;
    let path = std::path::absolute(dir.join("broker.pem"))?;
    fs::write(&path, made.signing_key.serialize_pem() + &made.cert.pem())?;
    Ok(path)
}

/// The settings of a client that trusts the certificates in a PEM file.
pub(crate) fn client_config(trusted: &Path) -> Outcome<Arc<ClientConfig>> {
    let config = ClientConfig::builder_with_provider(Arc::new(ring_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(millrace_net::tls::roots(trusted)?)
        .with_no_client_auth();
    Ok(Arc::new(config))
}

pub(crate) type Stream = StreamOwned<ClientConnection, TcpStream>;

/// Encrypts a connection to a target.
pub(crate) fn encrypt(stream: TcpStream, trusted: &Path) -> Outcome<Stream> {
    let session = ClientConnection::new(client_config(trusted)?, HOST.try_into()?)?;
    Ok(StreamOwned::new(session, stream))
}

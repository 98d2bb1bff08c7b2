//! How a command connects to a cluster: the brokers' addresses, and what `--command-config` says of
//! TLS and log-in. The file has the settings of Kafka's tools or those of kcat.

use std::{
    collections::HashMap,
    io::{self, Read, Write},
    net::TcpStream,
    path::Path,
    sync::Arc,
};

use bytes::Bytes;
use bytestring::ByteString;
use millrace_cluster::access::scram::{ClientExchange, ScramMechanism};
use millrace_net::{
    kafka::messages::{SaslAuthenticateRequest, SaslHandshakeRequest},
    tls,
};
use rustls::{ClientConfig, ClientConnection, StreamOwned, crypto::ring, pki_types::ServerName};
use uuid::Uuid;

use super::{connection::Connection, error::ClientError};
use crate::config::{self, SaslMechanism, SecurityProtocol};

/// The CAs that this host trusts, on Debian, Red Hat and Alpine.
const CAS_OF_HOST: [&str; 2] = ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt"];

/// A cluster and how to connect to it.
#[derive(Clone, Debug)]
pub struct Target {
    /// `HOST:PORT` of its brokers, separated by commas.
    pub bootstrap: String,
    /// TLS and log-in.
    pub security: Arc<Security>,
}

/// Name and password.
struct Login {
    mechanism: SaslMechanism,
    user: String,
    password: String,
}

/// TLS and log-in of a client.
#[derive(Default)]
pub struct Security {
    tls: Option<Arc<ClientConfig>>,
    login: Option<Login>,
    brokers: Option<String>,
}

impl std::fmt::Debug for Security {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let user = self.login.as_ref().map(|l| &l.user);
        f.debug_struct("Security")
            .field("has_tls", &self.tls.is_some())
            .field("user", &user)
            .finish()
    }
}

/// The value of an option in a JAAS configuration: `username="alice"`.
fn in_jaas(text: &str, option: &str) -> Option<String> {
    let (_, after) = text.split_once(&format!("{option}="))?;
    let quote = after.chars().next().filter(|c| matches!(c, '"' | '\''))?;
    Some(after[1..].split(quote).next()?.to_owned())
}

impl Security {
    /// Reads a file with the settings of a client.
    ///
    /// # Errors
    /// [`ClientError::Refused`] with what is wrong.
    pub fn load(path: &Path) -> Result<Self, ClientError> {
        let refused = |reason: String| ClientError::Refused(format!("{}: {reason}", path.display()));
        let lines = config::read_properties(path).map_err(|e| ClientError::Refused(e.to_string()))?;
        let given: HashMap<String, String> = lines.into_iter().collect();
        let get = |names: &[&str]| names.iter().find_map(|n| given.get(*n)).cloned();
        let protocol = get(&["security.protocol"]).map_or_else(|| "PLAINTEXT".into(), |p| p.to_ascii_uppercase());
        if !SecurityProtocol::WORDS.contains(&protocol.as_str()) {
            let known = SecurityProtocol::WORDS.join(", ");
            return Err(refused(format!(
                "security.protocol is {protocol}; it must be one of {known}"
            )));
        }
        let tls = protocol.ends_with("SSL").then(|| client_config(&get)).transpose();
        let login = protocol.starts_with("SASL").then(|| login(&get)).transpose();
        Ok(Self {
            tls: tls.map_err(refused)?,
            login: login.map_err(refused)?,
            brokers: get(&["bootstrap.servers", "metadata.broker.list"]).filter(|list| !list.is_empty()),
        })
    }

    /// The brokers that the file names, separated by commas.
    #[must_use]
    pub fn brokers(&self) -> Option<&str> {
        self.brokers.as_deref()
    }

    pub(super) fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Makes the TLS handshake with the broker at `HOST:PORT`, if TLS is used.
    pub(super) fn encrypt(&self, address: &str, stream: TcpStream) -> io::Result<Stream> {
        let Some(config) = &self.tls else {
            return Ok(Stream::Plain(stream));
        };
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_matches(['[', ']']).to_owned();
        let name = ServerName::try_from(host).map_err(|e| io::Error::new(io::ErrorKind::InvalidInput, e))?;
        let session = ClientConnection::new(Arc::clone(config), name).map_err(io::Error::other)?;
        let mut stream = StreamOwned::new(session, stream);
        // The first bytes bring the handshake about, and with it its errors.
        while stream.conn.is_handshaking() {
            stream.conn.complete_io(&mut stream.sock)?;
        }
        Ok(Stream::Tls(Box::new(stream)))
    }

    /// Logs in, if that is asked for.
    pub(super) fn log_in(&self, connection: &mut Connection) -> Result<(), ClientError> {
        let Some(login) = &self.login else { return Ok(()) };
        let name = ByteString::from_static(login.mechanism.name());
        let agreed = connection.call(
            1,
            &SaslHandshakeRequest {
                mechanism: name.clone(),
            },
        )?;
        if agreed.error_code != 0 {
            let enabled = agreed
                .mechanisms
                .iter()
                .map(|m| m.as_str())
                .collect::<Vec<_>>()
                .join(", ");
            let reason = format!("the broker does not let clients log in by {name}; it enables: {enabled}");
            return Err(ClientError::Refused(reason));
        }
        let scram = match login.mechanism {
            SaslMechanism::Plain => {
                let token = format!("\0{}\0{}", login.user, login.password);
                send_token(connection, token.into())?;
                return Ok(());
            }
            SaslMechanism::ScramSha256 => ScramMechanism::Sha256,
            SaslMechanism::ScramSha512 => ScramMechanism::Sha512,
            SaslMechanism::OauthBearer => unreachable!("this client does not read tokens"),
        };
        let nonce = Uuid::new_v4().simple().to_string();
        let (exchange, first) = ClientExchange::begin(scram, &login.user, &nonce);
        let answer = send_token(connection, first.into())?;
        let wrong = |reason: String| ClientError::Refused(format!("the log-in failed: {reason}"));
        let proof = exchange.prove(&answer, &login.password);
        let (last, expected) = proof.map_err(|e| wrong(e.to_string()))?;
        if send_token(connection, last.into())? != expected {
            return Err(wrong("the broker does not know this user's password itself".into()));
        }
        Ok(())
    }
}

fn send_token(connection: &mut Connection, auth_bytes: Bytes) -> Result<Bytes, ClientError> {
    let answer = connection.call(2, &SaslAuthenticateRequest { auth_bytes })?;
    ClientError::check(answer.error_code, answer.error_message.as_ref())?;
    Ok(answer.auth_bytes)
}

fn login(get: &impl Fn(&[&str]) -> Option<String>) -> Result<Login, String> {
    let mechanism = get(&["sasl.mechanism", "sasl.mechanisms"]).unwrap_or_else(|| "SCRAM-SHA-256".into());
    let all = [
        SaslMechanism::ScramSha256,
        SaslMechanism::ScramSha512,
        SaslMechanism::Plain,
    ];
    let known = all.into_iter().find(|m| m.name() == mechanism);
    let known = known.ok_or_else(|| format!("sasl.mechanism is {mechanism}, which this program does not know"))?;
    let jaas = get(&["sasl.jaas.config"]).unwrap_or_default();
    let one = |name: &str, option: &str| {
        let missing = || format!("it has no {name}, nor a {option} in sasl.jaas.config");
        get(&[name]).or_else(|| in_jaas(&jaas, option)).ok_or_else(missing)
    };
    Ok(Login {
        mechanism: known,
        user: one("sasl.username", "username")?,
        password: one("sasl.password", "password")?,
    })
}

fn client_config(get: &impl Fn(&[&str]) -> Option<String>) -> Result<Arc<ClientConfig>, String> {
    let given = get(&["ssl.truststore.location", "ssl.ca.location"]);
    let of_host = || {
        CAS_OF_HOST
            .iter()
            .find(|p| Path::new(p).exists())
            .map(|p| (*p).to_owned())
    };
    let cas = given
        .or_else(of_host)
        .ok_or("it has no ssl.truststore.location, the CAs of the brokers' certificates (PEM)")?;
    let roots = tls::roots(Path::new(&cas)).map_err(|e| e.to_string())?;
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let builder = builder
        .with_safe_default_protocol_versions()
        .map_err(|e| e.to_string())?;
    let builder = builder.with_root_certificates(roots);
    let config = match get(&["ssl.keystore.location", "ssl.certificate.location"]) {
        None => builder.with_no_client_auth(),
        Some(certificate) => {
            let key = get(&["ssl.key.location"]).unwrap_or_else(|| certificate.clone());
            let key = tls::private_key(Path::new(&key)).map_err(|e| e.to_string())?;
            let chain = tls::chain(Path::new(&certificate)).map_err(|e| e.to_string())?;
            builder.with_client_auth_cert(chain, key).map_err(|e| e.to_string())?
        }
    };
    Ok(Arc::new(config))
}

/// A connection, encrypted or not.
pub(super) enum Stream {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Stream {
    pub(super) fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(stream) => &stream.sock,
        }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(stream) => stream.read(buffer),
            Self::Tls(stream) => stream.read(buffer),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(stream) => stream.write(bytes),
            Self::Tls(stream) => stream.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(stream) => stream.flush(),
            Self::Tls(stream) => stream.flush(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_passwords_are_found_in_either_form() {
        let jaas = r#"org.apache.kafka.common.security.scram.ScramLoginModule required username="a b" password='c';"#;
        for given in [
            vec![("sasl.username", "a b"), ("sasl.password", "c")],
            vec![("sasl.jaas.config", jaas), ("sasl.mechanism", "PLAIN")],
        ] {
            let get = |names: &[&str]| {
                let value = given.iter().find(|(name, _)| names.contains(name));
                value.map(|(_, value)| (*value).to_owned())
            };
            let login = login(&get).expect("complete");
            assert_eq!((login.user.as_str(), login.password.as_str()), ("a b", "c"));
        }
        assert!(login(&|_: &[&str]| None).is_err());
    }
}

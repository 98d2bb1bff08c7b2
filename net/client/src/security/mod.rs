//! How a command connects to a cluster: the brokers' addresses, and what `--command-config` says of
//! TLS and log-in. `file.rs` reads that file.

mod file;

use std::{
    io::{self, Read, Write},
    net::TcpStream,
    path::Path,
    sync::Arc,
};

use millrace_net::certificates::explain;
use rustls::{ClientConfig, ClientConnection, StreamOwned, pki_types::ServerName};

use self::file::ClientFile;
pub(crate) use self::file::{Login, Mechanism};
use super::error::ClientError;

/// A cluster and how to connect to it.
#[derive(Clone, Debug)]
pub struct Target {
    /// `HOST:PORT` of its brokers, separated by commas.
    pub bootstrap: String,
    /// TLS and log-in.
    pub security: Arc<Security>,
}

/// TLS and log-in of a client.
#[derive(Default)]
pub struct Security {
    tls: Option<Arc<ClientConfig>>,
    login: Option<Login>,
    brokers: Option<String>,
    client_id: Option<String>,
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

impl Security {
    /// Reads a file with the settings of a client.
    ///
    /// # Errors
    /// [`ClientError::Refused`] with what is wrong.
    pub fn load(path: &Path) -> Result<Self, ClientError> {
        let file = ClientFile::read(path).map_err(|e| ClientError::Refused(format!("{}: {e}", path.display())))?;
        let (tls, login) = (file.security()).map_err(|e| ClientError::Refused(format!("{}: {e}", path.display())))?;
        Ok(Self {
            tls: tls.map(Arc::new),
            login,
            brokers: (file.get(&["bootstrap.servers", "metadata.broker.list"])).map(str::to_owned),
            client_id: file.get(&["client.id"]).map(str::to_owned),
        })
    }

    /// The `client.id` of the file, by which brokers choose quotas.
    #[must_use]
    pub fn client_id(&self) -> Option<&str> {
        self.client_id.as_deref()
    }

    /// The brokers that the file names, separated by commas.
    #[must_use]
    pub fn brokers(&self) -> Option<&str> {
        self.brokers.as_deref()
    }

    pub(super) fn login(&self) -> Option<&Login> {
        self.login.as_ref()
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
            stream.conn.complete_io(&mut stream.sock).map_err(|error| {
                let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
                cause
                    .map(|cause| io::Error::new(error.kind(), explain(cause)))
                    .unwrap_or(error)
            })?;
        }
        Ok(Stream::Tls(Box::new(stream)))
    }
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

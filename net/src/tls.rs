//! TLS for clients' TCP connections, by rustls.
//!
//! Handshakes take up to a millisecond of CPU time and read certificates again that have changed.
//! [`accept`] does both on helper threads. Afterwards the connection's two tasks share the session,
//! and encrypt and decrypt on their thread.

use std::{
    cell::RefCell,
    io::{self, IoSlice, Write},
    ops::Range,
    path::Path,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures_lite::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use rustls::{
    RootCertStore, ServerConfig, ServerConnection,
    crypto::ring,
    pki_types::CertificateDer,
    server::{WebPkiClientVerifier, danger::ClientCertVerifier},
    sign::SingleCertAndKey,
};

pub use crate::certificates::TlsFileError;
use crate::{
    certificates::{Contents, KeySource, KeyStore, Policy, TrustStore, explain},
    reloaded::Reloaded,
};

/// Bytes read from the socket at once while little comes.
const READ_BYTES_MIN: usize = 4 << 10;
/// The same while much comes.
const READ_BYTES_MAX: usize = 64 << 10;
/// Small reads after which a grown buffer is given back.
const SMALL_READS: u32 = 64;
/// Plaintext that is encrypted before it is sent: four records. A client that does not read keeps as much.
const UNSENT_BYTES_MAX: usize = 64 << 10;

/// Whether clients show certificates (Kafka's `ssl.client.auth`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientAuth {
    /// They are not asked for one.
    None,
    /// They may; one that they show must be valid.
    Requested,
    /// They must.
    Required,
}

/// Stores and rules of a listener with TLS.
#[derive(Clone, Debug)]
pub struct TlsSettings {
    /// The key and certificates that are presented to clients.
    pub keystore: KeyStore,
    /// The certificates that clients' certificates are verified against.
    pub truststore: Option<TrustStore>,
    /// Whether clients show certificates.
    pub client_auth: ClientAuth,
    /// Versions and cipher suites.
    pub policy: Policy,
}

fn content(path: &Path, reason: impl ToString) -> TlsFileError {
    TlsFileError::Content {
        path: path.to_owned(),
        reason: reason.to_string(),
    }
}

/// Roots from a file of certificates (PEM).
///
/// # Errors
/// [`TlsFileError`].
pub fn roots(path: &Path) -> Result<Arc<RootCertStore>, TlsFileError> {
    let mut roots = RootCertStore::empty();
    for certificate in KeySource::File(path.to_owned()).take(Contents::certificates)? {
        roots.add(certificate).map_err(|e| content(path, e))?;
    }
    Ok(Arc::new(roots))
}

/// What the files of a listener hold.
struct Loaded {
    config: Arc<ServerConfig>,
    client_verifier: Arc<dyn ClientCertVerifier>,
}

fn load(settings: &TlsSettings) -> Result<Loaded, TlsFileError> {
    let identity = settings.keystore.load()?;
    let provider = settings.policy.provider(Some(identity.key.algorithm()))?;
    let at_keystore = |e: rustls::Error| content(settings.keystore.certificates.name(), e);
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider));
    let builder = builder.with_protocol_versions(&Policy::versions(&provider));
    let builder = builder.map_err(at_keystore)?;
    let client_verifier = match (settings.client_auth, &settings.truststore) {
        (ClientAuth::None, _) => WebPkiClientVerifier::no_client_auth(),
        (_, None) => return Err(TlsFileError::NoTruststore),
        (auth, Some(store)) => store.load()?.of_clients(provider, auth == ClientAuth::Required),
    };
    let builder = builder.with_client_cert_verifier(Arc::clone(&client_verifier));
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
    // Clients resume their sessions on any core. Keys for tickets are not kept when certificates
    // change: a ticket stands for the certificate that its client has shown.
    config.ticketer = ring::Ticketer::new().map_err(at_keystore)?;
    Ok(Loaded {
        config: Arc::new(config),
        client_verifier,
    })
}

/// The certificates of a listener. They are loaded again when their files change.
pub struct TlsAcceptor {
    settings: TlsSettings,
    loaded: Reloaded<Loaded>,
}

impl std::fmt::Debug for TlsAcceptor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TlsAcceptor")
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

impl TlsAcceptor {
    /// Loads the stores.
    ///
    /// # Errors
    /// [`TlsFileError`].
    pub fn new(settings: TlsSettings) -> Result<Self, TlsFileError> {
        let sources = [
            Some(&settings.keystore.certificates),
            settings.keystore.key.as_ref(),
            settings.truststore.as_ref().map(|store| &store.certificates),
        ];
        let paths = sources.into_iter().flatten().filter_map(KeySource::path);
        let paths = paths.map(Path::to_owned).collect();
        let loaded = Reloaded::new("certificates for clients", paths, || load(&settings))?;
        Ok(Self { settings, loaded })
    }

    /// What rustls needs for a new connection. It may read files, and is for threads that are no
    /// shards.
    pub fn config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.loaded.current(|| load(&self.settings)).config)
    }

    /// What a handshake would verify a client's certificate with: the same one until the files change. It may read
    /// files, like [`Self::config`].
    pub fn client_verifier(&self) -> Arc<dyn ClientCertVerifier> {
        Arc::clone(&self.loaded.current(|| load(&self.settings)).client_verifier)
    }

    /// Gives bytes of the client to the handshake.
    fn step(&self, known: Option<ServerConnection>, mut received: &[u8]) -> HandshakeStep {
        let mut session = match known.map_or_else(|| ServerConnection::new(self.config()), Ok) {
            Ok(session) => session,
            Err(error) => {
                return HandshakeStep {
                    session: None,
                    to_send: Vec::new(),
                    failed: Some(error.to_string()),
                };
            }
        };
        let mut failed = None;
        while failed.is_none() && !received.is_empty() {
            failed = match session.read_tls(&mut received) {
                // The rest is not read, either.
                Ok(0) => Some("the client ended the session".to_owned()),
                Ok(_) => session.process_new_packets().err().map(|e| explain(&e)),
                Err(error) => Some(error.to_string()),
            };
        }
        // After a failure this is the alert that tells the client why.
        let mut to_send = Vec::new();
        take_out(&mut session, &mut to_send);
        HandshakeStep {
            session: Some(session),
            to_send,
            failed,
        }
    }
}

/// Moves what is to be sent from the session.
fn take_out(session: &mut ServerConnection, out: &mut Vec<u8>) {
    while session.wants_write() {
        if session.write_tls(out).is_err() {
            unreachable!("a Vec takes everything");
        }
    }
}

/// The handshake after some bytes of the client.
struct HandshakeStep {
    session: Option<ServerConnection>,
    to_send: Vec<u8>,
    failed: Option<String>,
}

/// A TLS session after its handshake.
pub struct TlsSession(ServerConnection);

impl TlsSession {
    /// The certificate that the client has shown (DER).
    #[must_use]
    pub fn client_certificate(&self) -> Option<&[u8]> {
        self.client_chain().first().map(AsRef::as_ref)
    }

    /// That certificate, and then the others that came with it. A resumed session has those of the first handshake,
    /// which nobody has verified since.
    #[must_use]
    pub fn client_chain(&self) -> &[CertificateDer<'static>] {
        self.0.peer_certificates().unwrap_or_default()
    }
}

/// Makes the handshake with a client. The caller limits its time, and `turn` how many compute at the
/// same time.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`] if the client does not speak TLS, or no version in common, or
/// shows no valid certificate; the connection's errors.
pub async fn accept<S, T>(
    acceptor: &Arc<TlsAcceptor>,
    stream: &mut S,
    turn: impl AsyncFn() -> T,
) -> io::Result<TlsSession>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut buffer = vec![0; READ_BYTES_MIN];
    let mut known = None;
    loop {
        let read = stream.read(&mut buffer).await?;
        if read == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if known.is_none() && buffer[0] == 0 {
            // The length of a Kafka request.
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the client does not use TLS, which this listener needs: set its security.protocol to SSL or SASL_SSL",
            ));
        }
        let received = buffer[..read].to_vec();
        let acceptor = Arc::clone(acceptor);
        let HandshakeStep {
            session,
            to_send,
            failed,
        } = {
            let _turn = turn().await;
            let step = millrace_runtime::spawn_blocking(move || acceptor.step(known, &received));
            step.await
        };
        if !to_send.is_empty() {
            stream.write_all(&to_send).await?;
            stream.flush().await?;
        }
        if let Some(reason) = failed {
            let reason = format!("the TLS handshake failed: {reason}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        match session {
            Some(session) if !session.is_handshaking() => return Ok(TlsSession(session)),
            unfinished => known = unfinished,
        }
    }
}

/// A session that the reading and the writing task of a connection share.
type Shared = Rc<RefCell<ServerConnection>>;

/// Makes the parts of a session for the two halves of its connection.
pub(crate) fn halves(mut session: TlsSession) -> (Decrypting, Encrypting) {
    session.0.set_buffer_limit(Some(UNSENT_BYTES_MAX));
    let shared = Rc::new(RefCell::new(session.0));
    let decrypting = Decrypting {
        session: Rc::clone(&shared),
        buffer: Vec::new(),
        filled: 0..0,
        small_reads: 0,
    };
    (decrypting, Encrypting { session: shared })
}

/// Decrypts what a client sends.
pub(crate) struct Decrypting {
    session: Shared,
    buffer: Vec<u8>,
    /// Bytes of the buffer that the session has not taken yet.
    filled: Range<usize>,
    /// Reads in a row that needed no more than the smallest buffer.
    small_reads: u32,
}

impl Decrypting {
    /// Reads plaintext; `stream` has the ciphertext.
    pub(crate) fn poll_read<R: AsyncRead + Unpin>(
        &mut self,
        stream: &mut R,
        context: &mut Context<'_>,
        out: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        loop {
            let plain = io::Read::read(&mut self.session.borrow_mut().reader(), out);
            match plain {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                // Frames show whether something is missing.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Poll::Ready(Ok(0)),
                read => return Poll::Ready(read),
            }
            if self.filled.is_empty() {
                if self.filled.end == self.buffer.len() {
                    // It was full, or there is none yet.
                    let len = (self.buffer.len() * 2).clamp(READ_BYTES_MIN, READ_BYTES_MAX);
                    self.buffer.resize(len, 0);
                } else if self.small_reads >= SMALL_READS && self.buffer.len() > READ_BYTES_MIN {
                    self.buffer = vec![0; READ_BYTES_MIN];
                }
                let read = ready!(Pin::new(&mut *stream).poll_read(context, &mut self.buffer))?;
                if read == 0 {
                    return Poll::Ready(Ok(0));
                }
                self.filled = 0..read;
                self.small_reads = if read <= READ_BYTES_MIN {
                    self.small_reads + 1
                } else {
                    0
                };
            }
            let mut session = self.session.borrow_mut();
            let taken = session.read_tls(&mut &self.buffer[self.filled.clone()])?;
            self.filled.start += taken;
            if let Err(error) = session.process_new_packets() {
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, error)));
            }
        }
    }
}

/// Encrypts what a client is sent. rustls copies the plaintext once, into records that go to the
/// socket as they are.
pub(crate) struct Encrypting {
    session: Shared,
}

impl Encrypting {
    /// Encrypts up to [`UNSENT_BYTES_MAX`] of the slices, and returns their number of bytes. Slices share
    /// records. To be called after a [flush](Self::poll_flush).
    ///
    /// # Errors
    /// The session has ended.
    pub(crate) fn encrypt(&self, plain: &[IoSlice<'_>]) -> io::Result<usize> {
        match self.session.borrow_mut().writer().write_vectored(plain)? {
            0 => Err(io::ErrorKind::WriteZero.into()),
            taken => Ok(taken),
        }
    }

    /// Gives the records to `send` until it has taken all of them.
    pub(crate) fn poll_flush(
        &self,
        send: impl FnMut(&[IoSlice<'_>]) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<()>> {
        let (mut session, mut out) = (self.session.borrow_mut(), Polled(send));
        while session.wants_write() {
            match session.write_tls(&mut out) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Poll::Pending,
                sent => _ = sent?,
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Tells the client that nothing follows.
    pub(crate) fn end(&self) {
        self.session.borrow_mut().send_close_notify();
    }
}

/// A polled writer as rustls takes it: `WouldBlock` stands for `Pending`.
struct Polled<F>(F);

impl<F: FnMut(&[IoSlice<'_>]) -> Poll<io::Result<usize>>> Write for Polled<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match self.0(slices) {
            Poll::Ready(sent) => sent,
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rustls::{ClientConfig, ClientConnection};

    use super::*;

    #[test]
    fn a_handshake_ends_with_the_session_whatever_the_client_sends_behind_it() {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a valid name");
        let keystore = std::env::temp_dir().join(format!("millrace-handshake-{}.pem", std::process::id()));
        fs::write(&keystore, made.signing_key.serialize_pem() + &made.cert.pem()).expect("a file");
        let settings = TlsSettings {
            keystore: KeyStore {
                certificates: KeySource::File(keystore.clone()),
                key: None,
                password: None,
                key_password: None,
            },
            truststore: None,
            client_auth: ClientAuth::None,
            policy: Policy {
                allows_tls12: false,
                allows_tls13: true,
                cipher_suites: Vec::new(),
            },
        };
        let acceptor = TlsAcceptor::new(settings).expect("a certificate and its key");
        let _ = fs::remove_file(keystore);
        let mut roots = RootCertStore::empty();
        roots.add(made.cert.der().clone()).expect("a certificate");
        let config = ClientConfig::builder_with_provider(Arc::new(crate::certificates::ring_provider()))
            .with_safe_default_protocol_versions()
            .expect("versions of the provider")
            .with_root_certificates(roots)
            .with_no_client_auth();
        let name = "localhost".try_into().expect("a valid name");
        let mut client = ClientConnection::new(Arc::new(config), name).expect("a client");
        let sent = |client: &mut ClientConnection| {
            let mut out = Vec::new();
            while client.wants_write() {
                client.write_tls(&mut out).expect("a Vec takes everything");
            }
            out
        };
        let first = acceptor.step(None, &sent(&mut client));
        let mut answer = &first.to_send[..];
        while !answer.is_empty() {
            client.read_tls(&mut answer).expect("a slice");
            client.process_new_packets().expect("the server's certificate is known");
        }
        client.send_close_notify();
        let last = [sent(&mut client), vec![0; 100_000]].concat();
        assert!(acceptor.step(first.session, &last).failed.is_some());
    }
}

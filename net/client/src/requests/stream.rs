//! A blocking socket, encrypted or not.

use std::{
    io::{self, Read, Write},
    net::TcpStream,
};

use crate::security::Security;

pub(super) enum Stream {
    Plain(TcpStream),
    #[cfg(feature = "tls")]
    Tls(Box<rustls::StreamOwned<rustls::ClientConnection, TcpStream>>),
}

impl Stream {
    /// Makes the TLS handshake with the broker at `HOST:PORT`, if TLS is used.
    #[cfg_attr(not(feature = "tls"), expect(unused_variables))]
    pub(super) fn new(security: &Security, address: &str, socket: TcpStream) -> io::Result<Self> {
        #[cfg(feature = "tls")]
        if let Some(session) = security.tls_session(address)? {
            let mut stream = rustls::StreamOwned::new(session, socket);
            // The first bytes bring the handshake about, and with it its errors.
            while stream.conn.is_handshaking() {
                stream.conn.complete_io(&mut stream.sock).map_err(|error| {
                    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
                    cause
                        .map(|cause| io::Error::new(error.kind(), millrace_certificates::explain(cause)))
                        .unwrap_or(error)
                })?;
            }
            return Ok(Self::Tls(Box::new(stream)));
        }
        Ok(Self::Plain(socket))
    }

    pub(super) fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(stream) => stream,
            #[cfg(feature = "tls")]
            Self::Tls(stream) => &stream.sock,
        }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(stream) => stream.read(buffer),
            #[cfg(feature = "tls")]
            Self::Tls(stream) => stream.read(buffer),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(stream) => stream.write(bytes),
            #[cfg(feature = "tls")]
            Self::Tls(stream) => stream.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(stream) => stream.flush(),
            #[cfg(feature = "tls")]
            Self::Tls(stream) => stream.flush(),
        }
    }
}

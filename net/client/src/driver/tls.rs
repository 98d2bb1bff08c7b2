//! TLS over a socket, by rustls.

use std::{
    io::{self, BufRead, IoSlice, Write},
    os::fd::BorrowedFd,
};

use bytes::BytesMut;
use millrace_certificates::explain;
use rustls::{AlertDescription, ClientConnection};

use super::link::{Link, Socket};

/// Most ciphertext that one read takes. rustls by itself reads 4 KiB at a time.
const READ_BYTES: usize = 128 << 10;
/// Most plaintext in a TLS record.
const RECORD_BYTES: usize = 16 << 10;

/// Why one side has ended a session.
#[derive(Debug, thiserror::Error)]
#[error("{}", explain(.0))]
struct Rejection(rustls::Error);

/// Adds what to do if the broker has rejected the client's certificate, or the lack of one.
pub(super) fn with_advice(error: io::Error) -> io::Error {
    use AlertDescription as A;
    let advice = match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(Rejection(rustls::Error::AlertReceived(A::CertificateRequired))) => {
            "the broker requires a client certificate: set ssl.keystore.location"
        }
        // A certificate of another CA with the same name fails the check of its signature.
        Some(Rejection(rustls::Error::AlertReceived(
            A::BadCertificate
            | A::CertificateExpired
            | A::CertificateRevoked
            | A::CertificateUnknown
            | A::DecryptError
            | A::UnknownCA
            | A::UnsupportedCertificate,
        ))) => "ssl.keystore.location must have a valid certificate of a CA that the broker trusts; its log says more",
        _ => return error,
    };
    io::Error::new(error.kind(), format!("{error}; {advice}"))
}

/// Every read decrypts all complete records, so the socket's readiness is also the link's.
pub(super) struct Tls {
    socket: Socket,
    session: ClientConnection,
    ciphertext: BytesMut,
}

impl Tls {
    pub(super) fn new(socket: Socket, session: ClientConnection) -> Self {
        Self {
            socket,
            session,
            ciphertext: BytesMut::with_capacity(READ_BYTES),
        }
    }
}

impl Link for Tls {
    fn read(&mut self, into: &mut BytesMut) -> io::Result<usize> {
        let before = into.len();
        // The rest of the room is for a record whose start came with the last read.
        let room = (into.capacity() - before).saturating_sub(RECORD_BYTES).max(1);
        self.ciphertext.clear();
        if self.socket.read_up_to(&mut self.ciphertext, room)? == 0 {
            return Ok(0);
        }
        let mut left = &self.ciphertext[..];
        // rustls takes nothing after the peer's close_notify.
        while !left.is_empty() && self.session.read_tls(&mut left)? > 0 {
            if let Err(error) = self.session.process_new_packets() {
                // The alert tells the broker's log why the client leaves.
                _ = self.flush();
                return Err(io::Error::new(io::ErrorKind::InvalidData, Rejection(error)));
            }
            let mut plaintext = self.session.reader();
            while let Ok(chunk @ [_, ..]) = plaintext.fill_buf() {
                let len = chunk.len();
                into.extend_from_slice(chunk);
                plaintext.consume(len);
            }
        }
        match into.len() - before {
            0 => Err(io::ErrorKind::WouldBlock.into()),
            read => Ok(read),
        }
    }

    fn write(&mut self, from: &[IoSlice<'_>]) -> io::Result<usize> {
        self.flush()?;
        match self.session.writer().write_vectored(from)? {
            0 => Err(io::ErrorKind::WouldBlock.into()),
            taken => Ok(taken),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        while self.session.wants_write() {
            self.session.write_tls(&mut Ciphertext(&mut self.socket))?;
        }
        Ok(())
    }

    fn fd(&self) -> BorrowedFd<'_> {
        self.socket.fd()
    }
}

/// The socket as rustls writes to it.
struct Ciphertext<'a>(&'a mut Socket);

impl Write for Ciphertext<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.write(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

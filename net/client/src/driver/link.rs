//! A connection's byte stream, whatever carries it.

use std::{
    io::{self, IoSlice},
    net::SocketAddr,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    path::Path,
};

use bytes::BytesMut;
use rustix::{
    io::Errno,
    net::{self, AddressFamily, RecvFlags, SendAncillaryBuffer, SendFlags, SocketType, sockopt},
};

use crate::security::Security;

/// Slices in one write.
pub(super) const SLICES_MAX: usize = 32;

/// A closed connection must not end a program that does not ignore SIGPIPE. macOS has an option of
/// the socket for that.
#[cfg(not(target_vendor = "apple"))]
const NO_SIGPIPE: SendFlags = SendFlags::NOSIGNAL;
#[cfg(target_vendor = "apple")]
const NO_SIGPIPE: SendFlags = SendFlags::empty();

/// The error for a host name that resolves to no address.
pub(super) fn no_address() -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, "the host has no address")
}

/// A byte stream that never blocks: it fails with [`io::ErrorKind::WouldBlock`] instead.
pub(super) trait Link: Send {
    /// Appends to `into`, within its spare capacity. Returns 0 when the peer has closed the stream.
    fn read(&mut self, into: &mut BytesMut) -> io::Result<usize>;

    /// As [`Self::read`], but a plain socket keeps the bytes beyond `wanted_bytes`, which is above 0.
    fn read_wanted(&mut self, into: &mut BytesMut, _wanted_bytes: usize) -> io::Result<usize> {
        self.read(into)
    }

    /// Returns how many bytes it took.
    fn write(&mut self, from: &[IoSlice<'_>]) -> io::Result<usize>;

    /// Passes on the bytes that the link itself holds back.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// The descriptor to sleep on, which never changes.
    fn fd(&self) -> BorrowedFd<'_>;

    /// Whether reading and writing make no system call. Such a link is tried in every round, and its
    /// descriptor is watched only for reading.
    fn is_in_memory(&self) -> bool {
        false
    }

    /// Whether a link in memory has something to read.
    fn has_input(&self) -> bool {
        false
    }

    /// Called before a sleep. False means that there is work, so the driver must not sleep.
    fn prepare_to_sleep(&mut self, _has_unsent: bool) -> bool {
        true
    }

    /// Called before reading if the descriptor was reported as ready.
    fn woken(&mut self) {}
}

#[cfg(not(millrace_portable))]
fn new_socket(family: AddressFamily) -> io::Result<OwnedFd> {
    let flags = net::SocketFlags::NONBLOCK | net::SocketFlags::CLOEXEC;
    Ok(net::socket_with(family, SocketType::STREAM, flags, None)?)
}

/// macOS takes no flags in socket(2).
#[cfg(millrace_portable)]
fn new_socket(family: AddressFamily) -> io::Result<OwnedFd> {
    let socket = net::socket(family, SocketType::STREAM, None)?;
    rustix::io::fcntl_setfd(&socket, rustix::io::FdFlags::CLOEXEC)?;
    rustix::io::ioctl_fionbio(&socket, true)?;
    #[cfg(target_vendor = "apple")]
    sockopt::set_socket_nosigpipe(&socket, true)?;
    Ok(socket)
}

/// A stream socket in non-blocking mode.
pub(crate) struct Socket(OwnedFd);

impl Socket {
    /// Starts connecting. The socket becomes writable when that has succeeded or failed.
    pub(super) fn connect(address: SocketAddr) -> io::Result<Self> {
        let family = match address {
            SocketAddr::V4(_) => AddressFamily::INET,
            SocketAddr::V6(_) => AddressFamily::INET6,
        };
        let socket = new_socket(family)?;
        sockopt::set_tcp_nodelay(&socket, true)?;
        match net::connect(&socket, &address) {
            Ok(()) | Err(Errno::INPROGRESS) => Ok(Self(socket)),
            Err(error) => Err(error.into()),
        }
    }

    /// Connects to a Unix socket, which succeeds or fails at once.
    pub(super) fn connect_unix(path: &Path) -> io::Result<Self> {
        let socket = new_socket(AddressFamily::UNIX)?;
        net::connect(&socket, &net::SocketAddrUnix::new(path)?)?;
        Ok(Self(socket))
    }

    /// Whether connecting has succeeded, or false if it is still in progress.
    pub(super) fn is_connected(&self) -> io::Result<bool> {
        sockopt::socket_error(&self.0)??;
        Ok(net::getpeername(&self.0).is_ok())
    }

    /// The link over a connected socket to `HOST:PORT`, with TLS if `security` asks for it.
    #[cfg_attr(not(feature = "tls"), expect(unused_variables))]
    pub(super) fn into_link(self, security: &Security, address: &str) -> io::Result<Box<dyn Link + Sync>> {
        #[cfg(feature = "tls")]
        if let Some(session) = security.tls_session(address)? {
            return Ok(Box::new(super::tls::Tls::new(self, session)));
        }
        Ok(Box::new(self))
    }

    /// Appends at most `bytes_max` to `into`, within its spare capacity.
    pub(super) fn read_up_to(&self, into: &mut BytesMut, bytes_max: usize) -> io::Result<usize> {
        let room = into.spare_capacity_mut();
        let len = room.len().min(bytes_max);
        let read = net::recv(&self.0, &mut room[..len], RecvFlags::empty())?.0.0.len();
        // SAFETY: the kernel has initialized this many bytes at the start of the spare capacity.
        unsafe { into.set_len(into.len() + read) };
        Ok(read)
    }
}

impl Link for Socket {
    fn read(&mut self, into: &mut BytesMut) -> io::Result<usize> {
        self.read_up_to(into, usize::MAX)
    }

    fn read_wanted(&mut self, into: &mut BytesMut, wanted_bytes: usize) -> io::Result<usize> {
        self.read_up_to(into, wanted_bytes)
    }

    fn write(&mut self, from: &[IoSlice<'_>]) -> io::Result<usize> {
        Ok(match from {
            [only] => net::send(&self.0, only, NO_SIGPIPE)?,
            _ => net::sendmsg(&self.0, from, &mut SendAncillaryBuffer::default(), NO_SIGPIPE)?,
        })
    }

    fn fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

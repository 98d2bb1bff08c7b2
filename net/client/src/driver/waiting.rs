//! A link whose calls wait on the caller's thread, for connections that have no driver.

use std::{
    io::{self, IoSlice},
    net::{SocketAddr, ToSocketAddrs},
    os::fd::BorrowedFd,
    time::{Duration, Instant},
};

use rustix::{
    event::{self, PollFd, PollFlags, Timespec},
    io::Errno,
};

use super::link::{Link, SLICES_MAX, Socket, no_address};
use crate::{network::Single, security::Security};

/// Longest time of one poll. It fits the milliseconds that some systems take.
const POLL_MAX: Duration = Duration::from_secs(24 * 3600);

/// Connects to the first address of `HOST:PORT` that accepts. Each address gets `timeout`.
pub(crate) fn dial(address: &str, timeout: Duration) -> io::Result<Socket> {
    let connect = |address: SocketAddr| {
        let socket = Socket::connect(address)?;
        let deadline = Instant::now() + timeout;
        while !socket.is_connected()? {
            if !wait(socket.fd(), PollFlags::OUT, deadline)? {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "connection timed out"));
            }
        }
        Ok(socket)
    };
    let mut outcome = Err(no_address());
    for address in address.to_socket_addrs()? {
        outcome = outcome.or_else(|_| connect(address));
    }
    outcome
}

/// Moves the bytes of a [`Single`]. Its calls fail with [`io::ErrorKind::TimedOut`] if the socket is
/// not ready for as long as their `silence_max`.
pub(crate) struct WaitingLink(Box<dyn Link + Sync>);

impl WaitingLink {
    /// Adds TLS if `security` asks for it. The handshake is part of the first read.
    pub(crate) fn new(socket: Socket, security: &Security, address: &str) -> io::Result<Self> {
        socket.into_link(security, address).map(Self)
    }

    pub(crate) fn fd(&self) -> BorrowedFd<'_> {
        self.0.fd()
    }

    /// Writes all queued requests.
    pub(crate) fn write(&mut self, single: &mut Single, silence_max: Duration) -> io::Result<()> {
        loop {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let written = match single.unsent(&mut slices) {
                0 => self.0.flush().map(|()| None),
                count => self.0.write(&slices[..count]).map(Some),
            };
            match written {
                Ok(None) => return Ok(()),
                Ok(Some(0)) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(Some(bytes)) => single.sent(bytes),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.wait(PollFlags::OUT, silence_max)?,
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads at least one byte. Without TLS, later responses stay in the socket and keep it readable.
    pub(crate) fn read(&mut self, single: &mut Single, silence_max: Duration) -> io::Result<()> {
        loop {
            let (buffer, missing_bytes) = single.receive_buffer();
            match self.0.read_wanted(buffer, missing_bytes) {
                Ok(0) => return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "it closed the connection")),
                Ok(_) => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
            // The bytes may have been a step of the TLS handshake, which needs a reply.
            self.write(single, silence_max)?;
            self.wait(PollFlags::IN, silence_max)?;
        }
    }

    /// Waits until the socket is readable, the time is over or a signal arrives.
    pub(crate) fn is_readable(&self, within: Duration) -> io::Result<bool> {
        poll(self.fd(), PollFlags::IN, within)
    }

    fn wait(&self, flags: PollFlags, silence_max: Duration) -> io::Result<()> {
        match wait(self.fd(), flags, Instant::now() + silence_max)? {
            true => Ok(()),
            false => Err(io::Error::new(io::ErrorKind::TimedOut, "no answer in time")),
        }
    }
}

/// Whether the socket became ready before the deadline. Signals do not end the wait.
fn wait(socket: BorrowedFd<'_>, flags: PollFlags, deadline: Instant) -> io::Result<bool> {
    while let Some(left) = deadline.checked_duration_since(Instant::now()) {
        if poll(socket, flags, left)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn poll(socket: BorrowedFd<'_>, flags: PollFlags, within: Duration) -> io::Result<bool> {
    let timeout = Timespec::try_from(within.min(POLL_MAX)).expect("it is bounded");
    match event::poll(&mut [PollFd::from_borrowed_fd(socket, flags)], Some(&timeout)) {
        Ok(ready) => Ok(ready > 0),
        Err(Errno::INTR) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

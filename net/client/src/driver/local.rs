//! What a driver needs for the shortest path on one host: the broker's Unix socket, the ring that can
//! take its place, and the pause of a spinning caller.

use std::{
    cell::RefCell,
    io::{self, IoSlice},
    os::fd::BorrowedFd,
    path::Path,
    time::Instant,
};

use millrace_ring::{Spinner, greeting::Proof};

use super::link::{Link, Socket};
use crate::{
    config::Transport,
    network::{ConnectionId, LocalOffer},
};

thread_local! {
    /// Per thread, because whether a core is shared does not depend on the client that the thread
    /// waits for.
    static SPINNER: RefCell<Spinner> = RefCell::default();
}

/// The pause between two polls. False if the thread should sleep instead, because others need its core.
pub(super) fn pause(now: Instant) -> bool {
    SPINNER.with_borrow_mut(|spinner| spinner.pause(now))
}

/// A local socket that has been sent nothing but its ticket, and has yet to prove that it belongs
/// to the broker.
pub(super) struct Unproven {
    pub(super) id: ConnectionId,
    socket: Socket,
    proof: Proof,
}

/// The outcome of [`Unproven::verify`].
pub(super) enum Verified {
    Pending(Unproven),
    Proven(Box<dyn Link>, Transport),
    Failed(Socket),
}

impl Unproven {
    pub(super) fn connect(id: ConnectionId, offer: &LocalOffer) -> io::Result<Self> {
        let mut socket = Socket::connect_unix(Path::new(&*offer.path))?;
        // A new socket has room for it.
        socket.write(&[IoSlice::new(&offer.hello.encode())])?;
        let proof = offer.proof;
        Ok(Self { id, socket, proof })
    }

    /// The descriptor becomes readable with the broker's response.
    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.socket.fd()
    }

    /// Only Linux has the boot id by which a client asks for a socket.
    #[cfg(not(target_os = "linux"))]
    pub(super) fn verify(self) -> Verified {
        Verified::Failed(self.socket)
    }

    #[cfg(target_os = "linux")]
    pub(super) fn verify(self) -> Verified {
        match millrace_ring::greeting::receive_welcome(self.fd(), &self.proof) {
            Ok(None) => Verified::Proven(Box::new(self.socket), Transport::UnixSocket),
            Ok(Some(ring)) => {
                let socket = self.socket;
                Verified::Proven(Box::new(RingLink { ring, socket }), Transport::SharedMemory)
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Verified::Pending(self),
            Err(_) => Verified::Failed(self.socket),
        }
    }
}

/// A ring, and the socket that wakes either side and reports the broker's death.
#[cfg(target_os = "linux")]
struct RingLink {
    ring: millrace_ring::Ring,
    socket: Socket,
}

#[cfg(target_os = "linux")]
impl Link for RingLink {
    fn read(&mut self, into: &mut bytes::BytesMut) -> io::Result<usize> {
        let read = self.ring.read_uninit(self.socket.fd(), into.spare_capacity_mut())?;
        // SAFETY: the ring has initialized this many bytes at the start of the spare capacity.
        unsafe { into.set_len(into.len() + read) };
        Ok(read)
    }

    fn write(&mut self, from: &[IoSlice<'_>]) -> io::Result<usize> {
        self.ring.write(self.socket.fd(), from)
    }

    fn fd(&self) -> BorrowedFd<'_> {
        self.socket.fd()
    }

    fn is_in_memory(&self) -> bool {
        true
    }

    fn has_input(&self) -> bool {
        self.ring.has_input()
    }

    fn prepare_to_sleep(&mut self, has_unsent: bool) -> bool {
        self.ring.wake_for_input() && (!has_unsent || self.ring.wake_for_room())
    }

    fn woken(&mut self) {
        self.ring.take_wake_ups(self.socket.fd());
    }
}

//! What comes and goes over a connection, for whoever watches over many of them.

use std::{
    cell::Cell,
    os::fd::{BorrowedFd, RawFd},
};

use rustix::net::{Shutdown, shutdown};

/// One connection's. Requests in progress may keep it for longer than the connection.
#[derive(Default, Debug)]
pub struct Traffic {
    /// The socket while it is open; none for a stream that is not one.
    socket: Cell<Option<RawFd>>,
    bytes: Cell<u64>,
    /// A frame has begun, and its rest is waited for.
    receives: Cell<bool>,
    /// Something is being sent.
    sends: Cell<bool>,
    /// Bytes of responses that the peer has not read.
    unread: Cell<usize>,
}

impl Traffic {
    pub(crate) fn of(socket: RawFd) -> Self {
        Self {
            socket: Cell::new(Some(socket)),
            ..Self::default()
        }
    }

    /// To be called before the socket is closed: another connection may get its descriptor.
    pub(crate) fn forget_socket(&self) {
        self.socket.set(None);
    }

    pub(crate) fn passed(&self, bytes: usize) {
        self.bytes.set(self.bytes.get() + bytes as u64);
    }

    pub(crate) fn set_receives(&self, receives: bool) {
        self.receives.set(receives);
    }

    pub(crate) fn set_sends(&self, sends: bool) {
        self.sends.set(sends);
    }

    /// Bytes that have come and gone so far.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes.get()
    }

    /// Whether it waits for the peer to send the rest of a frame.
    #[must_use]
    pub fn receives(&self) -> bool {
        self.receives.get()
    }

    /// Whether it waits for the peer to take what is sent.
    #[must_use]
    pub fn sends(&self) -> bool {
        self.sends.get()
    }

    /// Bytes of responses that the peer has not read, as set by [`set_unread`](Self::set_unread).
    #[must_use]
    pub fn unread(&self) -> usize {
        self.unread.get()
    }

    /// Sets the bytes of responses that the peer has not read.
    pub fn set_unread(&self, bytes: usize) {
        self.unread.set(bytes);
    }

    /// The socket, for what cannot be done with a stream whose halves are borrowed: to watch
    /// it, to shut it down.
    #[must_use]
    pub fn socket(&self) -> Option<BorrowedFd<'_>> {
        // SAFETY: the descriptor is open: the half that reads forgets it before it is dropped.
        self.socket
            .get()
            .map(|socket| unsafe { BorrowedFd::borrow_raw(socket) })
    }

    /// Ends the connection: whoever waits to receive or to send hears that the peer has gone.
    pub fn cut(&self) {
        if let Some(socket) = self.socket() {
            // It fails only where the peer has gone already.
            let _ = shutdown(socket, Shutdown::Both);
        }
    }
}

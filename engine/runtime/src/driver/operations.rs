//! The operations that are in flight, and what the kernel uses meanwhile.

use std::{
    cell::{Cell, RefCell},
    ffi::CString,
    io,
    ops::Range,
    os::fd::{OwnedFd, RawFd},
    sync::Arc,
    task::{Context, Poll, Waker},
};

use bytes::BytesMut;
use slab::Slab;

use crate::memory::AlignedBuffer;

/// An open file, as its operations need it.
pub(crate) struct Descriptor {
    pub(crate) fd: OwnedFd,
    /// Its operations must not wait for those of other files.
    pub(crate) is_urgent: bool,
}

/// A system call on a file. It owns its memory and its descriptor, so that neither is reused while the kernel
/// has them.
pub(crate) enum FileCall {
    Open {
        path: CString,
        flags: i32,
        mode: u32,
        /// The result. It is closed with the call if nobody takes it.
        opened: Option<OwnedFd>,
    },
    /// Reads into the spare capacity of `memory`, which has room for `len` bytes.
    Read {
        file: Arc<Descriptor>,
        memory: BytesMut,
        position: u64,
        len: u32,
    },
    /// Reads into a `part` of `buffer`, of less than 4 GiB.
    ReadInto {
        file: Arc<Descriptor>,
        buffer: AlignedBuffer,
        part: Range<usize>,
        position: u64,
    },
    /// Writes the `len` last bytes of `buffer`.
    Write {
        file: Arc<Descriptor>,
        buffer: AlignedBuffer,
        position: u64,
        len: u32,
        is_durable: bool,
    },
    SyncData(Arc<Descriptor>),
    SyncAll(Arc<Descriptor>),
    Allocate {
        file: Arc<Descriptor>,
        len: u64,
    },
}

/// A wait until a socket is ready.
#[derive(Clone, Copy)]
pub(crate) struct SocketWait {
    pub(crate) fd: RawFd,
    /// As poll(2) takes them.
    pub(crate) events: u32,
}

/// Names an operation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id(pub(super) u64);

impl Id {
    /// The lower half is the operation's place. The upper half tells it from others that had that place before.
    fn key(self) -> usize {
        (self.0 & u64::from(u32::MAX)) as usize
    }
}

enum OperationState {
    InFlight(Option<Waker>),
    Completed(io::Result<usize>),
    /// Nobody waits any more.
    Abandoned,
}

struct Operation {
    state: OperationState,
    /// `None` for a socket, and while another thread makes the call.
    call: Option<FileCall>,
}

/// The result of an operation, and the call if it is one on a file.
pub(crate) struct Completed {
    pub(crate) result: io::Result<usize>,
    pub(crate) call: Option<FileCall>,
}

/// Invariant: an operation stays here until it has completed, and it completes once.
#[derive(Default)]
pub(super) struct Operations {
    all: RefCell<Slab<Operation>>,
    next_number: Cell<u32>,
}

impl Operations {
    pub(super) fn insert(&self, call: Option<FileCall>) -> Id {
        let number = self.next_number.get();
        // The ring uses the highest number for entries of its own.
        self.next_number.set((number + 1) % u32::MAX);
        let state = OperationState::InFlight(None);
        let key = self.all.borrow_mut().insert(Operation { state, call });
        Id(u64::from(number) << 32 | key as u64)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.borrow().is_empty()
    }

    pub(super) fn is_in_flight(&self, id: Id) -> bool {
        matches!(self.all.borrow()[id.key()].state, OperationState::InFlight(_))
    }

    pub(super) fn update_call(&self, id: Id, update: impl FnOnce(&mut Option<FileCall>)) {
        update(&mut self.all.borrow_mut()[id.key()].call);
    }

    pub(super) fn complete(&self, id: Id, result: io::Result<usize>) {
        let mut all = self.all.borrow_mut();
        match std::mem::replace(&mut all[id.key()].state, OperationState::Completed(result)) {
            OperationState::InFlight(waker) => {
                drop(all);
                if let Some(waker) = waker {
                    waker.wake();
                }
            }
            OperationState::Abandoned => drop(all.remove(id.key())),
            OperationState::Completed(_) => unreachable!("an operation completes once"),
        }
    }

    /// Takes the operation out once it has completed.
    pub(super) fn poll(&self, id: Id, cx: &Context<'_>) -> Poll<Completed> {
        let mut all = self.all.borrow_mut();
        match &mut all[id.key()].state {
            OperationState::InFlight(Some(waker)) => waker.clone_from(cx.waker()),
            OperationState::InFlight(none) => *none = Some(cx.waker().clone()),
            OperationState::Completed(result) => {
                let result = std::mem::replace(result, Ok(0));
                let call = all.remove(id.key()).call;
                return Poll::Ready(Completed { result, call });
            }
            OperationState::Abandoned => unreachable!("nobody polls an abandoned operation"),
        }
        Poll::Pending
    }

    /// Notes that nobody waits for an operation any more.
    pub(super) fn abandon(&self, id: Id) {
        let mut all = self.all.borrow_mut();
        match std::mem::replace(&mut all[id.key()].state, OperationState::Abandoned) {
            OperationState::InFlight(waker) => {
                drop(all);
                drop(waker);
            }
            OperationState::Completed(_) => drop(all.remove(id.key())),
            OperationState::Abandoned => unreachable!("an operation is abandoned once"),
        }
    }

    /// Drops the wakers of all operations, and with them the tasks that nobody else knows.
    pub(super) fn drop_wakers(&self) {
        let wakers: Vec<_> = (self.all.borrow_mut().iter_mut())
            .filter_map(|(_, operation)| match &mut operation.state {
                OperationState::InFlight(waker) => waker.take(),
                _ => None,
            })
            .collect();
        drop(wakers);
    }
}

impl Drop for Operations {
    fn drop(&mut self) {
        // The kernel may still use the memory of the operations that are left.
        self.all.get_mut().drain().for_each(std::mem::forget);
    }
}

//! The ways in which an executor can do its I/O, and which of them this host allows.

use std::{io, sync::LazyLock};

use io_uring::{IoUring, Probe, opcode};
use rustix::process::{Resource, getrlimit};

/// Operations that are submitted with one call; more take several.
const ENTRIES: u32 = 256;
/// Locked memory without which glommio does not start, bytes.
const GLOMMIO_MEMLOCK_MIN: u64 = 512 << 10;

/// How an executor does its I/O. All drivers give the same guarantees.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IoDriver {
    /// An io_uring of its own, which needs Linux 6.1.
    Ring,
    /// An io_uring, while the thread sleeps in glommio. It needs Linux 5.8 and more system calls.
    Glommio,
    /// epoll for sockets, and threads for files. It needs no io_uring, and the most CPU time.
    Epoll,
}

/// Why a driver cannot run on this host.
#[derive(Debug, thiserror::Error)]
pub enum DriverRefusal {
    /// The kernel, or a seccomp filter, refuses a system call.
    #[error("{call} failed: {source}")]
    Call {
        /// Its name.
        call: &'static str,
        /// Its error.
        source: io::Error,
    },
    /// The kernel's io_uring lacks a feature.
    #[error("this kernel is older than Linux {needed}")]
    OldKernel {
        /// The first version that has the feature.
        needed: &'static str,
    },
    /// `RLIMIT_MEMLOCK` is too low.
    #[error("the limit of locked memory is {limit} bytes, and {GLOMMIO_MEMLOCK_MIN} are needed")]
    LockedMemory {
        /// Bytes.
        limit: u64,
    },
}

impl IoDriver {
    /// All drivers, the fastest first.
    pub const ALL: &[Self] = &[Self::Ring, Self::Glommio, Self::Epoll];

    /// The fastest driver that this host allows.
    #[must_use]
    pub fn best() -> Self {
        let allowed = Self::ALL.iter().find(|driver| driver.refusal().is_none());
        *allowed.expect("epoll is not refused")
    }

    /// Why this driver cannot run here. A process tries each driver once, so that all callers get the same answer.
    #[must_use]
    pub fn refusal(self) -> Option<&'static DriverRefusal> {
        static OF_RING: LazyLock<Option<DriverRefusal>> = LazyLock::new(|| try_out(Reactor::Ring).err());
        static OF_GLOMMIO: LazyLock<Option<DriverRefusal>> = LazyLock::new(|| try_out(Reactor::Glommio).err());
        match self.reactor()? {
            Reactor::Ring => OF_RING.as_ref(),
            Reactor::Glommio => OF_GLOMMIO.as_ref(),
        }
    }

    /// `ring`, `glommio` or `epoll`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ring => "ring",
            Self::Glommio => "glommio",
            Self::Epoll => "epoll",
        }
    }

    /// The same as a [`Reactor`]; `None` if it uses no io_uring.
    #[must_use]
    pub fn reactor(self) -> Option<Reactor> {
        match self {
            Self::Ring => Some(Reactor::Ring),
            Self::Glommio => Some(Reactor::Glommio),
            Self::Epoll => None,
        }
    }
}

impl From<Reactor> for IoDriver {
    fn from(reactor: Reactor) -> Self {
        match reactor {
            Reactor::Ring => Self::Ring,
            Reactor::Glommio => Self::Glommio,
        }
    }
}

/// What the thread of an executor sleeps on, among the drivers with io_uring. [`IoDriver`] has all of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Reactor {
    /// Its own io_uring, which needs Linux 6.1.
    #[default]
    Ring,
    /// glommio, which needs Linux 5.8 and more system calls.
    Glommio,
}

impl Reactor {
    /// The best one that this kernel has.
    #[must_use]
    pub fn best() -> Self {
        match new_ring(Self::Ring) {
            Ok(_) => Self::Ring,
            Err(_) => Self::Glommio,
        }
    }

    /// Makes the io_urings of `count` executors at once, without glommio's own, and closes them.
    ///
    /// # Errors
    /// The number that were made, and why the kernel refused the next.
    pub fn try_rings(self, count: usize) -> Result<(), (usize, io::Error)> {
        let rings = (0..count).map(|made| new_ring(self).map_err(|error| (made, error)));
        rings.collect::<Result<Vec<_>, _>>().map(drop)
    }
}

/// Creates the io_uring of an executor.
pub(crate) fn new_ring(reactor: Reactor) -> io::Result<IoUring> {
    match reactor {
        // This ring handles completions when its thread asks for them, and not whenever they come.
        Reactor::Ring => IoUring::builder()
            .setup_single_issuer()
            .setup_defer_taskrun()
            .setup_taskrun_flag()
            .setup_submit_all()
            .build(ENTRIES),
        Reactor::Glommio => IoUring::new(ENTRIES),
    }
}

/// Makes all three system calls of io_uring, because a filter may refuse any of them.
fn try_out(reactor: Reactor) -> Result<(), DriverRefusal> {
    let failed = |call| move |source| DriverRefusal::Call { call, source };
    let is_unknown = |error: &io::Error| error.kind() == io::ErrorKind::InvalidInput;
    let mut ring = match new_ring(reactor) {
        Err(error) if reactor == Reactor::Ring && is_unknown(&error) => {
            return Err(DriverRefusal::OldKernel { needed: "6.1" });
        }
        made => made.map_err(failed("io_uring_setup"))?,
    };
    let mut probe = Probe::new();
    match ring.submitter().register_probe(&mut probe) {
        Err(error) if !is_unknown(&error) => return Err(failed("io_uring_register")(error)),
        // Linux 5.8 has added this operation.
        Ok(()) if probe.is_supported(opcode::Tee::CODE) => {}
        _ => return Err(DriverRefusal::OldKernel { needed: "5.8" }),
    }
    // SAFETY: an operation that does nothing refers to no memory.
    let pushed = unsafe { ring.submission().push(&opcode::Nop::new().build()) };
    pushed.expect("the ring is empty");
    ring.submit_and_wait(1).map_err(failed("io_uring_enter"))?;
    match getrlimit(Resource::Memlock).current {
        Some(limit) if reactor == Reactor::Glommio && limit < GLOMMIO_MEMLOCK_MIN => {
            Err(DriverRefusal::LockedMemory { limit })
        }
        _ => Ok(()),
    }
}

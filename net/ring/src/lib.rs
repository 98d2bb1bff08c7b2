//! What a broker and a client on the same host share. It knows neither Kafka nor a runtime.
//!
//! A local connection begins on a Unix socket with a [`greeting`]. Kafka's frames then go over that
//! socket, or through a [`Ring`] in shared memory. A side that polls instead of sleeping paces itself
//! with a [`Spinner`]. Rings, and the welcome that brings them, exist only on Linux.

#![warn(missing_docs)]
// A length or index from the other process must not wrap.
#![cfg_attr(not(test), warn(clippy::cast_possible_truncation))]

pub mod greeting;
#[cfg(target_os = "linux")]
#[cfg_attr(all(test, millrace_loom), path = "ring/loom_memory.rs")]
mod memory;
#[cfg(target_os = "linux")]
mod ring;
mod spinner;
#[cfg(target_os = "linux")]
mod welcome;

#[cfg(target_os = "linux")]
pub use ring::Ring;
pub use spinner::Spinner;

/// Bytes that a ring holds in each direction, about as many as a Unix socket. Longer frames pass in
/// pieces.
pub const RING_BYTES: usize = 256 << 10;
const HEADER_BYTES: usize = 4 << 10;
/// Shared memory of one connection, bytes.
pub const MEMORY_BYTES: usize = HEADER_BYTES + 2 * RING_BYTES;

/// What the other side of a local connection did wrong. It is the source of an
/// [`InvalidData`](std::io::ErrorKind::InvalidData) error, after which the connection is useless.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LocalError {
    /// The first bytes are not a greeting.
    #[error("a local socket takes only millrace-client, which finds it by itself: connect to the TCP listener")]
    NoGreeting,
    /// The response to a greeting lacks the proof that was announced over TCP.
    #[error("the process behind the socket is not the broker that was reached over TCP")]
    WrongProof,
    /// The file that came with the response cannot hold a ring safely.
    #[error("the broker's shared memory is missing, not sealed, or of another size than {MEMORY_BYTES} bytes")]
    UnfitMemory,
    /// The indexes of a ring contradict each other.
    #[error("the other side wrote an impossible index into the shared ring: {written} bytes written, {read} read")]
    Index {
        /// Bytes written since the start.
        written: u64,
        /// Bytes read since the start.
        read: u64,
    },
}

impl From<LocalError> for std::io::Error {
    fn from(error: LocalError) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, error)
    }
}

//! The broker's end of connections from its own host: the [`SocketFile`] that clients connect to, and
//! the [`SharedRing`] that can take a socket's place. [`millrace_ring`] has what both ends share.

mod shared_ring;
mod socket_file;

pub(crate) use shared_ring::RingHalf;
pub use shared_ring::SharedRing;
pub use socket_file::{SocketFile, SocketFileError};

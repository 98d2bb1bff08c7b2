//! The first bytes on a local socket.
//!
//! Over TCP the broker has given the client a ticket and a proof. The client sends a [`Hello`] with
//! the ticket, and the broker responds with the proof, which only it can derive from the ticket. To
//! refuse, the broker closes the socket.
//!
//! | from | bytes |
//! |---|---|
//! | client | `millrace`, the version (1), 1 if it wants a ring or else 0, the ticket |
//! | broker | the proof, 1 if a ring's file comes with this message or else 0 |

use std::{fs, path::Path};

use crate::LocalError;
#[cfg(target_os = "linux")]
pub use crate::welcome::{receive_welcome, send_welcome};

/// Shows the broker over which TCP connection a client came. Only the broker can read it.
pub type Ticket = [u8; 48];
/// Shows the client that a socket belongs to the process that gave it the ticket.
pub type Proof = [u8; 16];

const MAGIC: &[u8; 9] = b"millrace\x01";
/// Length of a [`Hello`].
pub const HELLO_BYTES: usize = MAGIC.len() + 1 + size_of::<Ticket>();

/// Identifies the running kernel, in all its containers. None where `/proc` is hidden.
#[must_use]
pub fn boot_id() -> Option<u128> {
    let text = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    u128::from_str_radix(&text.trim().replace('-', ""), 16).ok()
}

/// File name of the socket of a node's core.
#[must_use]
pub fn socket_name(node: i32, core: usize) -> String {
    format!("millrace-{node}-{core}.sock")
}

/// Whether a path can be that of a broker's socket. A client connects to no other, so that a broker
/// cannot direct it to the socket of another service.
#[must_use]
pub fn is_socket_path(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    path.is_absolute() && name.starts_with("millrace-") && name.ends_with(".sock")
}

/// What a client sends first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Hello {
    /// As it came over TCP.
    pub ticket: Ticket,
    /// The client prefers a ring to the socket.
    pub wants_ring: bool,
}

impl Hello {
    /// Its bytes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        [&MAGIC[..], &[u8::from(self.wants_ring)], &self.ticket].concat()
    }

    /// Reads a client's first bytes.
    ///
    /// # Errors
    /// [`LocalError::NoGreeting`] if the bytes are not a greeting.
    pub fn decode(bytes: &[u8]) -> Result<Self, LocalError> {
        let Some([wants_ring @ (0 | 1), ticket @ ..]) = bytes.strip_prefix(MAGIC) else {
            return Err(LocalError::NoGreeting);
        };
        Ok(Self {
            ticket: ticket.try_into().map_err(|_| LocalError::NoGreeting)?,
            wants_ring: *wants_ring == 1,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hello_has_fixed_bytes_and_nothing_else_passes_for_one() {
        let hello = Hello {
            ticket: [7; 48],
            wants_ring: true,
        };
        let bytes = hello.encode();
        assert_eq!(bytes, [&b"millrace\x01\x01"[..], &[7; 48]].concat());
        assert_eq!((bytes.len(), Hello::decode(&bytes)), (HELLO_BYTES, Ok(hello)));
        for at in 0..MAGIC.len() + 1 {
            let mut wrong = bytes.clone();
            wrong[at] ^= 2;
            assert_eq!(Hello::decode(&wrong), Err(LocalError::NoGreeting));
        }
        assert!((0..HELLO_BYTES).all(|len| Hello::decode(&bytes[..len]).is_err()));
    }

    #[test]
    fn a_client_connects_only_to_paths_that_a_broker_would_choose() {
        assert!(is_socket_path(&Path::new("/run/millrace").join(socket_name(1, 0))));
        for other in ["/run/other.sock", "millrace-1-0.sock", "/run/millrace-1-0.sock/..", ""] {
            assert!(!is_socket_path(Path::new(other)), "{other}");
        }
    }
}

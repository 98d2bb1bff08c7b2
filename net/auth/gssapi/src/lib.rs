//! Kerberos logins by SASL/GSSAPI (RFC 4752). A broker is the [`Acceptor`], and a client the
//! [`Initiator`]. As in Kafka, there is no security layer: TLS protects what follows the login.
//!
//! ```text
//! client                                   broker
//!   ticket and authenticator     ──►
//!                                ◄──       the broker's proof, if the client asks for it
//!   (empty)                      ──►       only after that proof
//!                                ◄──       signed offer of security layers
//!   signed choice                ──►       the client has logged in
//! ```
//!
//! MIT Kerberos 1.18 or later does the cryptography. `library.rs` loads it at the first use, so no
//! build needs it, and has all unsafe code. `messages.rs` has what is parsed without it.
//!
//! Invariants:
//! - The library gets no first message of a mechanism other than Kerberos, so its parsers of SPNEGO
//!   and NegoEx are out of a stranger's reach.
//! - An acceptor names a client only after its signed choice, which a copied ticket cannot give.
//! - Keytabs are read for each login, and keys never leave the library.

#![warn(missing_docs)]

mod acceptor;
mod error;
mod initiator;
mod keytab;
mod library;
pub mod messages;

pub use acceptor::{Acceptance, Acceptor};
pub use error::GssError;
pub use initiator::{Initiation, Initiator};

/// The mechanism's name in SASL.
pub const MECHANISM: &str = "GSSAPI";

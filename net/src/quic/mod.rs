//! QUIC between nodes, by quinn.
//!
//! [`runtime`] lends quinn this thread's executor and [`socket`] its port, [`tls`] says who may connect,
//! [`endpoint`] binds and connects, [`silence`] finds that a peer is gone, and [`stream`] carries frames. What the
//! frames say is none of this module's business.

mod endpoint;
mod mtu;
mod outbox;
mod reassembly;
mod runtime;
mod send_buffer;
mod silence;
mod socket;
mod stream;
pub mod tls;

pub use endpoint::{Connection, Endpoint, Handshake, LinkError, PathStats, SOCKET_BUFFER, bind};
pub use mtu::{SmallMtu, check_mtu};
pub use stream::{FrameReceiver, FrameSender};
pub use tls::Credentials;

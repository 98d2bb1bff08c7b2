//! Other paths of the modules of [`crate::node`], which programs outside this crate rely on. The
//! unit tests are built without this module, so code of the library that uses it fails to compile
//! there.

pub use crate::node::{
    admission, balance, brokers, controller, core_transfer, join, lease, liveness, member, producer_ids, quorum,
    services, suspicion,
};

/// Another path of [`Node`](crate::node::Node).
pub mod node {
    pub use crate::node::{Coordinator, Node};
}

/// Another path of [`quorum::QuorumLink`].
pub mod quorum_link {
    pub use crate::node::quorum::QuorumLink;
}

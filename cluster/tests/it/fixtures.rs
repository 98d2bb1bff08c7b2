//! Values that several tests start from.

use millrace_cluster::metadata::{NodeId, Registration};

/// The first start of a broker without listeners or a rack.
pub(crate) fn registration(node: NodeId) -> Registration {
    Registration {
        node,
        incarnation: [0; 16],
        directory: [0; 16],
        clients: Vec::new(),
        peers: Vec::new(),
        rack: None,
        min_insync: 1,
        start: 1,
        levels: (1, 1),
    }
}

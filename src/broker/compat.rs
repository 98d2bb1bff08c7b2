//! Each layer dereferences to the one below it, which programs outside this crate rely on. The unit
//! tests are built without this module, so code of the library that uses it fails to compile there.

use std::{ops::Deref, rc::Rc};

use crate::{
    kafka::service::Service,
    node::Node,
    peers::Peers,
    replication::{Replication, services::Platform},
    shard::context::Context,
};

impl Deref for Service {
    type Target = Rc<Node>;

    fn deref(&self) -> &Self::Target {
        &self.node
    }
}

impl Deref for Node {
    type Target = Rc<Peers>;

    fn deref(&self) -> &Self::Target {
        &self.peers
    }
}

impl Deref for Peers {
    type Target = Rc<Replication>;

    fn deref(&self) -> &Self::Target {
        &self.replication
    }
}

impl<P: Platform> Deref for Replication<P> {
    type Target = Rc<Context<P::Host>>;

    fn deref(&self) -> &Self::Target {
        &self.context
    }
}

//! What programs outside this crate rely on: other paths of modules, earlier clients, and that each
//! layer dereferences to the one below it.
//!
//! The commands use one part of it: [`client`] re-exports `millrace_client::requests`. The unit
//! tests are built without this module, and with that re-export alone, so library code that uses
//! anything else of it fails to compile there.

pub mod client;

use std::{ops::Deref, rc::Rc};

pub use crate::{
    cli::{admin, command_line, exposure, offline, tune},
    data_dir::{identity, power_loss, registrations},
    host::{container, cpus, doctor, placement},
    kafka::listen,
    server::first_user,
};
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

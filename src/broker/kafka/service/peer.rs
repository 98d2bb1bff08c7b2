//! A connected client, as handlers know it.

use std::{net::SocketAddr, rc::Rc, sync::Arc};

use super::{Unappended, meter::Meter, quotas::ClientQuotas};
use crate::{hangups::Hangup, kafka::auth::authorizer::Access};

/// A connected client.
#[derive(Clone, Debug)]
pub struct Peer {
    /// Its address.
    pub address: SocketAddr,
    /// It connected to this core's own port (`core.endpoints`), where it sees only this core's
    /// partitions.
    pub to_core: bool,
    /// The client has not been told who leads yet: neither a Metadata nor a Produce request had
    /// its response before this one was sent.
    pub is_first_contact: bool,
    /// The listener that it connected to.
    pub listener: usize,
    /// The client connected over a local socket. Address and listener are those of the TCP
    /// connection before it.
    pub is_local: bool,
    /// Set when the client hangs up.
    pub hangup: Arc<Hangup>,
    /// Who the client is, and what it may do.
    pub access: Rc<Access>,
    /// What it does.
    pub meter: Rc<Meter>,
    /// How fast it may produce and fetch.
    pub quotas: Rc<ClientQuotas>,
    /// The client's batches that wait because their partition rolls segments faster than the disk
    /// takes them.
    pub held_back: Arc<Unappended>,
}

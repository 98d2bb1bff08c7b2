//! The listeners for clients. Their settings are checked before the data folder is opened, and they are bound after.

use std::net::{IpAddr, SocketAddr};

use millrace_cluster::metadata::NodeId;
use millrace_settings::{BrokerSettings, SecurityProtocol, StaticSettings};

use super::ServeError;
use crate::kafka::{
    auth::security::Security,
    listen::{self, Bound, ListenError},
};

pub(super) struct Listeners {
    /// Names and settings. `addresses` and `security` have the same order.
    settings: Vec<(String, BrokerSettings)>,
    addresses: Vec<SocketAddr>,
    pub(super) security: Vec<Security>,
    /// The addresses of those that ask for no login.
    pub(super) open_at: Vec<IpAddr>,
}

impl Listeners {
    pub(super) fn resolve(static_settings: &StaticSettings) -> Result<Self, ServeError> {
        let listeners = static_settings.listeners();
        let mut addresses = Vec::with_capacity(listeners.len());
        let mut security = Vec::with_capacity(listeners.len());
        let mut open_at = Vec::new();
        for (index, (name, settings)) in listeners.iter().enumerate() {
            let address = listen::resolve(settings)?;
            if settings.security_protocol == SecurityProtocol::Plaintext {
                open_at.push(address.ip().to_canonical());
                if !address.ip().is_loopback() {
                    tracing::warn!(
                        listener = name, %address,
                        "whoever reaches this address can read, change and delete all topics: see \
                         docs/start/security.md"
                    );
                }
            }
            addresses.push(address);
            security.push(Security::of_listener(static_settings, index, settings)?);
        }
        Ok(Self {
            settings: listeners,
            addresses,
            security,
            open_at,
        })
    }

    pub(super) fn bind(&self, node: NodeId, shards: usize) -> Result<Vec<Bound>, ListenError> {
        (self.settings.iter().zip(&self.addresses))
            .map(|((name, settings), address)| listen::bind_all(name, settings, node, shards, *address))
            .collect()
    }
}

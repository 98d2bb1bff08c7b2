//! Other paths of this folder's modules, and methods that read the real clock or take the exhaustive
//! types of APIs, which programs outside this crate rely on. The unit tests are built without this
//! module, so code of the library that uses it fails to compile there.

use std::{
    net::SocketAddr,
    rc::Rc,
    time::{Duration, Instant},
};

use millrace_net::traffic::Traffic;

pub use super::{
    auth::{audit, provider_keys, security, token_keys},
    common::{
        acls, check, configs, core_dirs, create, features, operations, quota_entities, raft_voters, repeats, topics,
    },
    connection::{login, slow_requests},
    fetch::{reads, times},
    limits::{connection_counts, long_responses, request_memory, response_memory, unpacking_memory},
    service::{api_stats, endpoints, idle, sessions},
};

/// [`connection::dispatch`](super::connection::dispatch), with what it returns.
pub mod dispatch {
    pub use crate::kafka::{connection::dispatch::*, service::Reply};
}

/// [`service::quotas`](super::service::quotas), with its buckets.
pub mod quotas {
    pub use crate::kafka::{
        limits::buckets::{Bucket, Buckets, Tolerance},
        service::quotas::*,
    };
}

impl slow_requests::Stages {
    /// The request begins.
    #[must_use]
    pub fn begin() -> Self {
        Self::begin_at(Instant::now())
    }

    /// The request is complete.
    pub fn receive(&mut self) {
        self.receive_at(Instant::now());
    }

    /// The request is handled now.
    pub fn admit(&mut self) {
        self.admit_at(Instant::now());
    }

    /// The request's batches are valid, and are appended now.
    pub fn check(&mut self) {
        self.check_at(Instant::now());
    }
}

impl idle::Connections {
    /// Watches a connection until it ends.
    pub fn add(&self, peer: SocketAddr, traffic: &Rc<Traffic>) {
        self.add_at(Instant::now(), peer, traffic);
    }
}

impl quotas::ClientQuotas {
    /// Takes the rest of the pause for which the connection is not to be read.
    pub fn take_pause(&self) -> Option<Duration> {
        let until = self.take_pause_end()?;
        Some(until.saturating_duration_since(Instant::now())).filter(|rest| !rest.is_zero())
    }
}

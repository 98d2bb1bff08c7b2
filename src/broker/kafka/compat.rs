//! Other paths of this folder's modules, and methods that read the real clock or take the exhaustive
//! types of APIs, which programs outside this crate rely on. The unit tests are built without this
//! module, so code of the library that uses it fails to compile there.

use std::{
    net::SocketAddr,
    rc::Rc,
    time::{Duration, Instant},
};

use millrace_net::{
    kafka::{
        codec::{ClientRequest, EncodeError, Encoded},
        envelope::Decoded,
        versions::ApiKey,
    },
    traffic::Traffic,
};

use super::{
    auth::authorizer::Access,
    service::{Peer, Reply, Service},
};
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
use crate::node::services::NodePlatform;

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

    /// The response is ready: notes its latency, and writes a line if the request was slow.
    pub fn end(self, service: &Service<impl NodePlatform>, api: ApiKey, peer: SocketAddr) {
        self.finish_at(service.context.now(), service, api.into(), peer);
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

    /// Finds the limits of a request's client, and holds the request until its turn.
    ///
    /// # Errors
    /// The turn has not come in time, or other requests need the memory. The connection is to be
    /// closed.
    pub async fn admit(
        &self,
        service: &Rc<Service<impl NodePlatform>>,
        peer: &Peer,
        request: &ClientRequest,
    ) -> Result<(), quotas::OverQuota> {
        self.wait_for_turn(service, peer, &decoded(request)).await
    }
}

impl login::Login {
    /// Handles requests that log in, and refuses others before that.
    pub async fn step(
        &mut self,
        service: &Rc<Service<impl NodePlatform>>,
        request: &ClientRequest,
        access: &Access,
    ) -> login::Step {
        self.screen(service, &decoded(request), access).await
    }
}

fn decoded(request: &ClientRequest) -> Decoded {
    Decoded::from(ClientRequest {
        client_id: request.client_id.clone(),
        body: request.body.clone(),
        ..*request
    })
}

impl Reply {
    /// An encoded response to a request of `api`, whose errors are counted. An encoding error
    /// closes the connection, since the request cannot get a response.
    pub fn of<T>(
        service: &Service<impl NodePlatform>,
        api: ApiKey,
        encoded: Result<Encoded<T>, EncodeError>,
        reply: impl FnOnce(T) -> Self,
    ) -> Self {
        Self::encoded(service, api.into(), encoded.map_err(Into::into), reply)
    }
}

impl api_stats::ApiStats {
    /// Counts an answered request.
    pub fn note(&self, api: ApiKey, latency: Duration) {
        self.count(api.into(), latency);
    }

    /// Counts the errors of a response: their codes, and how often each is there.
    pub fn note_errors(&self, api: ApiKey, errors: &[(i16, u32)]) {
        self.count_errors(api.into(), errors);
    }

    /// All APIs with an [`ApiKey`] that were asked for.
    #[must_use]
    pub fn report(&self) -> Vec<api_stats::RequestReport> {
        let view = |api_stats::ApiReport { api, latencies, errors }| {
            ApiKey::of(api).map(|api| api_stats::RequestReport { api, latencies, errors })
        };
        self.by_api().into_iter().filter_map(view).collect()
    }
}

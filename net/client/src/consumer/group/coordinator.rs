//! The connection to a group's coordinator, which all requests of the group share.

use bytestring::ByteString;
use millrace_wire::kafka::{errors::ResponseError, messages::ApiRequest};

use crate::{
    error::Error,
    network::{CoordinatorKind, Expect, Lane, Network, RequestId, Response, Route},
};

/// A request in flight.
#[derive(Clone, Copy)]
pub(super) struct Sent {
    pub(super) id: RequestId,
    pub(super) route: Route,
}

#[derive(Clone)]
pub(super) struct Coordinator {
    pub(super) group: ByteString,
}

impl Coordinator {
    /// The coordinator's connection on a lane; `None` until it is ready.
    pub(super) fn route(&self, network: &mut Network, lane: Lane) -> Result<Option<Route>, Error> {
        let Some(broker) = network.coordinator(CoordinatorKind::Group, &self.group).transpose()? else {
            return Ok(None);
        };
        let route = Route::new(broker, lane);
        if network.ready(route) {
            return Ok(Some(route));
        }
        // A coordinator that is down is replaced by another.
        if network.failure(route).is_some() {
            self.forget(network);
        }
        Ok(None)
    }

    pub(super) fn forget(&self, network: &mut Network) {
        network.forget_coordinator(CoordinatorKind::Group, &self.group);
    }

    /// Sends the request that `build` makes for the version that both sides know.
    pub(super) fn send<Q: ApiRequest>(
        network: &mut Network,
        route: Route,
        (highest, expect): (i16, Expect),
        build: impl FnOnce(i16) -> Q,
    ) -> Result<Sent, Error> {
        let version = network.version::<Q>(route, highest)?;
        let id = network.send_as(route, version, &build(version), expect)?;
        Ok(Sent { id, route })
    }

    /// Decodes a response. If the request failed, the coordinator is looked up again.
    pub(super) fn decode<Q: ApiRequest>(
        &self,
        network: &mut Network,
        response: &Result<Response, Error>,
    ) -> Result<Q::Response, Error> {
        let decoded = response.as_ref().map_err(Error::clone).and_then(Response::decode::<Q>);
        decoded.inspect_err(|_| self.forget(network))
    }

    /// The error for a code. If it names another coordinator, that is looked up.
    pub(super) fn refusal(&self, network: &mut Network, code: i16) -> Error {
        self.explained_refusal(network, code, None)
    }

    /// As [`Self::refusal`], with the coordinator's message.
    pub(super) fn explained_refusal(&self, network: &mut Network, code: i16, message: Option<&str>) -> Error {
        if is_elsewhere(code) {
            self.forget(network);
        }
        Error::broker(code, format!("group {}", self.group), message)
    }
}

/// Whether an error code says that another broker coordinates the group, or none does yet.
pub(super) fn is_elsewhere(code: i16) -> bool {
    [ResponseError::NotCoordinator, ResponseError::CoordinatorNotAvailable]
        .map(ResponseError::code)
        .contains(&code)
}

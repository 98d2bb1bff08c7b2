//! The id of an idempotent producer that has no transactions. Any broker hands one out, and the
//! producer raises its epoch by itself (KIP-360).

use millrace_wire::kafka::messages::InitProducerIdRequest;

use super::{batch::Identity, retry::Retry};
use crate::{
    error::{Error, ProduceError},
    network::{Network, RequestId, Response},
};

/// The highest version of InitProducerId that is sent.
pub(super) const INIT_VERSION: i16 = 5;

#[derive(Debug, Default)]
pub(super) struct Idempotence {
    pub(super) identity: Option<Identity>,
    request: Option<RequestId>,
    pub(super) retry: Retry,
}

impl Idempotence {
    /// The identity for a partition that begins at sequence 0. Other partitions keep theirs. When the
    /// epochs are used up, there is none until a new id has come.
    pub(super) fn take(&mut self, needs_new_epoch: bool) -> Option<Identity> {
        if needs_new_epoch {
            let next = |Identity { id, epoch }| epoch.checked_add(1).map(|epoch| Identity { id, epoch });
            self.identity = self.identity.and_then(next);
        }
        self.identity
    }

    /// Asks for an id if there is none. An error is fatal.
    pub(super) fn advance(&mut self, network: &mut Network) -> Result<(), Error> {
        if self.identity.is_none()
            && self.request.is_none()
            && self.retry.is_due(network.now())
            && let Some(route) = network.any_ready()
        {
            let request = InitProducerIdRequest {
                transactional_id: None,
                transaction_timeout_ms: i32::MAX,
                ..Default::default()
            };
            let version = network.version::<InitProducerIdRequest>(route, INIT_VERSION);
            match version.and_then(|version| network.send(route, version, &request)) {
                Ok(id) => self.request = Some(id),
                Err(error) => return self.failed(error, network),
            }
        }
        Ok(())
    }

    /// Takes the response to its request. An error is fatal.
    pub(super) fn answered(&mut self, response: Result<Response, Error>, network: &mut Network) -> Result<(), Error> {
        self.request = None;
        match response.and_then(|response| read_identity(&response, "no producer id")) {
            Ok(identity) => (self.identity, self.retry) = (Some(identity), Retry::default()),
            Err(error) => return self.failed(error, network),
        }
        Ok(())
    }

    fn failed(&mut self, error: Error, network: &mut Network) -> Result<(), Error> {
        if !error.is_retriable() {
            return Err(ProduceError::Fatal { cause: Box::new(error) }.into());
        }
        self.retry.back_off(network, error);
        Ok(())
    }
}

/// Reads a response to InitProducerId.
pub(super) fn read_identity(response: &Response, about: &str) -> Result<Identity, Error> {
    let answer = response.decode::<InitProducerIdRequest>()?;
    match answer.error_code {
        0 => checked_identity(answer.producer_id, answer.producer_epoch, response),
        code => Err(Error::broker(code, about, None)),
    }
}

/// A negative id would turn idempotence off silently.
pub(super) fn checked_identity(id: i64, epoch: i16, response: &Response) -> Result<Identity, Error> {
    if id < 0 || epoch < 0 {
        return Err(response.invalid(format!("it gives the producer id {id} with the epoch {epoch}")));
    }
    Ok(Identity { id, epoch })
}

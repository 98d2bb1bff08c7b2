//! Runs administrative operations: each sends one request at a time, and is retried until its deadline.

use std::{sync::mpsc, time::Instant};

use crate::{
    error::Error,
    network::{Machine, Network, RequestId, Response},
};

/// The requests of one call.
pub(super) trait Operation: Send + 'static {
    type Output: Send;

    /// The method's name, for [`Error::TimedOut`].
    fn name(&self) -> &'static str;

    /// Sends the next request; `None` if its route is not ready.
    fn send(&mut self, network: &mut Network) -> Result<Option<RequestId>, Error>;

    /// Takes its response; `None` if another request must follow. After a retriable error, `send` is
    /// called again, except that an unknown topic is the answer.
    fn take(&mut self, network: &mut Network, response: &Response) -> Result<Option<Self::Output>, Error>;

    /// The result if it cannot go on.
    fn give_up(&mut self, error: Error) -> Result<Self::Output, Error> {
        Err(error)
    }
}

/// Where a call's result arrives.
pub(super) type Outcome<T> = mpsc::Receiver<Result<T, Error>>;

/// An operation without its output's type.
trait Running: Send {
    fn name(&self) -> &'static str;
    fn send(&mut self, network: &mut Network) -> Result<Option<RequestId>, Error>;
    /// Returns whether it is complete.
    fn take(&mut self, network: &mut Network, response: &Response) -> Result<bool, Error>;
    fn give_up(&mut self, error: Error);
}

/// Results are sent without regard to whether the caller still waits.
impl<O: Operation> Running for (O, mpsc::Sender<Result<O::Output, Error>>) {
    fn name(&self) -> &'static str {
        self.0.name()
    }

    fn send(&mut self, network: &mut Network) -> Result<Option<RequestId>, Error> {
        self.0.send(network)
    }

    fn take(&mut self, network: &mut Network, response: &Response) -> Result<bool, Error> {
        let output = self.0.take(network, response)?;
        Ok(output.map(|output| self.1.send(Ok(output))).is_some())
    }

    fn give_up(&mut self, error: Error) {
        _ = self.1.send(self.0.give_up(error));
    }
}

struct Call {
    operation: Box<dyn Running>,
    deadline: Instant,
    request: Option<RequestId>,
    retry_at: Option<Instant>,
    failures: u32,
    last_failure: Option<Error>,
}

impl Call {
    /// Sends its next request if it can. Returns whether the call is over.
    fn advance(&mut self, network: &mut Network, now: Instant) -> bool {
        if self.deadline <= now {
            let operation = self.operation.name();
            let cause = self.last_failure.take().or_else(|| network.last_failure().cloned());
            let cause = cause.map(Box::new);
            self.operation.give_up(Error::TimedOut { operation, cause });
            return true;
        }
        self.retry_at.take_if(|time| *time <= now);
        if self.request.is_some() || self.retry_at.is_some() {
            return false;
        }
        match (self.operation.send(network), network.fatal_error().cloned()) {
            (Err(error), _) | (Ok(None), Some(error)) => self.fail(network, error),
            (Ok(request), _) => {
                self.request = request;
                false
            }
        }
    }

    /// Returns whether the call is over.
    fn fail(&mut self, network: &mut Network, error: Error) -> bool {
        if !error.is_retriable() || matches!(error, Error::UnknownTopic { .. }) {
            self.operation.give_up(error);
            return true;
        }
        self.failures += 1;
        self.retry_at = Some(network.now() + network.backoff(self.failures));
        self.last_failure = Some(error);
        network.refresh_metadata();
        false
    }
}

pub(super) struct AdminMachine {
    network: Network,
    /// One for each call in the last request timeout that has not ended.
    calls: Vec<Call>,
    has_news: bool,
}

impl AdminMachine {
    pub(super) fn new(mut network: Network) -> Self {
        network.set_record_lanes(&[]);
        Self {
            network,
            calls: Vec::new(),
            has_news: false,
        }
    }

    pub(super) fn start<O: Operation>(&mut self, operation: O, now: Instant) -> Outcome<O::Output> {
        let (sender, outcome) = mpsc::channel();
        self.calls.push(Call {
            operation: Box::new((operation, sender)),
            deadline: now + self.network.config().request_timeout,
            request: None,
            retry_at: None,
            failures: 0,
            last_failure: None,
        });
        outcome
    }
}

impl Machine for AdminMachine {
    fn network(&mut self) -> &mut Network {
        &mut self.network
    }

    fn advance(&mut self, now: Instant) {
        let (network, before) = (&mut self.network, self.calls.len());
        while let Some((id, response)) = network.next_response() {
            // The call may have timed out.
            let Some(index) = self.calls.iter().position(|call| call.request == Some(id)) else {
                continue;
            };
            let call = &mut self.calls[index];
            call.request = None;
            let taken = response.and_then(|response| call.operation.take(network, &response));
            if taken.unwrap_or_else(|error| call.fail(network, error)) {
                self.calls.remove(index);
            }
        }
        self.calls.retain_mut(|call| !call.advance(network, now));
        self.has_news |= self.calls.len() < before;
    }

    fn deadline(&self) -> Option<Instant> {
        let timers = self
            .calls
            .iter()
            .flat_map(|call| call.retry_at.into_iter().chain([call.deadline]));
        timers.min()
    }

    fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    fn is_finished(&self) -> bool {
        self.calls.is_empty()
    }
}

//! Runs operations for the admin client and the consumer: each sends one request at a time, and is
//! retried until its deadline.

use std::{sync::mpsc, time::Instant};

use millrace_wire::kafka::messages::{ApiRequest, MetadataRequest};

use crate::{
    error::Error,
    network::{Network, RequestId, Response, Route, metadata_request},
};

/// The requests of one call.
pub(crate) trait Operation: Send + 'static {
    type Output: Send;

    /// What it does, for [`Error::TimedOut`].
    fn name(&self) -> &'static str;

    /// Sends the next request; `None` if its route is not ready.
    fn send(&mut self, network: &mut Network) -> Result<Option<RequestId>, Error>;

    /// Takes its response; `None` if another request must follow. After a retriable error, `send`
    /// is called again, except that an unknown topic is the result.
    fn take(&mut self, network: &mut Network, response: &Response) -> Result<Option<Self::Output>, Error>;

    /// The result if it cannot continue.
    fn give_up(&mut self, error: Error) -> Result<Self::Output, Error> {
        Err(error)
    }
}

/// Where a call's result arrives.
pub(crate) type Outcome<T> = mpsc::Receiver<Result<T, Error>>;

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

/// One call for each operation of the last request timeout that has not ended.
#[derive(Default)]
pub(crate) struct Calls {
    running: Vec<Call>,
    has_news: bool,
}

impl Calls {
    pub(crate) fn start<O: Operation>(&mut self, network: &Network, operation: O) -> Outcome<O::Output> {
        let (sender, outcome) = mpsc::channel();
        self.running.push(Call {
            operation: Box::new((operation, sender)),
            deadline: network.now() + network.config().request_timeout,
            request: None,
            retry_at: None,
            failures: 0,
            last_failure: None,
        });
        outcome
    }

    /// Takes a response, if it is to a call that has not timed out.
    pub(crate) fn handle(&mut self, network: &mut Network, id: RequestId, response: &Result<Response, Error>) -> bool {
        let Some(index) = self.running.iter().position(|call| call.request == Some(id)) else {
            return false;
        };
        let call = &mut self.running[index];
        call.request = None;
        let taken =
            (response.as_ref().map_err(Error::clone)).and_then(|response| call.operation.take(network, response));
        if taken.unwrap_or_else(|error| call.fail(network, error)) {
            self.running.remove(index);
            self.has_news = true;
        }
        true
    }

    pub(crate) fn advance(&mut self, network: &mut Network, now: Instant) {
        let before = self.running.len();
        self.running.retain_mut(|call| !call.advance(network, now));
        self.has_news |= self.running.len() < before;
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let calls = self.running.iter();
        calls
            .flat_map(|call| call.retry_at.into_iter().chain([call.deadline]))
            .min()
    }

    /// Whether a call has ended since this was last asked.
    pub(crate) fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }
}

/// Sends a request in the highest common version up to `highest`, if there is a ready route.
pub(crate) fn send<Q: ApiRequest>(
    network: &mut Network,
    route: Option<Route>,
    highest: i16,
    request: &Q,
) -> Result<Option<RequestId>, Error> {
    let Some(route) = route.filter(|route| network.ready(*route)) else {
        return Ok(None);
    };
    let version = network.version::<Q>(route, highest)?;
    network.send(route, version, request).map(Some)
}

pub(crate) fn ask_metadata(network: &mut Network, request: &MetadataRequest) -> Result<Option<RequestId>, Error> {
    let route = network.any_ready();
    send(network, route, 12, request)
}

/// The sorted names of the topics that the client may describe, without internal ones.
pub(crate) struct ListTopics;

impl Operation for ListTopics {
    type Output = Vec<String>;

    fn name(&self) -> &'static str {
        "list_topics"
    }

    fn send(&mut self, network: &mut Network) -> Result<Option<RequestId>, Error> {
        let mut all = metadata_request([]);
        all.topics = None;
        ask_metadata(network, &all)
    }

    fn take(&mut self, network: &mut Network, response: &Response) -> Result<Option<Vec<String>>, Error> {
        let metadata = response.decode::<MetadataRequest>()?;
        network.throttle(response.route(), metadata.throttle_time_ms);
        let topics = metadata.topics.iter().filter(|topic| !topic.is_internal);
        let mut names: Vec<String> = topics.filter_map(|t| t.name.as_deref().map(str::to_owned)).collect();
        names.sort_unstable();
        Ok(Some(names))
    }
}

//! Counts, latencies and errors of the requests that a shard has answered, by API.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

use hdrhistogram::Histogram;
use millrace_engine::latencies::Latencies;
use millrace_net::kafka::apis::Api;

#[derive(Default)]
struct Requests {
    latencies: Latencies,
    errors: RefCell<BTreeMap<i16, u64>>,
}

/// Requests of one API.
#[derive(Debug)]
pub struct ApiReport {
    /// The API.
    pub api: Api,
    /// From the decoded request to its response, µs. Fetches include the wait for records.
    pub latencies: Histogram<u64>,
    /// Errors in responses by Kafka's code. One response may have many, for example one for each
    /// partition.
    pub errors: BTreeMap<i16, u64>,
}

/// Requests of a shard since it started.
#[derive(Default)]
pub struct ApiStats {
    apis: RefCell<BTreeMap<i16, Rc<Requests>>>,
    commands: RefCell<CommandCounts>,
}

/// Administrative commands by their label and their outcome.
pub type CommandCounts = BTreeMap<(&'static str, &'static str), u64>;

impl ApiStats {
    fn of(&self, api: Api) -> Rc<Requests> {
        Rc::clone(self.apis.borrow_mut().entry(api as i16).or_default())
    }

    /// Counts an answered request.
    pub(crate) fn count(&self, api: Api, latency: Duration) {
        self.of(api).latencies.note(latency);
    }

    /// Counts the errors of a response: their codes, and how often each is there.
    pub(crate) fn count_errors(&self, api: Api, errors: &[(i16, u32)]) {
        if errors.is_empty() {
            return;
        }
        let requests = self.of(api);
        let mut counted = requests.errors.borrow_mut();
        for (code, count) in errors {
            *counted.entry(*code).or_default() += u64::from(*count);
        }
    }

    pub(crate) fn count_command(&self, label: &'static str, outcome: &'static str) {
        *self.commands.borrow_mut().entry((label, outcome)).or_default() += 1;
    }

    #[must_use]
    pub fn commands(&self) -> CommandCounts {
        self.commands.borrow().clone()
    }

    /// All APIs that were asked for.
    #[must_use]
    pub fn by_api(&self) -> Vec<ApiReport> {
        let all = self.apis.borrow();
        let reports = all.iter().filter_map(|(key, requests)| {
            Some(ApiReport {
                api: millrace_net::kafka::apis::find(*key)?.api,
                latencies: requests.latencies.snapshot(),
                errors: requests.errors.borrow().clone(),
            })
        });
        reports.collect()
    }
}

//! The smallest useful machine, for tests of networks and drivers.

use std::{
    collections::VecDeque,
    fs,
    path::{Path, PathBuf},
    sync::mpsc,
    thread,
    time::Instant,
};

use millrace_client::{
    Config, Error, Runtime,
    driver::Driver,
    network::{Lane, Machine, Network, Route},
};
use millrace_wire::kafka::messages::{MetadataRequest, metadata::MetadataRequestTopic};

use crate::broker::PATIENCE;

/// The first bootstrap address.
pub(crate) const ROUTE: Route = Route {
    broker: -1,
    core: 0,
    lane: Lane::Main,
};

/// Asks for the metadata of topics that do not exist, so that the broker repeats their names.
pub(crate) struct Probe {
    pub(crate) network: Network,
    pub(crate) unsent: VecDeque<Vec<String>>,
    /// The names in each response, sorted.
    pub(crate) echoes: VecDeque<Result<Vec<String>, Error>>,
    /// The keeper's folder in /proc, once it has taken a step.
    pub(crate) keeper: Option<PathBuf>,
    pub(crate) steps: usize,
    /// The next step says that it has begun, and waits for a reply.
    pub(crate) stall: Option<(mpsc::Sender<()>, mpsc::Receiver<()>)>,
}

impl Probe {
    pub(crate) fn new(network: Network) -> Self {
        Self {
            network,
            unsent: VecDeque::new(),
            echoes: VecDeque::new(),
            keeper: None,
            steps: 0,
            stall: None,
        }
    }

    pub(crate) fn start<R: Runtime>(config: &Config) -> Driver<Self, R> {
        Driver::start(config, |network| Ok(Self::new(network))).expect("the driver starts")
    }

    pub(crate) fn ask(&mut self, name: &str) {
        self.unsent.push_back(vec![name.to_owned()]);
    }

    /// Takes the echo of `name`, wherever it is in the queue.
    pub(crate) fn take(&mut self, name: &str) -> Option<()> {
        let is_it = |echo: &Result<Vec<String>, Error>| *echo.as_ref().expect("no request fails") == [name];
        let index = self.echoes.iter().position(is_it)?;
        self.echoes.remove(index).map(drop)
    }
}

impl Machine for Probe {
    fn network(&mut self) -> &mut Network {
        &mut self.network
    }

    fn advance(&mut self, _: Instant) {
        self.steps += 1;
        if self.keeper.is_none() && thread::current().name() == Some("millrace-keeper") {
            self.keeper = Some(Path::new("/proc").join(fs::read_link("/proc/thread-self").expect("Linux")));
        }
        if let Some((begun, reply)) = self.stall.take() {
            begun.send(()).expect("the test waits");
            reply.recv().expect("the test replies");
        }
        while let Some((_, response)) = self.network.next_response() {
            let metadata = response.and_then(|response| response.decode::<MetadataRequest>());
            self.echoes.push_back(metadata.map(|metadata| {
                let mut names: Vec<String> = metadata
                    .topics
                    .iter()
                    .filter_map(|t| t.name.as_deref().map(Into::into))
                    .collect();
                names.sort_unstable();
                names
            }));
        }
        while !self.unsent.is_empty() && self.network.ready(ROUTE) {
            let topics = self
                .unsent
                .pop_front()
                .into_iter()
                .flatten()
                .map(|name| MetadataRequestTopic {
                    name: Some(name.into()),
                    ..Default::default()
                });
            let request = MetadataRequest {
                topics: Some(topics.collect()),
                allow_auto_topic_creation: false,
                ..Default::default()
            };
            self.network.send(ROUTE, 12, &request).expect("the route is ready");
        }
    }

    fn deadline(&self) -> Option<Instant> {
        None
    }

    fn is_finished(&self) -> bool {
        self.unsent.is_empty() && self.network.in_flight(ROUTE) == 0
    }
}

/// Sends more than the sockets' buffers hold, in both directions, and checks what comes back.
pub(crate) fn echo_megabytes(config: &Config) {
    let driver = Probe::start::<millrace_client::Blocking>(config);
    let names = |round: usize| {
        (100..150)
            .map(|i| format!("{round}-{i}-{}", "x".repeat(30_000)))
            .collect::<Vec<_>>()
    };
    driver.with(|probe, _| probe.unsent.extend((0..4).map(names)));
    for round in 0..4 {
        let echo = driver.wait(Some(Instant::now() + PATIENCE), |probe, _| probe.echoes.pop_front());
        assert!(
            echo.expect("in time").expect("a response") == names(round),
            "round {round}"
        );
    }
}

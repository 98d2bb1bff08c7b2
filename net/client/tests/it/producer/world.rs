//! Runs a producer's machine against the model, with a simulated clock and a network that can fail.

use std::{
    collections::{BTreeMap, VecDeque},
    io::{self, IoSlice},
    time::{Duration, Instant},
};

use bytes::{Buf, Bytes, BytesMut};
use millrace_client::{
    Config, Delivery, Error, ProducerConfig, Raw, ResponseError as E, Transport,
    machines::ProducerMachine,
    network::{Action, ConnectionId, Endpoint, Machine, Network},
    producer::Record,
};
use millrace_wire::kafka::apis::Api;

use super::model::{BROKERS, Fault, Model, TOPIC};

#[derive(Default)]
struct Link {
    broker: i32,
    requests: VecDeque<Bytes>,
    responses: VecDeque<Bytes>,
}

pub(super) struct World {
    pub(super) producer: ProducerMachine,
    pub(super) model: Model,
    pub(super) random: fastrand::Rng,
    /// The chance of each kind of fault at each occasion.
    pub(super) fault_rate: f64,
    /// Faults for the next batches or requests of an API; `None` lets one pass.
    pub(super) script: VecDeque<(Api, Option<Fault>)>,
    /// Brokers read no requests.
    pub(super) is_paused: bool,
    /// Brokers' responses do not arrive.
    pub(super) is_mute: bool,
    /// This broker refuses new connections.
    pub(super) unreachable: Option<i32>,
    /// Brokers carry out requests of closed connections.
    pub(super) has_late_requests: bool,
    pub(super) now: Instant,
    links: BTreeMap<ConnectionId, Link>,
    /// Requests of closed connections, which a broker may still carry out.
    late: Vec<Link>,
}

impl World {
    /// A producer that knows the topic.
    pub(super) fn new(config: ProducerConfig, model: Model, seed: u64) -> Self {
        let client = Config::new("broker:1")
            .transport(Transport::Tcp)
            .request_timeout(Duration::from_secs(3));
        let now = Instant::now();
        let network = Network::new(&client, now, seed).expect("valid settings");
        let mut world = Self {
            producer: ProducerMachine::new(network, config).expect("valid settings"),
            model,
            random: fastrand::Rng::with_seed(seed),
            fault_rate: 0.0,
            script: VecDeque::new(),
            is_paused: false,
            is_mute: false,
            unreachable: None,
            has_late_requests: true,
            now,
            links: BTreeMap::new(),
            late: Vec::new(),
        };
        world
            .until(|producer| producer.poll_partitions(TOPIC))
            .expect("the topic exists");
        world
    }

    /// Sends a record whose value begins with `number`, and waits for room if need be.
    pub(super) fn send_with(
        &mut self,
        number: u32,
        len: usize,
        partition: Option<i32>,
        key: Option<&[u8]>,
    ) -> Result<Delivery, Error> {
        let mut value = number.to_be_bytes().to_vec();
        value.resize(len, 0);
        let mut record = Record::new(TOPIC, &value);
        record = partition.map_or(record, |partition| record.partition(partition));
        record = key.map_or(record, |key| record.key(key));
        let is_full = |error: &Error| matches!(error, Error::Produce(millrace_client::ProduceError::Full));
        self.until(|producer| Some(producer.append::<Raw, _>(&record, 1)).filter(|it| !it.as_ref().is_err_and(is_full)))
    }

    pub(super) fn send(&mut self, number: u32, partition: i32) -> Delivery {
        self.send_with(number, 4, Some(partition), None).expect("it is taken")
    }

    pub(super) fn flush(&mut self) -> Result<(), Error> {
        let mark = self.producer.start_flush();
        self.until(|producer| producer.poll_flush(mark))
    }

    pub(super) fn until<T>(&mut self, mut poll: impl FnMut(&mut ProducerMachine) -> Option<T>) -> T {
        let start = self.now;
        loop {
            let found = poll(&mut self.producer);
            self.step();
            if let Some(found) = found.or_else(|| poll(&mut self.producer)) {
                self.step();
                return found;
            }
            assert!(
                self.now - start < Duration::from_secs(1000),
                "stuck: {:?}",
                self.producer.status()
            );
            self.tick(Duration::MAX);
        }
    }

    pub(super) fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.tick(end - self.now);
        }
    }

    /// Steps the machine, and takes what it wants to send.
    fn step(&mut self) {
        loop {
            self.producer.step(self.now);
            let mut has_acted = false;
            while let Some(action) = self.producer.network().next_action() {
                has_acted = true;
                match action {
                    Action::Connect {
                        connection,
                        endpoint: Endpoint::Tcp(address),
                    } => {
                        let port: i32 = address["broker:".len()..].parse().expect("a port");
                        if self.unreachable == Some(port - 1) {
                            (self.producer.network()).failed(connection, io::ErrorKind::ConnectionRefused.into());
                            continue;
                        }
                        self.links.entry(connection).or_default().broker = port - 1;
                        self.producer.network().connected(connection);
                    }
                    Action::Close { connection } => self.late.extend(self.links.remove(&connection)),
                    other => panic!("unexpected {other:?}"),
                }
            }
            let network = self.producer.network();
            for (id, link) in &mut self.links {
                let mut bytes = BytesMut::new();
                while network.has_unsent(*id) {
                    let mut slices = [IoSlice::new(&[])];
                    network.unsent(*id, &mut slices);
                    bytes.extend_from_slice(&slices[0]);
                    network.sent(*id, slices[0].len());
                }
                while !bytes.is_empty() {
                    let len = bytes.get_u32() as usize;
                    link.requests.push_back(bytes.split_to(len).freeze());
                    has_acted = true;
                }
            }
            if !has_acted {
                return;
            }
        }
    }

    /// Lets each connection make some progress. If none can, time goes on to the machine's next timer,
    /// so that a missing timer shows.
    pub(super) fn tick(&mut self, longest: Duration) {
        let (mut is_busy, rate) = (false, self.fault_rate);
        let (random, script) = (&mut self.random, &mut self.script);
        let mut dice = random.fork();
        let mut faults = |api: Api| match script.pop_front_if(|(next, _)| *next == api) {
            Some((_, fault)) => fault,
            None => (dice.f64() < rate).then(|| random_fault(api, &mut dice)),
        };
        let mut broken = Vec::new();
        for (id, link) in &mut self.links {
            if !self.is_paused && !link.requests.is_empty() && random.bool() {
                let frame = link.requests.pop_front().expect("not empty");
                link.responses
                    .extend(self.model.handle(link.broker, frame, &mut faults));
            }
            if !self.is_mute && !link.responses.is_empty() && random.bool() {
                let frame = link.responses.pop_front().expect("not empty");
                self.producer.network().receive(*id, &frame);
            }
            let has_work =
                (!self.is_paused && !link.requests.is_empty()) || (!self.is_mute && !link.responses.is_empty());
            is_busy |= has_work;
            if has_work && random.f64() < rate / 2.0 {
                broken.push(*id);
            }
        }
        if self.has_late_requests && !self.is_paused && !self.late.is_empty() && random.f64() < 0.2 {
            let index = random.usize(..self.late.len());
            let link = &mut self.late[index];
            match link.requests.pop_front() {
                Some(frame) => drop(self.model.handle(link.broker, frame, &mut faults)),
                None => drop(self.late.swap_remove(index)),
            }
        }
        if is_busy && random.f64() < rate / 4.0 {
            let partition = random.usize(..self.model.logs.len());
            self.model.logs[partition].leader = random.i32(0..BROKERS);
        }
        broken.into_iter().for_each(|id| self.cut(id));
        let before = self.producer.status().pending_records;
        self.step();
        is_busy |= self.producer.take_news() || self.producer.status().pending_records != before;
        is_busy |= !self.is_paused && self.links.values().any(|link| !link.requests.is_empty());
        let timer = self
            .producer
            .next_step()
            .map(|at| at.saturating_duration_since(self.now));
        assert_ne!(
            timer,
            Some(Duration::ZERO),
            "a timer that is due after a step makes a driver spin"
        );
        let idle = timer.expect("the metadata expires").min(longest);
        self.now += if is_busy {
            idle.min(Duration::from_micros(100))
        } else {
            idle
        };
        self.step();
    }

    fn cut(&mut self, id: ConnectionId) {
        self.late.extend(self.links.remove(&id));
        self.producer
            .network()
            .failed(id, io::ErrorKind::ConnectionReset.into());
    }

    /// Breaks all connections. What was on its way is lost.
    pub(super) fn cut_all(&mut self) {
        let ids: Vec<ConnectionId> = self.links.keys().copied().collect();
        ids.into_iter().for_each(|id| self.cut(id));
        self.late.clear();
    }

    /// Requests that the brokers have not read.
    pub(super) fn unread(&self) -> usize {
        self.links.values().map(|link| link.requests.len()).sum()
    }
}

fn random_fault(api: Api, dice: &mut fastrand::Rng) -> Fault {
    let faults = match api {
        Api::Produce => [
            Fault::Before(E::NotEnoughReplicas),
            Fault::Before(E::NotLeaderOrFollower),
            Fault::After(E::NotLeaderOrFollower),
            Fault::After(E::RequestTimedOut),
        ],
        _ => [
            Fault::Before(E::ConcurrentTransactions),
            Fault::Before(E::CoordinatorLoadInProgress),
            Fault::After(E::NotCoordinator),
            Fault::After(E::CoordinatorNotAvailable),
        ],
    };
    faults[dice.usize(..faults.len())]
}

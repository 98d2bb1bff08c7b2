//! The brokers of a cluster: which of them a request is for, and connections to them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    thread,
    time::Duration,
};

use bytestring::ByteString;
use millrace_client::requests::{ClientError, Connection, Target};
use millrace_net::{
    address,
    kafka::{
        errors::ResponseError,
        messages::{
            ApiRequest, FindCoordinatorRequest, MetadataRequest, MetadataResponse,
            metadata::{MetadataRequestTopic, MetadataResponsePartition, MetadataResponseTopic},
        },
    },
};

use super::attempts::Attempts;
use super::rights::{Operation, check_right};

/// How long a command waits for a leader or a coordinator before it gives up: longer than an
/// election, and than `broker.session.timeout.ms`, after which a node that is cut off is replaced.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// Key types of FindCoordinator.
const GROUP_KEY: i8 = 0;
const TRANSACTION_KEY: i8 = 1;

/// A cluster, through any of its brokers.
pub struct Cluster {
    target: Target,
    any: Connection,
    /// Addresses of the brokers in the latest metadata.
    addresses: BTreeMap<i32, String>,
    /// Connections without a request in flight.
    connections: BTreeMap<i32, Connection>,
    /// Brokers whose last request by [`Self::call_each`] has failed.
    failed: BTreeSet<i32>,
    /// The group that was last asked for, and its coordinator.
    coordinator: Option<(ByteString, i32)>,
}

impl Cluster {
    /// Connects to one of the brokers of `target`.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn connect(target: &Target) -> Result<Self, ClientError> {
        Ok(Self {
            any: Connection::to_any(target)?,
            target: target.clone(),
            addresses: BTreeMap::new(),
            connections: BTreeMap::new(),
            failed: BTreeSet::new(),
            coordinator: None,
        })
    }

    /// The first connection, for requests that any broker answers.
    pub fn any(&mut self) -> &mut Connection {
        &mut self.any
    }

    /// Runs `step` with [`Self::any`]. If that broker goes away or lacks the quorum, runs it again with any broker of
    /// the latest metadata or of the target, for [`PATIENCE`]. So `step` must be safe to repeat.
    ///
    /// # Errors
    /// The last error of `step`, or of connecting.
    pub fn with_any<T>(
        &mut self,
        mut step: impl FnMut(&mut Connection) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut attempts = Attempts::new(PATIENCE);
        let mut outcome = step(&mut self.any);
        while (outcome.as_ref()).is_err_and(|error| error.passes() && attempts.wait_next_after(error)) {
            outcome = self.reconnect().and_then(|()| step(&mut self.any));
        }
        outcome
    }

    fn reconnect(&mut self) -> Result<(), ClientError> {
        let mut all = Vec::from_iter(self.addresses.values().map(String::as_str));
        // The first broker may accept connections and be the one that fails.
        fastrand::shuffle(&mut all);
        all.push(&self.target.bootstrap);
        self.any = Connection::to_any(&Target {
            bootstrap: all.join(","),
            security: Arc::clone(&self.target.security),
        })?;
        Ok(())
    }

    /// Metadata of some topics, or of all. Topics that do not exist have an error code and are not
    /// created.
    ///
    /// # Errors
    /// [`ClientError`]; if the broker is gone, another one is asked first.
    pub fn metadata(&mut self, topics: Option<&[ByteString]>) -> Result<MetadataResponse, ClientError> {
        let by_name = |name: &ByteString| MetadataRequestTopic {
            name: Some(name.clone()),
            ..Default::default()
        };
        let request = MetadataRequest {
            topics: topics.map(|names| names.iter().map(by_name).collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let metadata = match self.any.call(12, &request) {
            // After a timeout the late answer would be taken for that of the next request.
            Err(ClientError::Io { .. } | ClientError::Response(_)) => {
                self.reconnect()?;
                self.any.call(12, &request)?
            }
            answered => answered?,
        };
        let address = |host: &str, port| address::join(host, u16::try_from(port).unwrap_or_default());
        self.addresses = (metadata.brokers.iter())
            .map(|b| (b.node_id, address(&b.host, b.port)))
            .collect();
        Ok(metadata)
    }

    /// A topic with its partitions in order.
    ///
    /// # Errors
    /// [`ClientError::UnknownTopic`], and other [`ClientError`]s.
    pub fn topic(&mut self, name: &ByteString) -> Result<MetadataResponseTopic, ClientError> {
        let mut topic = (self.metadata(Some(std::slice::from_ref(name)))?.topics.pop())
            .ok_or_else(|| ClientError::Response("it does not have the topic".to_owned()))?;
        if topic.error_code == ResponseError::UnknownTopicOrPartition.code() {
            return Err(ClientError::UnknownTopic(name.clone()));
        }
        // A topic whose partitions have no leader yet is complete otherwise.
        if topic.error_code != ResponseError::LeaderNotAvailable.code() {
            check_right(&format!("topic {name}"), topic.error_code, Operation::Describe)?;
        }
        topic.partitions.sort_by_key(|p| p.partition_index);
        Ok(topic)
    }

    /// A partition of a topic.
    ///
    /// # Errors
    /// As [`Self::topic`]; [`ClientError::UnknownPartition`].
    pub fn partition(&mut self, name: &ByteString, partition: i32) -> Result<MetadataResponsePartition, ClientError> {
        let all = self.topic(name)?.partitions;
        let count = all.len();
        let found = all.into_iter().find(|p| p.partition_index == partition);
        found.ok_or_else(|| ClientError::UnknownPartition {
            topic: name.clone(),
            partition,
            count,
        })
    }

    /// Ids of the brokers in the latest metadata.
    pub fn brokers(&self) -> Vec<i32> {
        self.addresses.keys().copied().collect()
    }

    /// Connects to a broker of the latest metadata.
    ///
    /// # Errors
    /// [`ClientError::Advertised`], [`ClientError::NotKafka`].
    pub fn open(&self, broker: i32) -> Result<Connection, ClientError> {
        let address = self.addresses.get(&broker);
        let address = address.ok_or(ClientError::NoBroker(broker))?;
        Connection::open(address, &self.target.security).map_err(|error| match error {
            ClientError::Connect { address, source } => ClientError::Advertised {
                broker,
                address,
                source,
            },
            other => other,
        })
    }

    /// The connection to a broker, which is kept. Every response is to be received before the next
    /// call.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn broker(&mut self, broker: i32) -> Result<&mut Connection, ClientError> {
        if !self.connections.contains_key(&broker) {
            let connection = self.open(broker)?;
            self.connections.insert(broker, connection);
        }
        Ok(self.connections.get_mut(&broker).expect("it was just inserted"))
    }

    /// Closes the connection to a broker, after it has failed.
    pub fn disconnect(&mut self, broker: i32) {
        self.connections.remove(&broker);
    }

    /// Asks a broker once. Its connection is closed if that fails.
    pub(crate) fn call<Q: ApiRequest>(
        &mut self,
        broker: i32,
        highest: i16,
        request: &Q,
    ) -> Result<Q::Response, ClientError> {
        let answer = self.broker(broker).and_then(|c| c.call(highest, request));
        answer.inspect_err(|_| self.disconnect(broker))
    }

    /// As [`Self::call`], for several brokers at the same time, so that the waits for those that hang
    /// do not add up.
    pub(crate) fn call_each<Q: ApiRequest<Response: Send> + Send>(
        &mut self,
        highest: i16,
        requests: impl IntoIterator<Item = (i32, Q)>,
    ) -> Vec<Result<Q::Response, ClientError>> {
        let calls: Vec<_> = (requests.into_iter())
            .map(|(broker, request)| (broker, self.connections.remove(&broker), request))
            .collect();
        let call = |broker, kept: Option<Connection>, request: Q| {
            let mut connection = kept.map_or_else(|| self.open(broker), Ok)?;
            Ok((connection.call(highest, &request)?, connection))
        };
        let results: Vec<(i32, Result<_, ClientError>)> = thread::scope(|scope| {
            let running: Vec<_> = (calls.into_iter())
                .map(|(broker, kept, request)| scope.spawn(move || (broker, call(broker, kept, request))))
                .collect();
            (running.into_iter())
                .map(|call| call.join().expect("a call does not panic"))
                .collect()
        });
        let keep = |(broker, result): (i32, Result<_, ClientError>)| {
            let (response, connection) = result.inspect_err(|_| _ = self.failed.insert(broker))?;
            self.failed.remove(&broker);
            self.connections.insert(broker, connection);
            Ok(response)
        };
        results.into_iter().map(keep).collect()
    }

    /// Whether the last request to a broker by [`Self::call_each`] has failed.
    pub(crate) fn has_failed(&self, broker: i32) -> bool {
        self.failed.contains(&broker)
    }

    /// The broker that coordinates a group.
    ///
    /// # Errors
    /// [`ClientError::NoCoordinator`], and other [`ClientError`]s.
    pub fn find_coordinator(&mut self, group: &ByteString) -> Result<i32, ClientError> {
        let found = self.find(GROUP_KEY, group, &format!("group {group}"))?;
        found.ok_or_else(|| ClientError::NoCoordinator(group.clone()))
    }

    /// The coordinator of a key, which errors are `about`; `None` if there is none now.
    fn find(&mut self, key_type: i8, key: &ByteString, about: &str) -> Result<Option<i32>, ClientError> {
        let request = FindCoordinatorRequest {
            key: key.clone(),
            key_type,
            ..Default::default()
        };
        self.metadata(Some(&[]))?;
        let found = self.any.call(3, &request)?;
        if is_coordinator_elsewhere(found.error_code) {
            return Ok(None);
        }
        if found.error_message.as_ref().is_none_or(|text| text.is_empty()) {
            check_right(about, found.error_code, Operation::Describe)?;
        }
        ClientError::check_about(about, found.error_code, found.error_message.as_ref())?;
        // Metadata leaves out a broker that is about to be found dead.
        (self.addresses.entry(found.node_id))
            .or_insert_with(|| address::join(&found.host, u16::try_from(found.port).unwrap_or_default()));
        Ok(Some(found.node_id))
    }

    /// Asks the coordinator of a group once. `code` is the error code of a response.
    ///
    /// # Errors
    /// [`ClientError`]. Error codes of the response are left to the caller, except those that stand
    /// for [`ClientError::NoCoordinator`].
    fn try_coordinator<Q: ApiRequest>(
        &mut self,
        group: &ByteString,
        highest: i16,
        request: &Q,
        code: impl Fn(&Q::Response) -> i16,
    ) -> Result<Q::Response, ClientError> {
        let broker = match self.coordinator.take() {
            Some((known, broker)) if known == *group => broker,
            _ => self.find_coordinator(group)?,
        };
        let answer = self.call(broker, highest, request)?;
        if is_coordinator_elsewhere(code(&answer)) {
            return Err(ClientError::NoCoordinator(group.clone()));
        }
        self.coordinator = Some((group.clone(), broker));
        Ok(answer)
    }

    /// As [`Self::try_coordinator`], and again while the coordinator changes.
    ///
    /// # Errors
    /// As [`Self::try_coordinator`].
    pub fn ask_coordinator<Q: ApiRequest>(
        &mut self,
        group: &ByteString,
        highest: i16,
        request: &Q,
        code: impl Fn(&Q::Response) -> i16,
    ) -> Result<Q::Response, ClientError> {
        let mut attempts = Attempts::new(PATIENCE);
        loop {
            match self.try_coordinator(group, highest, request, &code) {
                Err(error) if error.passes() && attempts.wait_next() => {}
                answer => return answer,
            }
        }
    }

    /// As [`Self::ask_coordinator`], for a transactional id.
    pub(crate) fn ask_transaction_coordinator<Q: ApiRequest>(
        &mut self,
        id: &ByteString,
        highest: i16,
        request: &Q,
        code: impl Fn(&Q::Response) -> i16,
    ) -> Result<Q::Response, ClientError> {
        let mut ask = || {
            let broker = self.find(TRANSACTION_KEY, id, &format!("transactional id {id}"))?;
            let answer = self.call(broker.ok_or(ClientError::NoTransactionCoordinator)?, highest, request)?;
            match is_coordinator_elsewhere(code(&answer)) {
                true => Err(ClientError::NoTransactionCoordinator),
                false => Ok(answer),
            }
        };
        let mut attempts = Attempts::new(PATIENCE);
        loop {
            match ask() {
                Err(error) if error.passes() && attempts.wait_next_after(&error) => {}
                answer => return answer,
            }
        }
    }
}

/// Whether an error code means that a group's coordinator is another broker, or not ready yet.
#[must_use]
pub fn is_coordinator_elsewhere(code: i16) -> bool {
    use ResponseError::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator};
    matches!(
        ResponseError::from_code(code),
        Some(CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator)
    )
}

//! A cluster of two brokers in memory, with a clock of its own, around one consumer machine.

use std::{
    collections::{BTreeMap, VecDeque},
    io::{self, IoSlice},
    time::{Duration, Instant},
};

use bytes::{Buf, Bytes, BytesMut};
use bytestring::ByteString;
use millrace_client::{
    Config, Error, Transport,
    assignors::{self, Subscription},
    consumer::{Batch, ConsumerConfig, Event, TopicPartition},
    machines::ConsumerMachine,
    network::{Action, ConnectionId, Endpoint, Machine, Network},
};
use millrace_records::{kafka_batch, writer::BatchWriter};
use millrace_wire::kafka::{
    apis::{Api, SERVED},
    envelope::{self, Decoded},
    errors::ResponseError,
    messages::{
        api_versions::ApiVersion, fetch::*, find_coordinator::*, join_group::*, list_offsets::*, metadata::*,
        offset_commit::*, offset_fetch::*, *,
    },
};
use uuid::Uuid;

use super::{
    script_groups::{Beats, Queue},
    script_sessions::Sessions,
};

pub(super) const TOPIC: &str = "t";
pub(super) const SECOND: Duration = Duration::from_secs(1);

pub(super) fn key(partition: i32) -> TopicPartition {
    TopicPartition::new(TOPIC, partition)
}

/// One partition.
pub(super) struct Log {
    pub(super) leader: i32,
    pub(super) epoch: i32,
    pub(super) start: i64,
    pub(super) end: i64,
    /// The next offset, the leader epoch and the bytes of each batch.
    pub(super) batches: Vec<(i64, i32, Bytes)>,
    /// Producer id and first offset.
    pub(super) aborted: Vec<(i64, i64)>,
    /// The other node's replica, to which the leader sends consumers that name a rack.
    pub(super) follower: Option<Follower>,
}

#[derive(Clone, Copy)]
pub(super) enum Follower {
    InSync,
    /// It has the records before this offset, and refuses later offsets with this error.
    Lags(i64, ResponseError),
    /// It takes its log for the right one, and says that it ends here.
    Diverges(i64),
    /// The metadata says so, and it has no new records.
    OutOfSync,
}

impl Log {
    pub(super) fn new() -> Self {
        Self {
            leader: 1,
            epoch: 0,
            start: 0,
            end: 0,
            batches: Vec::new(),
            aborted: Vec::new(),
            follower: None,
        }
    }

    pub(super) fn append(&mut self, batch: &[u8]) {
        let mut batch = batch.to_vec();
        batch[..8].copy_from_slice(&self.end.to_be_bytes());
        batch[12..16].copy_from_slice(&self.epoch.to_be_bytes());
        self.end += i64::from(kafka_batch::header(&batch).expect("a header").last_offset_delta) + 1;
        self.batches.push((self.end, self.epoch, batch.into()));
    }

    /// Appends a batch whose records have their offset as value, and ten times that as timestamp.
    pub(super) fn write(&mut self, count: i64) {
        self.append(&self.numbered(count).finish((-1, -1, -1)));
    }

    pub(super) fn numbered(&self, count: i64) -> BatchWriter {
        let mut batch = BatchWriter::new(10 * self.end, 0);
        for offset in self.end..self.end + count {
            batch.push(10 * offset, None, Some([&offset.to_be_bytes()[..]]), &[]);
        }
        batch
    }

    /// An unclean election: the log ends at a batch's end.
    pub(super) fn truncate(&mut self, end: i64) {
        self.batches.retain(|(next, ..)| *next <= end);
        (self.end, self.epoch) = (end, self.epoch + 1);
    }

    fn check_leader(&self, node: i32, epoch: i32) -> Result<(), ResponseError> {
        match () {
            () if node != self.leader => Err(ResponseError::NotLeaderOrFollower),
            () if epoch != self.epoch => Err(ResponseError::FencedLeaderEpoch),
            () => Ok(()),
        }
    }

    fn read(&self, node: i32, asked: &FetchPartition, request: &FetchRequest) -> Result<PartitionData, ResponseError> {
        let follower = self.follower.filter(|_| node != self.leader);
        self.check_leader(follower.map_or(node, |_| self.leader), asked.current_leader_epoch)?;
        let mut data = PartitionData {
            high_watermark: self.end,
            ..Default::default()
        };
        match follower {
            None if self.follower.is_some() && !request.rack_id.is_empty() => {
                data.preferred_read_replica = 3 - node;
                return Ok(data);
            }
            None | Some(Follower::InSync) => {}
            Some(Follower::Lags(end, error)) if asked.fetch_offset >= end => return Err(error),
            Some(Follower::Lags(end, _)) => data.high_watermark = end,
            Some(Follower::Diverges(end_offset)) => {
                data.diverging_epoch = EpochEndOffset { epoch: 0, end_offset };
                return Ok(data);
            }
            Some(Follower::OutOfSync) => return Ok(data),
        }
        let known = self
            .batches
            .iter()
            .rfind(|(_, epoch, _)| *epoch <= asked.last_fetched_epoch);
        if let Some(&(end_offset, epoch, _)) = known
            && (epoch < asked.last_fetched_epoch || end_offset < asked.fetch_offset)
        {
            data.diverging_epoch = EpochEndOffset { epoch, end_offset };
            return Ok(data);
        }
        if !(self.start..=self.end).contains(&asked.fetch_offset) {
            return Err(ResponseError::OffsetOutOfRange);
        }
        let mut bytes = Vec::new();
        let mut limit = asked.partition_max_bytes as usize;
        let readable = asked.fetch_offset + 1..=data.high_watermark;
        for (_, _, batch) in self.batches.iter().filter(|(next, ..)| readable.contains(next)) {
            if bytes.is_empty() {
                limit = limit.max(batch.len());
            }
            bytes.extend_from_slice(batch);
            if bytes.len() >= limit {
                // As Kafka does.
                bytes.truncate(limit);
                break;
            }
        }
        data.records = Some(bytes.into());
        let aborted = self
            .aborted
            .iter()
            .map(|&(producer_id, first_offset)| AbortedTransaction {
                producer_id,
                first_offset,
            });
        data.aborted_transactions = (request.isolation_level == 1).then(|| aborted.collect());
        Ok(data)
    }
}

/// The group, as its coordinator sees the one member that is tested.
#[derive(Default)]
pub(super) struct Group {
    pub(super) generation: i32,
    pub(super) member: Option<ByteString>,
    pub(super) is_rebalancing: bool,
    /// Whether a join is held, as if other members were slow.
    pub(super) holds_joins: bool,
    /// The member's share if another member leads; otherwise it leads and is alone.
    pub(super) share: Option<Vec<i32>>,
    /// What the member has said in each join.
    pub(super) joins: Vec<Subscription>,
    /// Offset and leader epoch by partition.
    pub(super) committed: BTreeMap<i32, (i64, i32)>,
}

impl Group {
    fn check(&self, member: &str, generation: i32) -> i16 {
        match () {
            () if self.member.as_deref() != Some(member) => ResponseError::UnknownMemberId.code(),
            () if self.generation != generation => ResponseError::IllegalGeneration.code(),
            () => 0,
        }
    }

    pub(super) fn offset(&self, partition: i32) -> Option<i64> {
        self.committed.get(&partition).map(|(offset, _)| *offset)
    }
}

/// What goes wrong with a request.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Fault {
    /// It is refused with this code.
    Code(ResponseError),
    /// It is carried out, and then the connection closes.
    Close,
    /// It is never answered, nor is anything behind it.
    Silence,
}

struct Connection {
    node: i32,
    input: BytesMut,
    requests: VecDeque<(Decoded, Instant, Option<Fault>)>,
}

pub(super) struct Script<M = ConsumerMachine> {
    pub(super) consumer: M,
    pub(super) now: Instant,
    /// The topic; it does not exist while it has no partitions.
    pub(super) logs: Vec<Log>,
    pub(super) topic_id: Uuid,
    pub(super) group: Group,
    pub(super) beats: Beats,
    pub(super) queue: Queue,
    pub(super) sessions: Sessions,
    pub(super) is_down: bool,
    /// Each is used once, by the next request of its API.
    pub(super) faults: Vec<(Api, Fault)>,
    pub(super) requests: Vec<Api>,
    connections: BTreeMap<ConnectionId, Connection>,
}

impl Script {
    pub(super) fn new(partitions: usize, config: ConsumerConfig) -> Self {
        Self::around(partitions, |network| ConsumerMachine::new(network, config))
    }

    /// A consumer that has subscribed to partitions with `count` records each.
    pub(super) fn subscribed(partitions: usize, count: i64, config: ConsumerConfig) -> Self {
        let mut script = Self::new(partitions, config);
        script.logs.iter_mut().for_each(|log| log.write(count));
        script.consumer.subscribe([TOPIC]).expect("a topic");
        script
    }

    /// The next event within this time.
    pub(super) fn poll(&mut self, time: Duration) -> Option<Result<Event<Batch>, Error>> {
        let end = self.now + time;
        loop {
            let event = self.consumer.poll();
            if event.is_some() || self.now >= end {
                self.run(Duration::ZERO);
                return event;
            }
            self.run(Duration::from_millis(50));
        }
    }

    /// The events until none comes for three seconds, in few words. Neighbouring batches are merged.
    pub(super) fn story(&mut self) -> Vec<String> {
        let mut story: Vec<(String, Vec<i64>)> = Vec::new();
        while let Some(event) = self.poll(3 * SECOND) {
            let (what, offsets) = match event {
                Ok(Event::Data(mut batch)) => (batch.partition().to_string(), offsets(&mut batch)),
                event => (tell(event), Vec::new()),
            };
            match story.last_mut() {
                Some((last, earlier)) if *last == what && !earlier.is_empty() => earlier.extend(offsets),
                _ => story.push((what, offsets)),
            }
            assert!(story.len() < 100, "{story:?}");
        }
        let line = |(what, offsets): (String, Vec<i64>)| {
            if offsets.is_empty() {
                what
            } else {
                format!("{what} {offsets:?}")
            }
        };
        story.into_iter().map(line).collect()
    }

    /// The next event, in few words.
    pub(super) fn next(&mut self) -> String {
        tell(self.poll(60 * SECOND).expect("an event"))
    }
}

impl<M: Machine> Script<M> {
    pub(super) fn around(partitions: usize, build: impl FnOnce(Network) -> Result<M, Error>) -> Self {
        let now = Instant::now();
        let network = Network::new(&Config::new("node:1").transport(Transport::Tcp), now, 1).expect("sound settings");
        Self {
            consumer: build(network).expect("sound settings"),
            now,
            logs: (0..partitions).map(|_| Log::new()).collect(),
            topic_id: Uuid::from_u128(1),
            group: Group::default(),
            beats: Beats::default(),
            queue: Queue::default(),
            sessions: Sessions::default(),
            is_down: false,
            faults: Vec::new(),
            requests: Vec::new(),
            connections: BTreeMap::new(),
        }
    }

    pub(super) fn count(&self, api: Api) -> usize {
        self.requests.iter().filter(|sent| **sent == api).count()
    }

    /// Lets time pass without a poll.
    pub(super) fn run(&mut self, time: Duration) {
        let end = self.now + time;
        for _ in 0..1_000_000 {
            self.consumer.step(self.now);
            if self.exchange() {
                continue;
            }
            if self.now >= end {
                return;
            }
            let next = self.consumer.next_step().unwrap_or(end);
            assert!(next > self.now, "a deadline that has passed would make a driver spin");
            // Fetches that wait end on the cluster's time.
            self.now = next.min(end).min(self.now + Duration::from_millis(50));
        }
        panic!("the consumer sends without end");
    }

    pub(super) fn close_all(&mut self) {
        for (id, _) in std::mem::take(&mut self.connections) {
            self.consumer
                .network()
                .failed(id, io::ErrorKind::ConnectionReset.into());
        }
    }

    /// Carries bytes both ways. False if nothing has happened.
    fn exchange(&mut self) -> bool {
        let mut is_busy = false;
        while let Some(action) = self.consumer.network().next_action() {
            is_busy = true;
            match action {
                Action::Connect { connection, .. } if self.is_down => {
                    self.consumer
                        .network()
                        .failed(connection, io::ErrorKind::ConnectionRefused.into());
                }
                Action::Connect {
                    connection,
                    endpoint: Endpoint::Tcp(address),
                } => {
                    let accepted = Connection {
                        node: address["node:".len()..].parse().expect("the port is the node"),
                        input: BytesMut::new(),
                        requests: VecDeque::new(),
                    };
                    self.connections.insert(connection, accepted);
                    self.consumer.network().connected(connection);
                }
                Action::Close { connection } => _ = self.connections.remove(&connection),
                _ => panic!("only TCP is offered"),
            }
        }
        for (id, mut connection) in std::mem::take(&mut self.connections) {
            is_busy |= self.receive(id, &mut connection);
            let mut is_open = true;
            while let Some((request, since, fault)) = connection.requests.front()
                && *fault != Some(Fault::Silence)
                && let Some(response) = self.respond(connection.node, request, *since, *fault)
            {
                is_busy = true;
                if *fault == Some(Fault::Close) {
                    self.consumer
                        .network()
                        .failed(id, io::ErrorKind::ConnectionReset.into());
                    is_open = false;
                    break;
                }
                self.consumer.network().receive(id, &response);
                connection.requests.pop_front();
            }
            if is_open {
                self.connections.insert(id, connection);
            }
        }
        is_busy
    }

    fn receive(&mut self, id: ConnectionId, connection: &mut Connection) -> bool {
        let network = self.consumer.network();
        let has_sent = network.has_unsent(id);
        while network.has_unsent(id) {
            let mut slices = [IoSlice::new(&[])];
            network.unsent(id, &mut slices);
            connection.input.extend_from_slice(&slices[0]);
            let len = slices[0].len();
            network.sent(id, len);
        }
        while !connection.input.is_empty() {
            let len = connection.input.get_u32() as usize;
            let frame = connection.input.split_to(len).freeze();
            let request = envelope::check(frame)
                .and_then(envelope::Checked::decode)
                .expect("a request");
            // The end of a session reads nothing, so it is neither counted nor given a fault.
            if matches!(&request.body, Body::Fetch(fetch) if fetch.session_id != 0 && fetch.session_epoch < 0) {
                connection.requests.push_back((request, self.now, None));
                continue;
            }
            self.requests.push(request.api);
            let fault = self.faults.iter().position(|(api, _)| *api == request.api);
            let fault = fault.map(|at| self.faults.remove(at).1);
            connection.requests.push_back((request, self.now, fault));
        }
        has_sent
    }

    /// The response; `None` while the request is held.
    fn respond(&mut self, node: i32, request: &Decoded, since: Instant, fault: Option<Fault>) -> Option<BytesMut> {
        fn encode<Q: ApiRequest>(_: &Q, request: &Decoded, response: Q::Response) -> Option<BytesMut> {
            Some(
                envelope::encode::<Q>(&response, request.version, request.correlation_id)
                    .expect("a response")
                    .bytes,
            )
        }
        let refusal = match fault {
            Some(Fault::Code(error)) => Err(error),
            _ => Ok(()),
        };
        let refused = refusal.err().map(ResponseError::code);
        match &request.body {
            Body::ApiVersions(body) => {
                let api_keys = SERVED.iter().map(|served| ApiVersion {
                    api_key: served.api as i16,
                    min_version: served.min,
                    max_version: served.max,
                });
                let response = ApiVersionsResponse {
                    api_keys: api_keys.collect(),
                    ..Default::default()
                };
                encode(body, request, response)
            }
            Body::SaslHandshake(body) => {
                let response = SaslHandshakeResponse {
                    error_code: ResponseError::IllegalSaslState.code(),
                    mechanisms: Vec::new(),
                };
                encode(body, request, response)
            }
            Body::Metadata(body) => encode(body, request, self.metadata(body)),
            Body::FindCoordinator(body) => encode(body, request, find_coordinator(body, request.version)),
            Body::Fetch(body) => {
                let may_wait = self.now < since + Duration::from_millis(body.max_wait_ms as u64);
                let mut sessions = std::mem::take(&mut self.sessions);
                let response = sessions.fetch(node, body, refusal, may_wait, |topic_id, asked| {
                    refusal
                        .and(self.log(topic_id, asked.partition))?
                        .read(node, asked, body)
                });
                self.sessions = sessions;
                encode(body, request, response?)
            }
            Body::ListOffsets(body) => encode(body, request, self.list_offsets(node, body, refusal)),
            Body::JoinGroup(body) => encode(body, request, self.join(body, refused)?),
            Body::SyncGroup(body) => {
                let share = self
                    .group
                    .share
                    .as_ref()
                    .map(|share| [(TOPIC.into(), share.iter().copied().collect())].into());
                let own = body.assignments.first().map(|own| own.assignment.clone());
                let response = SyncGroupResponse {
                    error_code: refused.unwrap_or(self.group.check(&body.member_id, body.generation_id)),
                    assignment: share.as_ref().map(assignors::encode).or(own).unwrap_or_default(),
                    ..Default::default()
                };
                encode(body, request, response)
            }
            Body::Heartbeat(body) => {
                let error_code = match refused.unwrap_or(self.group.check(&body.member_id, body.generation_id)) {
                    0 if self.group.is_rebalancing => ResponseError::RebalanceInProgress.code(),
                    code => code,
                };
                let throttle_time_ms = 0;
                encode(
                    body,
                    request,
                    HeartbeatResponse {
                        error_code,
                        throttle_time_ms,
                    },
                )
            }
            Body::LeaveGroup(body) => {
                self.group.member.take_if(|member| *member == body.members[0].member_id);
                encode(body, request, LeaveGroupResponse::default())
            }
            Body::ConsumerGroupHeartbeat(body) => {
                let response = self.beats.of_consumer(body, self.topic_id, refused);
                self.group.member = (self.beats.epoch > 0).then(|| body.member_id.clone());
                encode(body, request, response)
            }
            Body::ShareGroupHeartbeat(body) => {
                encode(body, request, self.beats.of_worker(body, self.topic_id, refused))
            }
            Body::ShareFetch(body) => {
                let may_wait = self.now < since + Duration::from_millis(body.max_wait_ms as u64);
                let response = self
                    .queue
                    .fetch(node, body, &self.logs, self.topic_id, refused, may_wait);
                encode(body, request, response?)
            }
            Body::ShareAcknowledge(body) => {
                encode(body, request, self.queue.acknowledge(node, body, &self.logs, refused))
            }
            Body::OffsetCommit(body) => encode(body, request, self.commit(body, refused)),
            Body::OffsetFetch(body) => encode(body, request, self.committed(body, refused)),
            other => panic!("a consumer has sent {other:?}"),
        }
    }

    fn metadata(&self, request: &MetadataRequest) -> MetadataResponse {
        let broker = |node_id| MetadataResponseBroker {
            node_id,
            host: "node".into(),
            port: node_id,
            rack: None,
        };
        let partitions = (0..)
            .zip(&self.logs)
            .map(|(partition_index, log)| MetadataResponsePartition {
                partition_index,
                leader_id: log.leader,
                leader_epoch: log.epoch,
                isr_nodes: match log.follower {
                    None | Some(Follower::OutOfSync) => vec![log.leader],
                    Some(_) => vec![1, 2],
                },
                ..Default::default()
            });
        let topic = |asked: &MetadataRequestTopic| {
            let mut topic = MetadataResponseTopic {
                name: asked.name.clone(),
                error_code: ResponseError::UnknownTopicOrPartition.code(),
                ..Default::default()
            };
            if (asked.name.as_deref() == Some(TOPIC) || asked.topic_id == self.topic_id) && !self.logs.is_empty() {
                topic.name = Some(TOPIC.into());
                (topic.error_code, topic.topic_id, topic.partitions) = (0, self.topic_id, partitions.clone().collect());
            }
            topic
        };
        let all = [MetadataRequestTopic {
            name: Some(TOPIC.into()),
            ..Default::default()
        }];
        let all = &all[..usize::from(!self.logs.is_empty())];
        MetadataResponse {
            brokers: vec![broker(1), broker(2)],
            topics: request.topics.as_deref().unwrap_or(all).iter().map(topic).collect(),
            ..Default::default()
        }
    }

    fn log(&self, topic_id: Uuid, partition: i32) -> Result<&Log, ResponseError> {
        let log = self.logs.get(partition as usize).filter(|_| topic_id == self.topic_id);
        log.ok_or(ResponseError::UnknownTopicId)
    }

    fn list_offsets(
        &self,
        node: i32,
        request: &ListOffsetsRequest,
        refusal: Result<(), ResponseError>,
    ) -> ListOffsetsResponse {
        let partitions = request.topics[0].partitions.iter().map(|asked| {
            let found = refusal
                .and(self.log(self.topic_id, asked.partition_index))
                .and_then(|log| {
                    log.check_leader(node, asked.current_leader_epoch)?;
                    Ok(match asked.timestamp {
                        -2 => log.start,
                        -1 => log.end,
                        time => (log.start..log.end).find(|offset| 10 * offset >= time).unwrap_or(-1),
                    })
                });
            ListOffsetsPartitionResponse {
                partition_index: asked.partition_index,
                error_code: found.err().map_or(0, ResponseError::code),
                offset: found.unwrap_or(-1),
                ..Default::default()
            }
        });
        let topic = ListOffsetsTopicResponse {
            name: TOPIC.into(),
            partitions: partitions.collect(),
        };
        ListOffsetsResponse {
            topics: vec![topic],
            ..Default::default()
        }
    }

    fn join(&mut self, request: &JoinGroupRequest, refused: Option<i16>) -> Option<JoinGroupResponse> {
        let group = &mut self.group;
        let mut response = JoinGroupResponse {
            protocol_name: Some(request.protocols[0].name.clone()),
            member_id: request.member_id.clone(),
            ..Default::default()
        };
        if let Some(code) = refused {
            response.error_code = code;
        } else if request.member_id.is_empty() {
            response.member_id = group
                .member
                .insert(format!("member-{}", self.requests.len()).into())
                .clone();
            response.error_code = ResponseError::MemberIdRequired.code();
        } else if group.member.as_ref() != Some(&request.member_id) {
            response.error_code = ResponseError::UnknownMemberId.code();
        } else if group.holds_joins {
            return None;
        } else {
            let metadata = request.protocols[0].metadata.clone();
            group
                .joins
                .push(assignors::read_subscription(metadata.clone()).expect("a subscription"));
            (group.generation, group.is_rebalancing) = (group.generation + 1, false);
            response.generation_id = group.generation;
            if group.share.is_none() {
                response.leader = request.member_id.clone();
                response.members.push(JoinGroupResponseMember {
                    member_id: request.member_id.clone(),
                    group_instance_id: request.group_instance_id.clone(),
                    metadata,
                });
            }
        }
        Some(response)
    }

    fn commit(&mut self, request: &OffsetCommitRequest, refused: Option<i16>) -> OffsetCommitResponse {
        let (topic, generation) = (&request.topics[0], request.generation_id_or_member_epoch);
        let error_code = refused.unwrap_or(match () {
            () if topic.topic_id != self.topic_id => ResponseError::UnknownTopicId.code(),
            () if generation == -1 && self.group.member.is_none() => 0,
            () if self.beats.epoch > 0 && generation == self.beats.epoch => 0,
            () if self.beats.epoch > 0 => ResponseError::StaleMemberEpoch.code(),
            () => self.group.check(&request.member_id, generation),
        });
        let partitions = topic.partitions.iter().map(|asked| {
            if error_code == 0 {
                let committed = (asked.committed_offset, asked.committed_leader_epoch);
                self.group.committed.insert(asked.partition_index, committed);
            }
            OffsetCommitResponsePartition {
                partition_index: asked.partition_index,
                error_code,
            }
        });
        let topic = OffsetCommitResponseTopic {
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
            ..Default::default()
        };
        OffsetCommitResponse {
            topics: vec![topic],
            ..Default::default()
        }
    }

    fn committed(&self, request: &OffsetFetchRequest, refused: Option<i16>) -> OffsetFetchResponse {
        let asked = request
            .topics
            .iter()
            .flatten()
            .flat_map(|topic| &topic.partition_indexes);
        let partitions = asked.map(|index| {
            let (committed_offset, committed_leader_epoch) =
                self.group.committed.get(index).copied().unwrap_or((-1, -1));
            OffsetFetchResponsePartition {
                partition_index: *index,
                committed_offset,
                committed_leader_epoch,
                error_code: refused.unwrap_or(0),
                metadata: None,
            }
        });
        let topic = OffsetFetchResponseTopic {
            name: TOPIC.into(),
            partitions: partitions.collect(),
        };
        OffsetFetchResponse {
            topics: vec![topic],
            ..Default::default()
        }
    }
}

fn find_coordinator(request: &FindCoordinatorRequest, version: i16) -> FindCoordinatorResponse {
    let mut response = FindCoordinatorResponse::default();
    if version < 4 {
        (response.node_id, response.host, response.port) = (2, "node".into(), 2);
    }
    response
        .coordinators
        .extend(request.coordinator_keys.iter().map(|key| Coordinator {
            key: key.clone(),
            node_id: 2,
            host: "node".into(),
            port: 2,
            ..Default::default()
        }));
    response
}

/// The offsets of a batch that [`Log::write`] has written. The values must be theirs.
pub(super) fn offsets(batch: &mut Batch) -> Vec<i64> {
    let mut offsets = Vec::new();
    while let Some(record) = batch.next_record() {
        let record = record.expect("a sound record");
        assert_eq!(record.value(), Some(&record.offset().to_be_bytes()[..]));
        assert_eq!(record.timestamp(), 10 * record.offset());
        offsets.push(record.offset());
    }
    offsets
}

fn tell(event: Result<Event<Batch>, Error>) -> String {
    let indexes = |partitions: Vec<TopicPartition>| partitions.iter().map(|key| key.partition).collect::<Vec<_>>();
    match event {
        Ok(Event::Data(mut batch)) => format!("{} {:?}", batch.partition().clone(), offsets(&mut batch)),
        Ok(Event::Assigned(partitions)) => format!("assigned {:?}", indexes(partitions)),
        Ok(Event::Revoked(partitions)) => format!("revoked {:?}", indexes(partitions)),
        Ok(Event::Lost(partitions)) => format!("lost {:?}", indexes(partitions)),
        Ok(Event::Moved {
            partition,
            offset,
            cause,
        }) => format!("{partition} at {offset}: {cause:?}"),
        Ok(other) => format!("{other:?}"),
        Err(error) => error.to_string(),
    }
}

//! Blocking requests to the coordinators of groups, which are found again when they move.

use std::{
    collections::{HashMap, hash_map::Entry},
    net::TcpStream,
    thread,
    time::Instant,
};

use bytestring::ByteString;
use millrace_client::requests::wire::{self, WireError};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        ApiRequest, ConsumerGroupDescribeRequest, FindCoordinatorRequest, MetadataRequest, OffsetCommitRequest,
        ShareGroupDescribeRequest,
        consumer_group_describe::DescribedGroup,
        offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    },
};

use crate::{
    Outcome,
    features::client::{BACKOFF, PATIENCE, RETRIABLE},
};

/// One connection to each node, for any number of groups.
pub(crate) struct Coordinators {
    /// Each node's id and address. The first is asked for coordinators.
    nodes: Vec<(i32, String)>,
    streams: HashMap<i32, TcpStream>,
    /// The node that was last named for each group.
    named: HashMap<ByteString, i32>,
}

/// Why a request has to be sent again, or cannot succeed.
enum Setback {
    Wire(WireError),
    Code(i16),
}

impl Coordinators {
    pub(crate) fn new(address: &str) -> Outcome<Self> {
        let request = MetadataRequest {
            topics: Some(Vec::new()),
            ..Default::default()
        };
        let brokers = wire::call(&mut wire::connect(address)?, 5, &request)?.brokers;
        if brokers.is_empty() {
            return Err(format!("{address} names no brokers").into());
        }
        let nodes = brokers.iter().map(|b| (b.node_id, format!("{}:{}", b.host, b.port)));
        Ok(Self {
            nodes: nodes.collect(),
            streams: HashMap::new(),
            named: HashMap::new(),
        })
    }

    /// The node that served the group's last request.
    pub(crate) fn node_of(&self, group: &ByteString) -> Option<i32> {
        self.named.get(group).copied()
    }

    /// Repeats a request until the error code that `code_of` finds in the response is 0.
    pub(crate) fn call<Q: ApiRequest>(
        &mut self,
        group: &ByteString,
        version: i16,
        request: &Q,
        code_of: impl Fn(&Q::Response) -> i16,
    ) -> Outcome<Q::Response> {
        let began = Instant::now();
        loop {
            let setback = match self.find(group).and_then(|node| self.send(node, version, request)) {
                Ok(response) if code_of(&response) == 0 => return Ok(response),
                Ok(response) => Setback::Code(code_of(&response)),
                Err(setback) => setback,
            };
            let (is_retriable, cause) = match setback {
                Setback::Wire(error) => (
                    matches!(error, WireError::Connect { .. } | WireError::Io(_)),
                    error.to_string(),
                ),
                Setback::Code(code) => (
                    RETRIABLE.contains(&code),
                    ResponseError::from_code(code).map_or_else(|| format!("error {code}"), |e| e.to_string()),
                ),
            };
            if !is_retriable || began.elapsed() > PATIENCE {
                return Err(format!("{:?} for group {group} failed: {cause}", Q::KEY).into());
            }
            self.named.remove(group);
            thread::sleep(BACKOFF);
        }
    }

    fn find(&mut self, group: &ByteString) -> Result<i32, Setback> {
        if let Some(node) = self.node_of(group) {
            return Ok(node);
        }
        let request = FindCoordinatorRequest {
            key: group.clone(),
            ..Default::default()
        };
        let found = self.send(self.nodes[0].0, 2, &request);
        let found = found.inspect_err(|_| self.nodes.rotate_left(1))?;
        if found.error_code != 0 {
            return Err(Setback::Code(found.error_code));
        }
        if self.nodes.iter().all(|(id, _)| *id != found.node_id) {
            (self.nodes).push((found.node_id, format!("{}:{}", found.host, found.port)));
        }
        self.named.insert(group.clone(), found.node_id);
        Ok(found.node_id)
    }

    fn send<Q: ApiRequest>(&mut self, node: i32, version: i16, request: &Q) -> Result<Q::Response, Setback> {
        let stream = match self.streams.entry(node) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let (_, address) = self.nodes.iter().find(|(id, _)| *id == node).expect("a known node");
                entry.insert(wire::connect(address).map_err(Setback::Wire)?)
            }
        };
        wire::call(stream, version, request).map_err(|error| {
            self.streams.remove(&node);
            // One failed request tells of all the node's groups.
            self.named.retain(|_, named| *named != node);
            Setback::Wire(error)
        })
    }

    /// Commits an offset of partition 0, as a member with its epoch.
    pub(crate) fn commit(
        &mut self,
        group: &ByteString,
        (member, epoch): (&str, i32),
        topic: &ByteString,
        offset: i64,
    ) -> Outcome<()> {
        let request = OffsetCommitRequest {
            group_id: group.clone(),
            generation_id_or_member_epoch: epoch,
            member_id: member.into(),
            topics: vec![OffsetCommitRequestTopic {
                name: topic.clone(),
                partitions: vec![OffsetCommitRequestPartition {
                    committed_offset: offset,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        self.call(group, 9, &request, |response| {
            let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            partitions.next().map_or(-1, |partition| partition.error_code)
        })?;
        Ok(())
    }

    /// Describes a consumer group.
    pub(super) fn describe(&mut self, group: &ByteString) -> Outcome<DescribedGroup> {
        let request = ConsumerGroupDescribeRequest {
            group_ids: vec![group.clone()],
            ..Default::default()
        };
        let mut response = self.call(group, 0, &request, |r| r.groups.first().map_or(-1, |g| g.error_code))?;
        Ok(response.groups.swap_remove(0))
    }

    /// Whether a consumer group is stable and has so many members.
    pub(super) fn is_stable(&mut self, group: &ByteString, members: usize) -> Outcome<bool> {
        let found = self.describe(group)?;
        Ok(found.group_state == "Stable" && found.members.len() == members)
    }

    /// How many members of a share group have an assignment. None has before the group exists.
    pub(super) fn assigned_workers(&mut self, group: &ByteString) -> Outcome<usize> {
        let request = ShareGroupDescribeRequest {
            group_ids: vec![group.clone()],
            ..Default::default()
        };
        let response = self.call(group, 1, &request, |r| match r.groups.first() {
            Some(group) if group.error_code == ResponseError::GroupIdNotFound.code() => 0,
            group => group.map_or(-1, |g| g.error_code),
        })?;
        let members = response.groups.iter().flat_map(|group| &group.members);
        Ok(members.filter(|m| !m.assignment.topic_partitions.is_empty()).count())
    }
}

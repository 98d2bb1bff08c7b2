//! Rows of the members of groups.

use std::{io::Write, net::TcpStream};

use bytes::Bytes;
use bytestring::ByteString;
use millrace_client::{Config, ShareConfig, ShareConsumer, Transport, requests::wire};
use millrace_net::kafka::messages::{
    ApiRequest, FindCoordinatorRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest,
    join_group::JoinGroupRequestProtocol, sync_group::SyncGroupRequestAssignment,
};

use super::{
    requests::{Appender, check, eventually},
    site::Site,
};
use crate::{
    Outcome,
    features::{
        client::{GROUP, PATIENCE, set},
        unique_name,
    },
};

const JOIN: i16 = 5;
const SYNC: i16 = 3;
const MEMBER_ID_REQUIRED: i16 = 79;

/// A member of a classic group, on a connection of its own.
struct ClassicMember {
    stream: TcpStream,
    join: JoinGroupRequest,
}

impl ClassicMember {
    /// One that has its id. A rebalance waits for it.
    fn new(address: &str, group: &ByteString) -> Outcome<Self> {
        let mut stream = wire::connect(address)?;
        let mut join = JoinGroupRequest {
            group_id: group.clone(),
            session_timeout_ms: 120_000,
            rebalance_timeout_ms: 120_000,
            protocol_type: "bench".into(),
            protocols: vec![JoinGroupRequestProtocol {
                name: "plain".into(),
                metadata: Bytes::new(),
            }],
            ..Default::default()
        };
        join.member_id = eventually(|| {
            let response = wire::call(&mut stream, JOIN, &join)?;
            check("the error of a first join", response.error_code, MEMBER_ID_REQUIRED)?;
            Ok(response.member_id)
        })?;
        Ok(Self { stream, join })
    }

    fn receive<Q: ApiRequest>(&mut self, version: i16) -> Outcome<Q::Response> {
        let mut frame = Vec::new();
        wire::answer(&mut self.stream, &mut frame)?;
        Ok(wire::response::<Q>(frame.into(), version)?)
    }

    /// Only the leader has been told of the members, and so assigns something.
    fn send_sync(&mut self, joined: &JoinGroupResponse) -> Outcome<()> {
        let assignments = joined.members.iter().map(|member| SyncGroupRequestAssignment {
            member_id: member.member_id.clone(),
            assignment: Bytes::from_static(b"a share"),
        });
        let request = SyncGroupRequest {
            group_id: self.join.group_id.clone(),
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            assignments: assignments.collect(),
            ..Default::default()
        };
        Ok(self.stream.write_all(&wire::request(SYNC, &request)?)?)
    }
}

/// All join with a new subscription, so that any of them starts the rebalance.
fn rebalance_once(members: &mut [ClassicMember], subscription: u8) -> Outcome<()> {
    for member in &mut *members {
        member.join.protocols[0].metadata = vec![subscription].into();
        member.stream.write_all(&wire::request(JOIN, &member.join)?)?;
    }
    for member in &mut *members {
        let joined = member.receive::<JoinGroupRequest>(JOIN)?;
        check("the error of a join", joined.error_code, 0)?;
        member.send_sync(&joined)?;
    }
    members.iter_mut().try_for_each(|member| {
        let synced = member.receive::<SyncGroupRequest>(SYNC)?;
        check("a sync", (synced.error_code, synced.assignment.is_empty()), (0, false))
    })
}

pub(super) fn rebalance(site: &mut Site, count: u32) -> Outcome<()> {
    // Without a delay, Kafka would found the group with its first member alone.
    site.start(1, &["group.initial.rebalance.delay.ms=500"])?;
    let group = unique_name();
    // This makes the broker create its topic of offsets.
    let find = FindCoordinatorRequest {
        key: group.clone(),
        ..Default::default()
    };
    wire::call(&mut wire::connect(&site.address)?, 2, &find)?;
    let members = (0..count).map(|_| ClassicMember::new(&site.address, &group));
    let mut members: Vec<ClassicMember> = members.collect::<Outcome<_>>()?;
    rebalance_once(&mut members, 0)?;
    site.time(|_| (1..=3).try_for_each(|subscription| rebalance_once(&mut members, subscription)))?;
    members.iter_mut().try_for_each(|member| {
        let request = LeaveGroupRequest {
            group_id: group.clone(),
            member_id: member.join.member_id.clone(),
            ..Default::default()
        };
        check(
            "the error of leaving",
            wire::call(&mut member.stream, 2, &request)?.error_code,
            0,
        )
    })
}

pub(super) fn lone_jobs(site: &mut Site, partitions: u32) -> Outcome<()> {
    const JOBS: usize = 500;
    site.start(1, &[])?;
    let topic = site.topic(partitions, 1, &[])?;
    let group = unique_name();
    set(&site.address, GROUP, &group, "share.auto.offset.reset", "earliest")?;
    let config = Config::new(&site.address).transport(Transport::Tcp);
    let mut worker: ShareConsumer = ShareConsumer::new(&config, ShareConfig::new(&*group))?;
    worker.subscribe([&*topic])?;
    let mut appender = Appender::of_lone_record(&site.address, &topic)?;
    let mut pass_one = |_| -> Outcome<()> {
        appender.append(1)?;
        let mut batch = worker.recv_batch(PATIENCE)?.ok_or("a job has not arrived")?;
        let (_, lease) = batch.next_record().ok_or("a batch has no job")??;
        lease.accept();
        Ok(())
    };
    // The first jobs wait for the assignment, and for the state of the partitions.
    (0..JOBS / 10).try_for_each(&mut pass_one)?;
    site.time(|_| (0..JOBS).try_for_each(pass_one))?;
    Ok(worker.close(PATIENCE)?)
}

//! Consumer, share and streams groups, told through the state machine's inputs and outputs. Time is
//! a number.

mod consumers;
mod histories;
mod migration;
mod offsets;
mod shares;
mod sizes;
mod storage;
pub(crate) mod streams;

use std::{collections::HashMap, sync::Arc};

use bytes::{Buf, BufMut, Bytes};
use millrace_cluster::{
    group::{
        Coordinator, GroupConfig, GroupError, GroupMemory, Output, ReplyId,
        classic::Group,
        coordinator::{Caller, Join, Joined, Synced},
        modern::{Assignment, Heartbeat, HeartbeatResponse, HeartbeatResult, Job, MayDescribe, ModernGroup},
        settings::GroupSettings,
    },
    metadata::{Image, MetadataRecord, NodeId, PartitionImage},
};
use uuid::Uuid;

pub(crate) type Record = (Bytes, Option<Bytes>);

const SESSION_MS: i64 = 45_000;
const REBALANCE_MS: i32 = 300_000;

/// The id of a topic follows from the first letter of its name, and a number after that.
pub(crate) fn id_of(topic: &str) -> Uuid {
    let number: u128 = topic[1..].parse().unwrap_or(0);
    Uuid::from_u128(u128::from_be_bytes([topic.as_bytes()[0]; 16]) + number)
}

/// Partitions of the topic `t`.
pub(crate) fn of_t(partitions: &[i32]) -> Assignment {
    let topic = (!partitions.is_empty()).then(|| (id_of("t"), partitions.to_vec()));
    topic.into_iter().collect()
}

fn count(assignment: &Assignment) -> usize {
    assignment.values().map(Vec::len).sum()
}

fn config(members: usize) -> GroupConfig {
    GroupConfig {
        min_session_timeout_ms: 1,
        max_session_timeout_ms: 60_000,
        initial_rebalance_delay_ms: 0,
        max_size: 100,
        memory_max: GroupMemory {
            members,
            offsets: 1 << 20,
        },
        metadata_max_bytes: 10,
        offsets_retention_ms: 1_000_000,
    }
}

/// One coordinator with the group `g`, its log, and a driver.
pub(crate) struct Story {
    pub(crate) groups: Coordinator,
    pub(crate) now: i64,
    pub(crate) log: Vec<Record>,
    image: Image,
    settings: Arc<GroupSettings>,
    may_describe: MayDescribe,
    /// Whether the log refuses the records of consumer and share groups.
    is_refusing: bool,
    next: ReplyId,
    answers: HashMap<ReplyId, Output>,
}

impl Story {
    /// With the topic `t`, and no assignment interval.
    pub(crate) fn new(partitions: u32) -> Self {
        let mut story = Self {
            groups: Coordinator::new(config(1 << 30)),
            now: 1_700_000_000_000,
            log: Vec::new(),
            image: Image::default(),
            settings: Arc::default(),
            may_describe: Arc::new(|_, _| true),
            is_refusing: false,
            next: 0,
            answers: HashMap::new(),
        };
        story.set().consumer.assignment_interval_ms = 0;
        story.set().share.assignment_interval_ms = 0;
        story.topic("t", partitions);
        story
    }

    fn set(&mut self) -> &mut GroupSettings {
        Arc::make_mut(&mut self.settings)
    }

    /// Creates a topic, or lets it grow.
    pub(crate) fn topic(&mut self, name: &str, partitions: u32) {
        let id = *id_of(name).as_bytes();
        let mut records = vec![MetadataRecord::Topic { id, name: name.into() }];
        records.extend((0..partitions).map(|partition| MetadataRecord::Partition {
            topic: id,
            partition,
            state: PartitionImage::new(vec![NodeId(1)]),
        }));
        self.image.extend(&records);
        self.groups.set_image(&self.image);
    }

    fn delete_topic(&mut self, name: &str) {
        let id = *id_of(name).as_bytes();
        self.image.extend(&[MetadataRecord::RemoveTopic { id }]);
        self.groups.set_image(&self.image);
    }

    fn group(&self) -> &Group {
        self.groups.group("g").expect("the group exists")
    }

    fn modern(&self) -> &ModernGroup {
        self.group().modern().expect("it is not classic")
    }

    fn state(&self) -> &'static str {
        self.group().state_name()
    }

    pub(crate) fn snapshot(&self) -> Vec<Record> {
        self.groups.snapshot(&self.groups.ids())
    }

    /// Carries out the outputs. `takes` says whether the log confirms a batch, and whether it keeps
    /// it.
    fn drain_with(&mut self, mut takes: impl FnMut() -> (bool, bool)) {
        let outputs: Vec<Output> = std::iter::from_fn(|| self.groups.poll_output()).collect();
        let mut is_refused = false;
        for mut output in outputs {
            if is_refused {
                output.revoke();
            }
            match output {
                Output::Persist {
                    group,
                    records,
                    has_new_static_id: is_essential,
                } => {
                    let (is_confirmed, is_kept) = if is_essential { takes() } else { (true, true) };
                    self.log.extend(records.into_iter().filter(|_| is_kept));
                    if !is_confirmed {
                        self.groups.static_id_refused(&group);
                        is_refused = true;
                    }
                }
                Output::Joined(_, reply, _) | Output::Synced(_, reply, _) | Output::Heartbeat(_, reply, _) => {
                    assert!(self.answers.insert(reply, output).is_none(), "answered twice");
                }
            }
        }
    }

    pub(crate) fn drain(&mut self) {
        let takes = !self.is_refusing;
        self.drain_with(|| (takes, takes));
        let held = |bytes: fn(&Group) -> usize| self.groups.groups().map(bytes).sum::<usize>();
        let (members, offsets) = (held(Group::members_bytes), held(Group::offsets_bytes));
        assert_eq!(self.groups.taken(), GroupMemory { members, offsets });
    }

    fn pass(&mut self, ms: i64) {
        self.now += ms;
        self.groups.tick(self.now);
        self.drain();
    }

    fn finish(&mut self, job: Job) {
        match job {
            Job::Assign(job) => self.groups.assigned(job.run(), self.now),
            Job::Resolve(job) => self.groups.resolved(job.run(), self.now),
            Job::ShareState(work) => self.groups.share_work_done(&work, &[], self.now),
        }
    }

    pub(crate) fn run_jobs(&mut self) {
        while let Some(job) = self.groups.poll_job() {
            self.finish(job);
            self.drain();
        }
    }

    /// A new coordinator loads the log.
    pub(crate) fn fail_over(&mut self) {
        self.groups.unload();
        assert_eq!(self.groups.taken(), GroupMemory::default());
        self.drain();
        self.groups = self.groups.sibling();
        for (key, value) in &self.log {
            assert!(self.groups.load_stored(None, key, value.as_deref(), self.now));
        }
        self.groups.configure(|_| Arc::clone(&self.settings));
        self.groups.loaded(self.now);
        self.drain();
    }

    /// Hands over a heartbeat as the driver does. The outputs are not carried out yet.
    fn begin(&mut self, mut heartbeat: Heartbeat) -> ReplyId {
        self.next += 1;
        heartbeat.settings = Arc::clone(&self.settings);
        let deadline = self.groups.next_deadline();
        match self.groups.quick_heartbeat(&heartbeat, self.now) {
            Some(answer) => {
                assert_eq!(self.groups.next_deadline(), deadline);
                let answer = Output::Heartbeat(heartbeat.group, self.next, answer);
                self.answers.insert(self.next, answer);
            }
            None => (self.groups).member_heartbeat(&"user".into(), &self.may_describe, self.next, &heartbeat, self.now),
        }
        self.next
    }

    pub(crate) fn send(&mut self, heartbeat: Heartbeat) -> HeartbeatResult {
        let reply = self.begin(heartbeat);
        self.drain();
        match self.answers.remove(&reply) {
            Some(Output::Heartbeat(_, _, answer)) => answer,
            other => panic!("{other:?}"),
        }
    }

    /// The client sends its next heartbeat, with all fields after NOT_COORDINATOR, and does at once what the response
    /// says.
    pub(crate) fn beat(&mut self, client: &mut Client) -> HeartbeatResponse {
        let mut result = self.send(client.heartbeat());
        if result == refused(GroupError::NotCoordinator) {
            result = self.send(client.at(client.epoch()));
        }
        let response = result.expect("it is accepted");
        client.follow(&response);
        response
    }

    /// Runs heartbeats and jobs until nothing changes any more.
    pub(crate) fn settle(&mut self, clients: &mut [&mut Client]) {
        for _ in 0..6 {
            clients.iter_mut().for_each(|client| _ = self.beat(client));
            self.run_jobs();
        }
        assert_eq!(self.state(), "Stable");
    }

    /// JoinGroup of a cooperative consumer of `t` that owns these partitions.
    fn begin_join(&mut self, id: &str, owned: &[i32], change: impl FnOnce(&mut Join)) -> ReplyId {
        self.next += 1;
        let mut join = Join {
            group: "g".into(),
            member_id: id.into(),
            instance_id: None,
            client_id: "old".into(),
            client_host: "/host".into(),
            session_timeout_ms: SESSION_MS as i32,
            rebalance_timeout_ms: REBALANCE_MS,
            protocol_type: "consumer".into(),
            protocols: vec![("cooperative-sticky".into(), subscription(owned))].into(),
            require_member_id: false,
            knows_skip_assignment: true,
            new_member_id: format!("classic-{}", self.next),
        };
        change(&mut join);
        self.groups.join(None, self.next, join, self.now);
        self.next
    }

    pub(crate) fn join(
        &mut self,
        id: &str,
        owned: &[i32],
        change: impl FnOnce(&mut Join),
    ) -> Result<Joined, GroupError> {
        let reply = self.begin_join(id, owned, change);
        self.joined(reply)
    }

    fn joined(&mut self, reply: ReplyId) -> Result<Joined, GroupError> {
        self.drain();
        match self.answers.remove(&reply) {
            Some(Output::Joined(_, _, answer)) => answer.map_err(|(error, _)| error),
            other => panic!("{other:?}"),
        }
    }

    fn begin_sync(&mut self, caller: Caller<'_>, assignments: Vec<(String, Bytes)>) -> ReplyId {
        self.next += 1;
        let protocol = (Some("consumer"), Some("cooperative-sticky"));
        self.groups
            .sync(self.next, "g", caller, protocol, assignments, self.now);
        self.next
    }

    /// The partitions of `t` that SyncGroup gives a member. A leader gives itself `own`.
    fn sync(&mut self, joined: &Joined, own: &[i32]) -> Result<Vec<i32>, GroupError> {
        let assignments = vec![(joined.member_id.clone(), assignment(own))];
        let reply = self.begin_sync(caller(&joined.member_id, joined.generation), assignments);
        self.drain();
        match self.answers.remove(&reply) {
            Some(Output::Synced(_, _, answer)) => answer.map(|synced| assigned(&synced)),
            other => panic!("{other:?}"),
        }
    }
}

fn caller(member_id: &str, generation: i32) -> Caller<'_> {
    Caller {
        member_id,
        instance_id: None,
        generation,
    }
}

const SUBSCRIPTION_START: &[u8] = b"\0\x01\0\0\0\x01\0\x01t\xff\xff\xff\xff";

fn put_partitions(out: &mut Vec<u8>, partitions: &[i32]) {
    out.put_slice(b"\0\0\0\x01\0\x01t");
    out.put_i32(partitions.len() as i32);
    partitions.iter().for_each(|partition| out.put_i32(*partition));
}

fn partitions(mut from: &[u8]) -> Vec<i32> {
    if from.get_i32() == 0 {
        return Vec::new();
    }
    assert_eq!(from.copy_to_bytes(3), &b"\0\x01t"[..]);
    (0..from.get_i32()).map(|_| from.get_i32()).collect()
}

/// Version 1 of a classic consumer's subscription to `t`.
fn subscription(owned: &[i32]) -> Bytes {
    let mut out = SUBSCRIPTION_START.to_vec();
    put_partitions(&mut out, owned);
    out.into()
}

/// Version 1 of a classic consumer's assignment.
fn assignment(partitions: &[i32]) -> Bytes {
    let mut out = vec![0, 1];
    put_partitions(&mut out, partitions);
    out.put_i32(-1);
    out.into()
}

fn assigned(synced: &Synced) -> Vec<i32> {
    assert!(synced.assignment.starts_with(&[0, 1]) && synced.assignment.ends_with(&[0xff; 4]));
    partitions(&synced.assignment[2..])
}

/// A member of a consumer or share group. Like real clients it states only what has changed.
#[derive(Clone)]
pub(crate) struct Client {
    /// Its heartbeat with all fields.
    pub(crate) full: Heartbeat,
    is_full: bool,
    has_news: bool,
}

impl Client {
    pub(crate) fn new(id: &str) -> Self {
        let full = Heartbeat {
            group: "g".into(),
            member_id: id.into(),
            client_id: "new".into(),
            client_host: "/host".into(),
            rebalance_timeout_ms: Some(REBALANCE_MS),
            topics: Some(vec!["t".into()]),
            owned: Some(Assignment::new()),
            ..Heartbeat::default()
        };
        Self {
            full,
            is_full: true,
            has_news: false,
        }
    }

    pub(crate) fn with(mut self, change: impl FnOnce(&mut Heartbeat)) -> Self {
        change(&mut self.full);
        self.is_full = true;
        self
    }

    pub(crate) fn worker(id: &str) -> Self {
        Self::new(id).with(|full| (full.is_share, full.rebalance_timeout_ms) = (true, None))
    }

    fn of_instance(id: &str, instance: &str) -> Self {
        Self::new(id).with(|full| full.instance_id = Some(instance.into()))
    }

    fn epoch(&self) -> i32 {
        self.full.member_epoch
    }

    fn owned(&self) -> Assignment {
        self.full.owned.clone().unwrap_or_default()
    }

    fn heartbeat(&self) -> Heartbeat {
        let mut heartbeat = self.full.clone();
        if !self.is_full {
            (heartbeat.topics, heartbeat.pattern, heartbeat.assignor) = (None, None, None);
            (heartbeat.rebalance_timeout_ms, heartbeat.rack) = (None, None);
            heartbeat.owned = heartbeat.owned.filter(|_| self.has_news);
        }
        heartbeat
    }

    /// Its full heartbeat with another epoch.
    pub(crate) fn at(&self, member_epoch: i32) -> Heartbeat {
        Heartbeat {
            member_epoch,
            ..self.full.clone()
        }
    }

    fn follow(&mut self, response: &HeartbeatResponse) {
        self.full.member_epoch = response.member_epoch;
        (self.is_full, self.has_news) = (false, response.assignment.is_some());
        if response.assignment.is_some() {
            self.full.owned.clone_from(&response.assignment);
        }
    }
}

/// A stable group whose members `a` and `b` have two of the four partitions of `t` each.
fn pair() -> (Story, Client, Client) {
    let (mut story, mut a, mut b) = (Story::new(4), Client::new("a"), Client::new("b"));
    story.settle(&mut [&mut a, &mut b]);
    assert_eq!((count(&a.owned()), count(&b.owned())), (2, 2));
    (story, a, b)
}

fn refused(error: GroupError) -> HeartbeatResult {
    Err(error.into())
}

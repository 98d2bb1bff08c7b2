//! Stories of the classic group protocol, told through the state machine's inputs and outputs. Time
//! is a number.

mod loading;
mod memory;
mod offsets;
mod rebalances;
mod static_members;

use std::collections::HashMap;

use bytes::Bytes;
use millrace_cluster::group::{
    Coordinator, GroupConfig, GroupError, Output, ReplyId,
    classic::{Group, GroupState},
    coordinator::{Caller, GroupMemory, Join, Joined, Synced},
    records,
};

/// A consumer's subscription to the topic `t`: version, one topic, no user data.
const SUBSCRIPTION: &[u8] = b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff";

struct Story {
    groups: Coordinator,
    now: i64,
    next: ReplyId,
    joined: HashMap<ReplyId, Result<Joined, (GroupError, String)>>,
    synced: HashMap<ReplyId, Result<Synced, GroupError>>,
    /// The log: key and value, in order.
    log: Vec<(Bytes, Option<Bytes>)>,
}

fn config() -> GroupConfig {
    GroupConfig {
        min_session_timeout_ms: 1000,
        max_session_timeout_ms: 60_000,
        initial_rebalance_delay_ms: 0,
        max_size: 3,
        memory_max: GroupMemory {
            members: 1 << 20,
            offsets: 1 << 20,
        },
        metadata_max_bytes: 10,
        offsets_retention_ms: 100_000,
    }
}

fn members(members: usize) -> GroupMemory {
    GroupMemory {
        members,
        ..config().memory_max
    }
}

impl Story {
    fn new(config: GroupConfig) -> Self {
        Self {
            groups: Coordinator::new(config),
            now: 1000,
            next: 0,
            joined: HashMap::new(),
            synced: HashMap::new(),
            log: Vec::new(),
        }
    }

    fn drain(&mut self) {
        let held = |bytes: fn(&Group) -> usize| self.groups.groups().map(bytes).sum::<usize>();
        let (members, offsets) = (held(Group::members_bytes), held(Group::offsets_bytes));
        assert_eq!(
            self.groups.taken(),
            GroupMemory { members, offsets },
            "what is there is counted"
        );
        while let Some(output) = self.groups.poll_output() {
            match output {
                Output::Persist { records, .. } => self.log.extend(records),
                Output::Joined(_, reply, answer) => {
                    assert!(self.joined.insert(reply, answer).is_none(), "answered twice");
                }
                Output::Heartbeat(..) => unreachable!("these stories have classic members only"),
                Output::Synced(_, reply, answer) => {
                    assert!(self.synced.insert(reply, answer).is_none(), "answered twice");
                }
            }
        }
    }

    fn pass(&mut self, ms: i64) {
        self.now += ms;
        self.groups.tick(self.now);
        self.drain();
    }

    fn expire(&mut self, now: i64) {
        let expiring = self.groups.expiring(&self.groups.ids(), now);
        self.groups.expire_offsets(&expiring, now);
    }

    fn join(&mut self, member: &str, instance: Option<&str>) -> ReplyId {
        self.join_with(member, instance, |_| {})
    }

    fn join_with(&mut self, member: &str, instance: Option<&str>, change: impl FnOnce(&mut Join)) -> ReplyId {
        let reply = self.send_join(member, instance, change);
        self.drain();
        reply
    }

    /// A JoinGroup request whose outputs are not carried out yet.
    fn send_join(&mut self, member: &str, instance: Option<&str>, change: impl FnOnce(&mut Join)) -> ReplyId {
        self.next += 1;
        let mut join = Join {
            group: "g".into(),
            member_id: member.into(),
            instance_id: instance.map(str::to_owned),
            client_id: "c".into(),
            client_host: "/h".into(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 30_000,
            protocol_type: "consumer".into(),
            protocols: vec![("range".into(), Bytes::from_static(SUBSCRIPTION))].into(),
            require_member_id: false,
            knows_skip_assignment: true,
            new_member_id: format!("m{}", self.next),
        };
        change(&mut join);
        self.groups.join(None, self.next, join, self.now);
        self.next
    }

    fn answer(&mut self, reply: ReplyId) -> Joined {
        self.joined.remove(&reply).expect("answered").expect("joined")
    }

    fn refused(&mut self, reply: ReplyId) -> GroupError {
        self.joined.remove(&reply).expect("answered").expect_err("refused").0
    }

    fn sync(&mut self, member: &str, generation: i32, assign: &[(&str, &'static [u8])]) -> ReplyId {
        let reply = self.send_sync(member, generation, assign);
        self.drain();
        reply
    }

    /// A SyncGroup request whose outputs are not carried out yet.
    fn send_sync(&mut self, member: &str, generation: i32, assign: &[(&str, &'static [u8])]) -> ReplyId {
        self.next += 1;
        let assignments = assign
            .iter()
            .map(|(m, a)| ((*m).to_owned(), Bytes::from_static(a)))
            .collect();
        let caller = Caller {
            member_id: member,
            instance_id: None,
            generation,
        };
        self.groups.sync(
            self.next,
            "g",
            caller,
            (Some("consumer"), Some("range")),
            assignments,
            self.now,
        );
        self.next
    }

    fn heartbeat(&mut self, member: &str, generation: i32) -> Result<(), GroupError> {
        let caller = Caller {
            member_id: member,
            instance_id: None,
            generation,
        };
        self.groups.heartbeat("g", caller, self.now)
    }

    /// The next coordinator, which has only the log.
    fn after(log: &[(Bytes, Option<Bytes>)]) -> Self {
        let mut after = Self::new(config());
        for (key, value) in log {
            let record = records::decode(key, value.as_deref(), after.now).expect("decodes");
            after.groups.load(record, after.now);
        }
        after.groups.loaded(after.now);
        after
    }

    /// Two members, assigned.
    fn stable() -> (Self, String, String, i32) {
        let mut story = Self::new(config());
        let first = story.join("", None);
        let one = story.answer(first);
        let second = story.join("", None);
        assert!(!story.joined.contains_key(&second), "the first must come back first");
        assert_eq!(
            story.heartbeat(&one.member_id, one.generation),
            Err(GroupError::RebalanceInProgress)
        );
        let again = story.join(&one.member_id, None);
        let (one, two) = (story.answer(again), story.answer(second));
        assert_eq!((one.generation, two.generation), (2, 2));
        assert_eq!(one.leader, one.member_id);
        assert_eq!(
            (one.members.len(), two.members.len()),
            (2, 0),
            "only the leader is told the members"
        );
        let waiting = story.sync(&two.member_id, 2, &[]);
        assert!(!story.synced.contains_key(&waiting), "the leader has not assigned yet");
        let leaders = story.sync(&one.member_id, 2, &[(&one.member_id, b"a"), (&two.member_id, b"b")]);
        assert_eq!(
            story
                .synced
                .remove(&leaders)
                .expect("answered")
                .expect("synced")
                .assignment,
            "a"
        );
        assert_eq!(
            story
                .synced
                .remove(&waiting)
                .expect("answered")
                .expect("synced")
                .assignment,
            "b"
        );
        (story, one.member_id, two.member_id, 2)
    }

    fn state(&self) -> GroupState {
        self.groups.group("g").expect("there").state
    }
}

//! Stories of the classic group protocol, told through the state machine's inputs and outputs. Time
//! is a number.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use millrace_cluster::group::{
    Coordinator, GroupConfig, GroupError, Output, ReplyId,
    classic::{Group, GroupState},
    coordinator::{Caller, GroupMemory, Join, Joined, Synced},
    member::MEMBER_LEAST,
    offsets::Committed,
    records,
};
use millrace_engine::{LeaderEpoch, Offset};
use uuid::Uuid;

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

    fn expire(&mut self, of: impl Fn(&str) -> bool, now: i64) {
        let expiring = self.groups.expiring(&self.groups.ids(), now);
        self.groups.expire_offsets(of, &expiring, now);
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
        self.groups.join(self.next, join, self.now);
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
        after.groups.loaded(|_| true, after.now);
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

#[test]
fn two_members_join_are_assigned_and_one_leaves() {
    let (mut story, one, two, generation) = Story::stable();
    assert_eq!(story.state(), GroupState::Stable);
    assert_eq!(story.heartbeat(&one, generation), Ok(()));
    assert_eq!(story.heartbeat(&one, 1), Err(GroupError::IllegalGeneration));
    assert_eq!(story.heartbeat("nobody", generation), Err(GroupError::UnknownMember));
    story.groups.leave("g", &two, None, story.now).expect("a member");
    story.drain();
    assert_eq!(story.heartbeat(&one, generation), Err(GroupError::RebalanceInProgress));
    let again = story.join(&one, None);
    assert_eq!(story.answer(again).members.len(), 1);
}

#[test]
fn silent_members_are_out_after_their_session() {
    let (mut story, one, two, generation) = Story::stable();
    story.pass(9_000);
    assert_eq!(story.heartbeat(&one, generation), Ok(()));
    story.pass(2_000);
    assert_eq!(story.heartbeat(&two, generation), Err(GroupError::UnknownMember));
    assert_eq!(story.state(), GroupState::PreparingRebalance);
    story.pass(60_000);
    assert_eq!(story.state(), GroupState::Empty, "nobody came back");
}

#[test]
fn members_that_do_not_come_back_are_left_behind_at_the_rebalance_timeout() {
    let (mut story, one, two, generation) = Story::stable();
    let third = story.join("", None);
    let again = story.join(&one, None);
    for _ in 0..4 {
        // The second keeps its session alive but does not join.
        story.pass(7_000);
        assert!(matches!(
            story.heartbeat(&two, generation),
            Err(GroupError::RebalanceInProgress)
        ));
    }
    story.pass(3_000);
    assert_eq!(story.answer(again).members.len(), 2);
    story.answer(third);
    assert_eq!(story.heartbeat(&two, generation), Err(GroupError::UnknownMember));
}

#[test]
fn members_that_never_sync_are_out() {
    let mut story = Story::new(config());
    let first = story.join("", None);
    let one = story.answer(first);
    for _ in 0..4 {
        story.pass(8_000);
        let _ = story.heartbeat(&one.member_id, one.generation);
    }
    assert_eq!(
        story.heartbeat(&one.member_id, one.generation),
        Err(GroupError::UnknownMember)
    );
}

#[test]
fn a_static_member_takes_its_place_again_without_a_rebalance() {
    let mut story = Story::new(config());
    let first = story.join("", Some("i"));
    let old = story.answer(first);
    story.sync(&old.member_id, 1, &[(&old.member_id, b"mine")]);
    let second = story.join("", Some("i"));
    let new = story.answer(second);
    assert_eq!((new.generation, new.skip_assignment), (1, true));
    assert_ne!(new.member_id, old.member_id);
    assert_eq!(story.state(), GroupState::Stable);
    let caller = Caller {
        member_id: &old.member_id,
        instance_id: Some("i"),
        generation: 1,
    };
    assert_eq!(
        story.groups.heartbeat("g", caller, story.now),
        Err(GroupError::FencedInstance)
    );
    let reply = story.sync(&new.member_id, 1, &[]);
    assert_eq!(
        story
            .synced
            .remove(&reply)
            .expect("answered")
            .expect("synced")
            .assignment,
        "mine"
    );
}

#[test]
fn a_static_member_that_restarts_begins_no_rebalance_unless_it_reads_other_topics() {
    // After a rebalance a Java client says which partitions it owns, and under which generation.
    let owning = b"\0\x03\0\0\0\x01\0\x01t\xff\xff\xff\xff\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\0\0\0\0\x07\xff\xff";
    let owns_none = b"\0\x03\0\0\0\x01\0\x01t\xff\xff\xff\xff\0\0\0\0\xff\xff\xff\xff\xff\xff";
    let other_topic = b"\0\x03\0\0\0\x01\0\x01u\xff\xff\xff\xff\0\0\0\0\xff\xff\xff\xff\xff\xff";
    for (subscription, state) in [
        (&owns_none[..], GroupState::Stable),
        (&other_topic[..], GroupState::CompletingRebalance),
    ] {
        let mut story = Story::new(config());
        let subscribe = |bytes: &[u8]| vec![("range".into(), Bytes::copy_from_slice(bytes))].into();
        let first = story.join_with("", Some("i"), |join| join.protocols = subscribe(owning));
        let old = story.answer(first).member_id;
        story.sync(&old, 1, &[(&old, b"a")]);
        story.join_with("", Some("i"), |join| join.protocols = subscribe(subscription));
        assert_eq!(story.state(), state);
    }
}

#[test]
fn a_member_that_dies_while_it_joins_is_out_after_its_session() {
    let mut story = Story::new(config());
    let first = story.join("", None);
    let slow = story.answer(first).member_id;
    story.sync(&slow, 1, &[(&slow, b"a")]);
    // The rebalance waits for the first member, which works on its records for long.
    let dead = story.join_with("", None, |join| join.session_timeout_ms = 2000);
    let waits = story.join_with("", None, |join| join.session_timeout_ms = 2000);
    story.groups.hung_up("g", dead, story.now);
    for _ in 0..3 {
        story.pass(1000);
        let caller = Caller {
            member_id: &slow,
            instance_id: None,
            generation: 1,
        };
        let told = story.groups.heartbeat("g", caller, story.now);
        assert_eq!(told, Err(GroupError::RebalanceInProgress));
    }
    story.join(&slow, None);
    assert_eq!(story.answer(waits).generation, 2);
    assert_eq!(story.groups.group("g").expect("it is there").members.len(), 2);
}

#[test]
fn a_static_member_that_came_back_during_a_rebalance_is_not_fenced_by_the_next_coordinator() {
    for leaves in [false, true] {
        let mut story = Story::new(config());
        let first = story.join("", Some("i"));
        let old = story.answer(first).member_id;
        let second = story.join("", None);
        let again = story.join(&old, Some("i"));
        let other = story.answer(second).member_id;
        assert_eq!(story.answer(again).generation, 2);
        story.sync(&old, 2, &[(&old, b"a"), (&other, b"b")]);

        if leaves {
            story.groups.leave("g", "", Some("i"), story.now).expect("a member");
            story.drain();
        }
        let back = story.join_with("", Some("i"), |join| {
            join.protocols = vec![("range".into(), Bytes::from_static(b"another subscription"))].into();
        });
        story.join(&other, None);
        let new = story.answer(back);
        assert!(new.generation == 3 && new.member_id != old);

        // The coordinator dies before the leader has assigned partitions.
        let mut after = Story::after(&story.log);
        let caller = Caller {
            member_id: &new.member_id,
            instance_id: Some("i"),
            generation: new.generation,
        };
        let told = after.groups.heartbeat("g", caller, after.now);
        assert_eq!(told, Err(GroupError::IllegalGeneration), "it is to join again");
        let again = after.join(&new.member_id, Some("i"));
        after.join(&other, None);
        assert_eq!(after.answer(again).member_id, new.member_id);
    }
}

#[test]
fn a_static_member_is_not_told_an_id_that_the_log_refused() {
    let mut story = Story::new(config());
    let first = story.join("", Some("i"));
    let old = story.answer(first).member_id;
    story.sync(&old, 1, &[(&old, b"a")]);
    let back = story.send_join("", Some("i"), |join| join.session_timeout_ms = 60_000);
    let refused = story.groups.poll_output();
    assert!(
        matches!(
            refused,
            Some(Output::Persist {
                has_new_static_id: true,
                ..
            })
        ),
        "{refused:?}"
    );
    story.groups.static_id_refused("g");
    story.drain();
    assert_eq!(story.refused(back), GroupError::NotCoordinator);

    // The next rebalance writes it, whoever joins.
    story.join("", None);
    story.pass(30_000);
    let after = Story::after(&story.log);
    let holder = |story: &Story| story.groups.group("g").expect("it lives").instances["i"].clone();
    assert_ne!(holder(&story), old);
    assert_eq!(holder(&after), holder(&story));
}

#[test]
fn offsets_of_a_deleted_topic_do_not_count_for_a_new_one_of_its_name() {
    let mut story = Story::new(config());
    let [old, new] = [1, 2].map(|id| Some(Uuid::from_u128(id)));
    for (partition, topic_id) in [(0, old), (1, new), (2, None)] {
        let committed = Committed {
            offset: Offset(5),
            leader_epoch: LeaderEpoch(1),
            metadata: String::new(),
            commit_ms: story.now,
            topic_id,
        };
        story.groups.committed("g", "t", partition, committed, story.now);
    }
    // As a snapshot has them.
    let mut after = Story::after(&story.groups.snapshot(&story.groups.ids()));
    let mut topics = after.groups.committed_topics(|_| true);
    assert_eq!(topics["t"], HashSet::from([old, new, None]));
    topics.insert("t".into(), [old, None].into());
    after.groups.topics_deleted(|_| true, &topics);
    after.drain();
    let group = after.groups.group("g").expect("it has an offset left");
    let left: Vec<i32> = group.offsets.iter().map(|(_, partition, _)| partition).collect();
    assert_eq!(left, [1]);
}

#[test]
fn nothing_is_granted_that_was_not_written_when_the_coordinator_changed() {
    let mut story = Story::new(config());
    let first = story.join("", Some("i"));
    let one = story.answer(first).member_id;
    let written = story.log.len();
    let synced = story.send_sync(&one, 1, &[(&one, b"a")]);
    story.groups.unload(|group| group == "g");
    story.drain();
    assert_eq!(story.synced.remove(&synced), Some(Err(GroupError::NotCoordinator)));

    let joined = story.send_join("", Some("i"), |_| {});
    let other = story.send_join("", None, |join| join.group = "other".into());
    story.groups.unload(|group| group == "g");
    story.drain();
    assert_eq!(story.refused(joined), GroupError::NotCoordinator);
    assert_eq!(story.answer(other).generation, 1, "this coordinator still has it");
    assert_eq!(story.log.len(), written);
}

#[test]
fn the_first_rebalance_waits_for_more_members() {
    let mut story = Story::new(GroupConfig {
        initial_rebalance_delay_ms: 3000,
        ..config()
    });
    let first = story.join("", None);
    story.pass(2_000);
    let second = story.join("", None);
    assert!(story.joined.is_empty());
    story.pass(1_000);
    assert!(story.joined.is_empty(), "a member came: the delay is prolonged");
    story.pass(3_000);
    assert_eq!(story.answer(first).generation, 1);
    assert_eq!(story.answer(second).generation, 1);
}

#[test]
fn requests_that_cannot_be_are_refused() {
    let (mut story, one, _, generation) = Story::stable();
    let mut bad = |change: &dyn Fn(&mut Join)| {
        story.next += 1;
        let mut join = Join {
            group: "g".into(),
            member_id: String::new(),
            instance_id: None,
            client_id: String::new(),
            client_host: String::new(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 10_000,
            protocol_type: "consumer".into(),
            protocols: vec![("range".into(), Bytes::new())].into(),
            require_member_id: true,
            knows_skip_assignment: true,
            new_member_id: "new".into(),
        };
        change(&mut join);
        story.groups.join(story.next, join, story.now);
        story.drain();
        story
            .joined
            .remove(&story.next)
            .expect("answered at once")
            .expect_err("refused")
            .0
    };
    assert_eq!(bad(&|j| j.group.clear()), GroupError::InvalidGroupId);
    assert_eq!(bad(&|j| j.session_timeout_ms = 1), GroupError::InvalidSessionTimeout);
    assert_eq!(
        bad(&|j| j.protocols = Vec::new().into()),
        GroupError::InconsistentProtocol
    );
    assert_eq!(
        bad(&|j| j.protocols = vec![("other".into(), Bytes::new())].into()),
        GroupError::InconsistentProtocol
    );
    assert_eq!(
        bad(&|j| j.protocol_type = "connect".into()),
        GroupError::InconsistentProtocol
    );
    assert_eq!(bad(&|j| j.member_id = "stranger".into()), GroupError::UnknownMember);
    assert_eq!(bad(&|_| {}), GroupError::MemberIdRequired);
    assert_eq!(story.groups.delete("g"), Err(GroupError::NonEmptyGroup));
    assert_eq!(story.groups.delete("h"), Err(GroupError::GroupNotFound));
    assert_eq!(
        story.groups.check_metadata("more than ten"),
        Err(GroupError::MetadataTooLarge)
    );
    for (member, generation, expected) in [
        (one.as_str(), generation, Ok(())),
        (one.as_str(), 1, Err(GroupError::IllegalGeneration)),
        ("", -1, Err(GroupError::UnknownMember)),
        ("stranger", generation, Err(GroupError::UnknownMember)),
        ("stranger", -1, Err(GroupError::UnknownMember)),
    ] {
        let caller = Caller {
            member_id: member,
            instance_id: None,
            generation,
        };
        assert_eq!(
            story.groups.check_commit("g", caller, story.now),
            expected,
            "{member} {generation}"
        );
    }
}

#[test]
fn whoever_states_no_generation_commits_for_a_group_without_members() {
    let (mut story, one, two, generation) = Story::stable();
    let commit = |story: &mut Story, group: &str, member_id: &str, instance_id: Option<&str>, generation: i32| {
        let caller = Caller {
            member_id,
            instance_id,
            generation,
        };
        story.groups.check_commit(group, caller, story.now)
    };
    assert_eq!(
        commit(&mut story, "", "", None, -1),
        Ok(()),
        "the empty id is one like any other"
    );
    assert_eq!(commit(&mut story, "new", "x", Some("y"), -1), Ok(()));
    assert_eq!(commit(&mut story, "other", "", None, 0), Err(GroupError::GroupNotFound));
    for member in [&one, &two] {
        story.groups.leave("g", member, None, story.now).expect("a member");
    }
    story.drain();
    assert_eq!(story.state(), GroupState::Empty);
    for (member, instance) in [("", None), (one.as_str(), None), ("stranger", None), ("", Some("i"))] {
        assert_eq!(
            commit(&mut story, "g", member, instance, -1),
            Ok(()),
            "{member} {instance:?}"
        );
        let late = commit(&mut story, "g", member, instance, generation);
        assert_eq!(late, Err(GroupError::UnknownMember), "{member} {instance:?}");
    }
}

#[test]
fn a_static_leader_whose_client_cannot_skip_the_assignment_is_told_that_it_does_not_lead() {
    let mut story = Story::new(config());
    let first = story.join("", Some("i"));
    let old = story.answer(first);
    story.sync(&old.member_id, 1, &[(&old.member_id, b"mine")]);
    let second = story.join_with("", Some("i"), |join| join.knows_skip_assignment = false);
    let new = story.answer(second);
    assert_eq!(new.generation, 1);
    assert_eq!(
        (new.leader.as_str(), new.members.len(), new.skip_assignment),
        (old.member_id.as_str(), 0, false)
    );
    assert_ne!(new.member_id, old.member_id);
    let reply = story.sync(&new.member_id, 1, &[]);
    let synced = story.synced.remove(&reply).expect("answered").expect("synced");
    assert_eq!(synced.assignment, Bytes::from_static(b"mine"));
}

#[test]
fn what_was_persisted_brings_the_group_back() {
    let (mut story, one, two, generation) = Story::stable();
    let committed = Committed {
        offset: Offset(5),
        leader_epoch: LeaderEpoch(1),
        metadata: String::new(),
        commit_ms: story.now,
        topic_id: None,
    };
    story.log.push((
        records::offset_key("g", "t", 0),
        Some(records::offset_value(&committed)),
    ));
    let mut after = Story::after(&story.log);
    assert_eq!(after.state(), GroupState::Stable);
    assert_eq!(after.heartbeat(&one, generation), Ok(()), "no needless rebalance");
    assert_eq!(after.heartbeat(&two, generation), Ok(()));
    assert_eq!(
        after.groups.group("g").and_then(|g| g.offsets.get("t", 0)),
        Some(&committed)
    );
    after.pass(60_000);
    assert_eq!(after.state(), GroupState::Empty);
    after.now += 100_001;
    after.expire(|_| true, after.now);
    after.drain();
    assert!(after.groups.group("g").is_none(), "nothing is left of it");
    assert!(
        after
            .log
            .iter()
            .any(|(key, value)| *key == records::group_key("g") && value.is_none())
    );
}

#[test]
fn members_of_a_group_that_was_written_during_a_rebalance_join_again() {
    for state in [GroupState::PreparingRebalance, GroupState::CompletingRebalance] {
        let (mut story, one, two, mut generation) = Story::stable();
        let three = format!("m{}", story.join("", None));
        if state == GroupState::CompletingRebalance {
            story.join(&one, None);
            story.join(&two, None);
            generation += 1;
        }
        assert_eq!(story.state(), state);
        let log = story.groups.snapshot(&story.groups.ids());

        let mut after = Story::after(&log);
        let members = [&one, &two, &three];
        for member in members {
            assert_eq!(
                after.heartbeat(member, generation),
                Err(GroupError::RebalanceInProgress)
            );
            let early = after.sync(member, generation, &[]);
            let answer = after.synced.remove(&early);
            assert_eq!(answer, Some(Err(GroupError::RebalanceInProgress)), "no old assignment");
        }
        let replies = members.map(|member| after.join(member, None));
        let generations = replies.map(|reply| after.answer(reply).generation);
        assert_eq!(generations, [generation + 1; 3]);

        // The second member lives and does not come back, the third is gone.
        let mut after = Story::after(&log);
        let reply = after.join(&one, None);
        for _ in 0..4 {
            after.pass(7_000);
            assert!(after.heartbeat(&two, generation).is_err());
        }
        assert!(!after.joined.contains_key(&reply));
        after.pass(3_000);
        assert_eq!(after.answer(reply).members.len(), 1, "a rebalance has its time");
    }
}

#[test]
fn offsets_of_deleted_topics_and_expired_ones_are_removed_from_the_groups_that_were_loaded() {
    let is_loaded = |group: &str| group == "loaded";
    for expire in [false, true] {
        let mut story = Story::new(config());
        for group in ["loaded", "other"] {
            let committed = Committed {
                offset: Offset(5),
                leader_epoch: LeaderEpoch(1),
                metadata: String::new(),
                commit_ms: story.now,
                topic_id: None,
            };
            story.groups.committed(group, "t", 0, committed, story.now);
        }
        let topics = story.groups.committed_topics(is_loaded);
        assert!(topics.len() == 1 && topics.contains_key("t"));
        if expire {
            story.expire(is_loaded, story.now + config().offsets_retention_ms);
        } else {
            story.groups.topics_deleted(is_loaded, &topics);
        }
        story.drain();
        let committed = |group| {
            let group = story.groups.group(group);
            group.is_some_and(|g| g.offsets.get("t", 0).is_some())
        };
        assert!(!committed("loaded") && committed("other"));
        let mut removed = vec![(records::offset_key("loaded", "t", 0), None)];
        if expire {
            removed.push((records::group_key("loaded"), None));
        }
        assert_eq!(story.log, removed);
    }
}

#[test]
fn offsets_of_topics_that_nobody_subscribes_to_any_more_expire() {
    let (mut story, one, two, generation) = Story::stable();
    for topic in ["t", "old"] {
        let committed = Committed {
            offset: Offset(5),
            leader_epoch: LeaderEpoch(1),
            metadata: String::new(),
            commit_ms: story.now,
            topic_id: None,
        };
        story.groups.committed("g", topic, 0, committed, story.now);
    }
    let topics = |story: &Story| -> Vec<String> {
        let group = story.groups.group("g").expect("it lives");
        group.offsets.iter().map(|(topic, ..)| topic.to_owned()).collect()
    };
    for _ in 0..20 {
        story.pass(5_000);
        assert_eq!(story.heartbeat(&one, generation), Ok(()));
        assert_eq!(story.heartbeat(&two, generation), Ok(()));
        assert_eq!(topics(&story), ["old", "t"], "not before the time is up");
        story.expire(|_| true, story.now - 1);
    }
    story.expire(|_| true, story.now);
    story.drain();
    assert_eq!(topics(&story), ["t"]);
    let key = records::offset_key("g", "old", 0);
    assert!(
        story.log.iter().any(|(k, v)| *k == key && v.is_none()),
        "the log says so"
    );
}

/// A join to a group with a subscription of so many bytes.
fn saying(group: &str, len: usize) -> impl FnOnce(&mut Join) {
    let group = group.to_owned();
    move |join| {
        join.group = group;
        join.protocols = vec![("range".into(), Bytes::from(vec![0; len]))].into();
    }
}

#[test]
fn members_take_no_more_memory_than_they_may() {
    const KIB: usize = 1 << 10;
    // 60 KiB for those that come, 20 more for those that are there.
    let mut s = Story::new(GroupConfig {
        memory_max: members(80 * KIB),
        ..config()
    });
    let refused =
        |s: &mut Story, reply| s.joined.remove(&reply).map(|r| r.map_err(|e| e.0)) == Some(Err(GroupError::NoRoom));
    let first = s.join_with("", None, saying("g", 10));
    let first = s.answer(first);
    assert!(s.groups.taken().members > MEMBER_LEAST);
    let large = s.join_with("", None, saying("h", 50 * KIB));
    s.answer(large);
    let held = s.groups.taken().members;
    let third = s.join_with("", None, saying("i", 8 * KIB));
    assert!(refused(&mut s, third));
    let third = s.join_with("", None, |join| {
        saying("i", 8 * KIB)(join);
        join.require_member_id = true;
    });
    assert!(refused(&mut s, third), "no id is given to whom there is no room for");
    assert!(s.groups.group("i").is_none());
    assert_eq!(s.groups.taken().members, held, "who is refused leaves nothing");

    // Who is there says more, within what it is counted with anyway; then of what is left to those
    // who are there.
    let again = s.join_with(&first.member_id, None, saying("g", 3 * KIB));
    let generation = s.answer(again).generation;
    assert_eq!(s.groups.taken().members, held);
    let [little, much, all]: [&'static [u8]; 3] = [&[0; KIB / 2], &[0; 10 * KIB], &[0; 30 * KIB]];
    let too_much = s.sync(&first.member_id, generation, &[(&first.member_id, all)]);
    assert_eq!(s.synced.remove(&too_much), Some(Err(GroupError::NoRoom)));
    let of_nobody = s.sync(
        &first.member_id,
        generation,
        &[("nobody", all), (&first.member_id, little)],
    );
    assert!(s.synced.remove(&of_nobody).is_some_and(|r| r.is_ok()));
    assert_eq!(s.groups.taken().members, held);
    let again = s.join_with(&first.member_id, None, saying("g", 3 * KIB));
    let generation = s.answer(again).generation;
    let more = s.sync(&first.member_id, generation, &[(&first.member_id, much)]);
    assert!(s.synced.remove(&more).is_some_and(|r| r.is_ok()));
    assert!(s.groups.taken().members > held + 8 * KIB);

    // Sessions end, and there is room again.
    s.pass(11_000);
    s.pass(11_000);
    let third = s.join_with("", None, saying("i", 50 * KIB));
    s.answer(third);
    s.groups.unload(|_| true);
    assert_eq!(s.groups.taken().members, 0);
}

#[test]
fn a_member_that_was_given_an_id_and_finds_no_room_holds_nobody_up() {
    let mut s = Story::new(GroupConfig {
        memory_max: members(20 << 10),
        ..config()
    });
    let one = s.join("", None);
    let one = s.answer(one);
    let asked = s.join_with("", None, |join| join.require_member_id = true);
    let Some(Err((GroupError::MemberIdRequired, given))) = s.joined.remove(&asked) else {
        panic!("it is given an id");
    };
    let other = s.join_with("", None, saying("h", 8 << 10));
    s.answer(other);
    let again = s.join_with(&one.member_id, None, saying("g", 20));
    assert!(!s.joined.contains_key(&again), "it waits for the one that is to come");
    let late = s.join(&given, None);
    assert_eq!(
        s.joined.remove(&late).map(|r| r.map_err(|e| e.0)),
        Some(Err(GroupError::NoRoom))
    );
    assert_eq!(s.answer(again).members.len(), 1);
}

#[test]
fn a_member_that_was_given_an_id_and_finds_the_group_full_holds_nobody_up() {
    let (mut story, one, two, generation) = Story::stable();
    let asked = |join: &mut Join| join.require_member_id = true;
    let mut given = [0; 2].map(|_| {
        let reply = story.join_with("", None, asked);
        let (error, id) = story
            .joined
            .remove(&reply)
            .expect("answered")
            .expect_err("asked to join again");
        assert_eq!(error, GroupError::MemberIdRequired);
        id
    });
    let third = story.join(&std::mem::take(&mut given[0]), None);
    let fourth = story.join(&given[1], None);
    assert_eq!(story.refused(fourth), GroupError::GroupFull);
    let (first, second) = (story.join(&one, None), story.join(&two, None));
    for reply in [first, second, third] {
        assert_eq!(story.answer(reply).generation, generation + 1);
    }
}

#[test]
fn a_commit_of_nothing_makes_no_group() {
    let mut story = Story::new(config());
    let nobody = Caller {
        member_id: "",
        instance_id: None,
        generation: -1,
    };
    assert_eq!(story.groups.check_commit("new", nobody, story.now), Ok(()));
    assert!(story.groups.group("new").is_none());
}

#[test]
fn what_is_in_the_log_is_loaded_however_much_it_is() {
    let (mut story, one, _, generation) = Story::stable();
    let committed = Committed {
        offset: Offset(1),
        leader_epoch: LeaderEpoch(0),
        metadata: String::new(),
        commit_ms: 1000,
        topic_id: None,
    };
    story.groups.committed("g", "t", 0, committed.clone(), story.now);
    story.groups.committed("offsets-only", "t", 0, committed, story.now);
    let log = story.groups.snapshot(&story.groups.ids());
    let mut next = Story::new(GroupConfig {
        memory_max: members(100),
        ..config()
    });
    for (key, value) in log {
        let record = records::decode(&key, value.as_deref(), next.now).expect("decodes");
        next.groups.load(record, next.now);
    }
    next.groups.loaded(|_| true, next.now);
    next.drain();
    assert!(next.groups.taken().members > 2 * MEMBER_LEAST);
    assert_eq!(next.heartbeat(&one, generation), Ok(()));
    let again = next.join(&one, None);
    assert!(!matches!(next.joined.get(&again), Some(Err(_))), "who is there goes on");
    let new = next.join("", None);
    assert_eq!(
        next.joined.remove(&new).map(|r| r.map_err(|e| e.0)),
        Some(Err(GroupError::NoRoom))
    );
    // All leave, their offsets are forgotten, and so are the groups: nothing is counted any more.
    next.pass(70_000);
    next.pass(70_000);
    let topics = next.groups.committed_topics(|_| true);
    next.groups.topics_deleted(|_| true, &topics);
    next.drain();
    let ids = next.groups.ids();
    next.groups.expire_offsets(|_| true, &ids, next.now + 70_000);
    next.drain();
    assert_eq!(
        (next.groups.ids().len(), next.groups.taken()),
        (0, GroupMemory::default())
    );
}

#[test]
fn protocols_are_agreed_on_at_a_cost_that_grows_with_their_number_only() {
    let mut s = Story::new(GroupConfig {
        memory_max: members(1 << 30),
        ..config()
    });
    let names = |numbers: &mut dyn Iterator<Item = usize>| -> Vec<(String, Bytes)> {
        numbers.map(|n| (format!("protocol-{n}"), Bytes::new())).collect()
    };
    let many = 50_000;
    #[expect(clippy::disallowed_methods, reason = "it measures our code")]
    let begun = std::time::Instant::now();
    let first = s.join_with("", None, |j| j.protocols = names(&mut (0..many)).into());
    let first = s.answer(first);
    // They share the one that both prefer least.
    let second = s.join_with("", None, |j| {
        j.protocols = names(&mut (many - 1..2 * many).rev()).into()
    });
    let again = s.join_with(&first.member_id, None, |j| j.protocols = names(&mut (0..many)).into());
    assert_eq!(s.answer(again).protocol, Some(format!("protocol-{}", many - 1)));
    s.answer(second);
    let stranger = s.join_with("", None, |j| j.protocols = names(&mut (many..3 * many)).into());
    assert_eq!(s.refused(stranger), GroupError::InconsistentProtocol);
    // Each compared with each took minutes.
    assert!(
        begun.elapsed() < std::time::Duration::from_secs(10),
        "{:?}",
        begun.elapsed()
    );
}

#[test]
fn committed_offsets_take_no_more_memory_than_they_may() {
    let committed = |metadata: usize| Committed {
        offset: Offset(1),
        leader_epoch: LeaderEpoch(0),
        metadata: "m".repeat(metadata),
        commit_ms: 1000,
        topic_id: None,
    };
    let mut s = Story::new(GroupConfig {
        memory_max: GroupMemory {
            members: 1 << 20,
            offsets: 40 << 10,
        },
        ..config()
    });
    let commit = |s: &mut Story, group: &str, partition, metadata| {
        let offsets = [("t".to_owned(), partition, committed(metadata))];
        let room = s.groups.check_room(group, &offsets);
        if room.is_ok() {
            s.groups.committed(group, "t", partition, committed(metadata), s.now);
        }
        s.drain();
        room
    };
    let groups = (0..100).take_while(|n| commit(&mut s, &format!("g-{n}"), 0, 1 << 10).is_ok());
    assert!((10..30).contains(&groups.count()));
    assert!(s.groups.taken().offsets <= 30 << 10);
    // Those that are there go on, as far as there is room.
    assert_eq!(commit(&mut s, "g-0", 1, 1 << 10), Ok(()));
    assert_eq!(commit(&mut s, "g-0", 2, 10 << 10), Err(GroupError::NoRoomForOffsets));
    assert_eq!(
        commit(&mut s, "g-1", 0, 1 << 10),
        Ok(()),
        "in the place of the one before"
    );
    s.groups.delete("g-1").expect("it has no members");
    s.groups.delete("g-2").expect("it has no members");
    assert_eq!(commit(&mut s, "new", 0, 10), Ok(()));
}

#[test]
fn a_user_who_takes_all_it_can_leaves_room_for_the_offsets_of_others() {
    let mut s = Story::new(config());
    let mut commit = |user: &str, group: &str, partition| {
        let committed = Committed {
            offset: Offset(1),
            leader_epoch: LeaderEpoch(0),
            metadata: "m".repeat(1 << 10),
            commit_ms: 1000,
            topic_id: None,
        };
        let offsets = [("t".to_owned(), partition, committed.clone())];
        s.groups.check_room_of(Some(user), group, &offsets)?;
        s.groups.committed(group, "t", partition, committed, s.now);
        s.groups.charge(group, &user.into());
        s.drain();
        Ok::<_, GroupError>(s.groups.taken().offsets >> 10)
    };
    let with_new_groups = (0..).map_while(|n| commit("greedy", &format!("g-{n}"), 0).ok()).last();
    assert!(matches!(with_new_groups, Some(760..=770)), "{with_new_groups:?} KiB");
    let with_growth = (1..).map_while(|n| commit("greedy", "g-0", n).ok()).last();
    assert!(matches!(with_growth, Some(950..=960)), "{with_growth:?} KiB");
    for n in 0..10 {
        assert!(commit("modest", &format!("m-{n}"), 0).is_ok(), "group {n}");
    }
    assert_eq!(commit("greedy", "more", 0), Err(GroupError::NoRoomForOffsets));
    assert!(commit("greedy", "g-0", 0).is_ok(), "it needs no more memory");
}

#[test]
fn a_user_who_takes_all_it_can_leaves_room_for_the_members_of_others() {
    let mut s = Story::new(config());
    let join = |s: &mut Story, user: &str, group: String| {
        let join = Join {
            new_member_id: group.clone(),
            group,
            member_id: String::new(),
            instance_id: None,
            client_id: String::new(),
            client_host: String::new(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 10_000,
            protocol_type: "consumer".into(),
            protocols: vec![("range".to_owned(), Bytes::from_static(SUBSCRIPTION))].into(),
            require_member_id: false,
            knows_skip_assignment: true,
        };
        s.groups.join_as(&user.into(), 0, join, s.now);
        s.drain();
        s.joined.remove(&0).expect("answered at once").is_ok()
    };
    let fill = |s: &mut Story, user: &str| (0..).take_while(|n| join(s, user, format!("{user}-{n}"))).count();
    let (first, second) = (fill(&mut s, "a"), fill(&mut s, "b"));
    assert!(first > 100 && second.abs_diff(first / 4) <= 1, "{first}, {second}");
    for n in 0..first {
        let id = format!("a-{n}");
        s.groups.leave(&id, &id, None, s.now).expect("a member");
        s.groups.delete(&id).expect("it is empty");
    }
    assert!(fill(&mut s, "a") > first * 3 / 4, "its share is free again");
}

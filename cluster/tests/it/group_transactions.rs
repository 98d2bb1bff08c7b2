//! Offsets in transactions: stories, and random histories against a model that keeps the whole log.

use std::collections::{BTreeMap, HashMap, HashSet};

use bytes::Bytes;
use millrace_cluster::group::{
    Coordinator, GroupConfig, GroupError, GroupMemory, Output,
    classic::Group,
    coordinator::{Caller, Join},
    offsets::Committed,
    pending::Producer,
    records,
};
use millrace_engine::{LeaderEpoch, Offset, kafka_batch::Outcome};
use proptest::prelude::*;
use uuid::Uuid;

const RETENTION_MS: i64 = 100_000;
const TOPIC: Option<Uuid> = Some(Uuid::from_u128(1));
const NOBODY: Caller<'static> = Caller {
    member_id: "",
    instance_id: None,
    generation: -1,
};

#[derive(Clone, Debug)]
enum LoggedRecord {
    Record(Option<Producer>, Bytes, Option<Bytes>),
    Marker(i64, Outcome),
}

/// A coordinator and its log. All offsets are of the topic `t`.
struct Story {
    groups: Coordinator,
    log: Vec<LoggedRecord>,
}

fn empty() -> Coordinator {
    Coordinator::new(GroupConfig {
        min_session_timeout_ms: 1000,
        max_session_timeout_ms: 60_000,
        initial_rebalance_delay_ms: 0,
        max_size: 3,
        memory_max: GroupMemory {
            members: 1 << 20,
            offsets: 1 << 20,
        },
        metadata_max_bytes: 10,
        offsets_retention_ms: RETENTION_MS,
    })
}

fn at(offset: i64) -> Committed {
    Committed {
        offset: Offset(offset),
        leader_epoch: LeaderEpoch(-1),
        metadata: String::new(),
        commit_ms: 0,
        topic_id: TOPIC,
    }
}

impl Story {
    fn loaded(log: &[LoggedRecord]) -> Self {
        let mut groups = empty();
        for entry in log {
            match entry {
                LoggedRecord::Record(producer, key, value) => {
                    assert!(groups.load_stored(*producer, key, value.as_deref(), 0))
                }
                LoggedRecord::Marker(producer_id, outcome) => groups.load_marker(*producer_id, *outcome),
            }
        }
        groups.loaded(0);
        let log = log.to_vec();
        Self { groups, log }
    }

    fn write(&mut self, producer_id: Option<i64>, group: &str, partition: i32, offset: Committed) {
        let producer = producer_id.map(|id| (id, 3));
        let (key, value) = (
            records::offset_key(group, "t", partition),
            records::offset_value(&offset),
        );
        self.log.push(LoggedRecord::Record(producer, key, Some(value)));
        match producer {
            Some(producer) => self.groups.pend(group, producer, &[("t".into(), partition, offset)], 0),
            None => self.groups.committed(group, "t", partition, offset, 0),
        }
        self.drain();
    }

    fn end(&mut self, producer_id: i64, outcome: Outcome) {
        self.log.push(LoggedRecord::Marker(producer_id, outcome));
        self.groups.end_transaction(producer_id, outcome);
        self.drain();
    }

    fn drain(&mut self) {
        let held = |bytes: fn(&Group) -> usize| self.groups.groups().map(bytes).sum::<usize>();
        let (members, offsets) = (held(Group::members_bytes), held(Group::offsets_bytes));
        assert_eq!(self.groups.taken(), GroupMemory { members, offsets });
        while let Some(output) = self.groups.poll_output() {
            if let Output::Persist { records, .. } = output {
                let entries = records
                    .into_iter()
                    .map(|(key, value)| LoggedRecord::Record(None, key, value));
                self.log.extend(entries);
            }
        }
    }

    fn snapshot(&self) -> Vec<LoggedRecord> {
        let ids = self.groups.ids();
        let pending = self.groups.snapshot_transactions(&ids).into_iter();
        let batches = [(None, self.groups.snapshot(&ids))].into_iter();
        (batches.chain(pending.map(|(producer, records)| (Some(producer), records))))
            .flat_map(|(producer, records)| {
                records
                    .into_iter()
                    .map(move |(k, v)| LoggedRecord::Record(producer, k, v))
            })
            .collect()
    }

    /// The committed offset of a partition, and whether one is pending.
    fn read(&self, group: &str, partition: i32) -> (Option<i64>, bool) {
        let group = self.groups.group(group);
        (
            group.and_then(|g| g.offsets.get("t", partition)).map(|c| c.offset.0),
            group.is_some_and(|g| g.pending_offsets.contains("t", partition)),
        )
    }

    fn expire(&mut self, now: i64) {
        let expiring = self.groups.expiring(&self.groups.ids(), now);
        self.groups.expire_offsets(&expiring, now);
        self.drain();
    }
}

#[test]
fn pending_offsets_keep_their_partition_and_their_group_from_expiring() {
    let mut story = Story::loaded(&[]);
    story.write(None, "g", 0, at(1));
    story.write(None, "g", 1, at(1));
    story.write(Some(7), "g", 0, at(2));
    story.write(Some(7), "only pending", 0, at(2));
    story.expire(2 * RETENTION_MS);
    assert_eq!(
        [story.read("g", 0), story.read("g", 1)],
        [(Some(1), true), (None, false)]
    );
    assert_eq!(story.read("only pending", 0), (None, true));
    story.end(7, Outcome::Abort);
    assert_eq!(
        story.groups.ids(),
        ["g"],
        "nothing is left of a group that never had an offset"
    );
    story.expire(2 * RETENTION_MS);
    assert_eq!(story.groups.taken(), GroupMemory::default());
}

#[test]
fn a_deleted_topic_takes_its_pending_offsets_but_not_those_of_its_successor() {
    let mut story = Story::loaded(&[]);
    let successor = Committed {
        topic_id: Some(Uuid::from_u128(2)),
        ..at(5)
    };
    story.write(Some(7), "g", 0, at(1));
    story.write(None, "g", 1, at(1));
    story.write(Some(7), "g", 1, successor);
    assert!(story.groups.committed_topics()["t"].contains(&TOPIC));
    let deleted = HashMap::from([("t".to_owned(), HashSet::from([TOPIC]))]);
    story.groups.topics_deleted(&deleted, 0);
    story.drain();
    for mut story in [Story::loaded(&story.log), story] {
        story.end(7, Outcome::Commit);
        assert_eq!(
            [story.read("g", 0), story.read("g", 1)],
            [(None, false), (Some(5), false)]
        );
    }
}

#[test]
fn pending_offsets_are_refused_when_their_memory_is_taken_and_an_abort_frees_it() {
    let mut story = Story::loaded(&[]);
    let has_room = |story: &Story, producer_id, partition| {
        (story.groups).check_room_to_pend(None, "g", producer_id, &[("t".into(), partition, at(1))])
    };
    let mut count = 0;
    while has_room(&story, count, 0).is_ok() {
        story.write(Some(count), "g", 0, at(1));
        count += 1;
        assert!(count < 10_000, "there is no limit");
    }
    assert_eq!(has_room(&story, count, 0), Err(GroupError::NoRoomForOffsets));
    assert_eq!(has_room(&story, 0, 0), Ok(()), "a retry takes no more");
    (0..count).for_each(|producer_id| story.end(producer_id, Outcome::Abort));
    assert_eq!(story.groups.taken(), GroupMemory::default());
}

#[test]
fn a_transaction_replaces_committed_offsets_in_memory_that_a_failover_has_overfilled() {
    let mut story = Story::loaded(&[]);
    story.write(None, "g", 0, at(1));
    let has_room = |story: &Story, producer_id, partition| {
        (story.groups).check_room_to_pend(None, "g", producer_id, &[("t".into(), partition, at(2))])
    };
    story.groups.sibling().set_memory_max(GroupMemory::default());
    assert_eq!(has_room(&story, 7, 0), Ok(()));
    assert_eq!(has_room(&story, 7, 1), Err(GroupError::NoRoomForOffsets));
    story.write(Some(7), "g", 0, at(2));
    assert_eq!(has_room(&story, 8, 0), Err(GroupError::NoRoomForOffsets));
}

#[test]
fn a_producer_that_names_a_member_commits_only_in_its_generation() {
    let mut groups = empty();
    let caller = |member_id, instance_id, generation| Caller {
        member_id,
        instance_id,
        generation,
    };
    let check = |groups: &Coordinator, id: &str, caller: Caller<'_>| groups.check_transactional_commit(id, caller, &[]);
    assert_eq!(check(&groups, "", NOBODY), Err(GroupError::InvalidGroupId));
    assert_eq!(check(&groups, "g", NOBODY), Ok(()));
    assert_eq!(
        check(&groups, "g", caller("m", None, 1)),
        Err(GroupError::GroupNotFound)
    );
    let join = Join {
        group: "g".into(),
        member_id: String::new(),
        instance_id: Some("i".into()),
        client_id: "c".into(),
        client_host: "/h".into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 30_000,
        protocol_type: "consumer".into(),
        protocols: vec![("range".into(), Bytes::new())].into(),
        require_member_id: false,
        knows_skip_assignment: true,
        new_member_id: "m".into(),
    };
    groups.join(None, 1, join, 0);
    let member = caller("m", Some("i"), 1);
    assert_eq!(
        groups.check_commit("g", member, true, &[], 0),
        Err(GroupError::RebalanceInProgress)
    );
    for (caller, expected) in [
        (member, Ok(())),
        (NOBODY, Ok(())),
        (caller("m", None, 0), Err(GroupError::IllegalGeneration)),
        (caller("m", None, -1), Err(GroupError::IllegalGeneration)),
        (caller("stranger", None, 1), Err(GroupError::UnknownMember)),
        (caller("zombie", Some("i"), 1), Err(GroupError::FencedInstance)),
    ] {
        assert_eq!(check(&groups, "g", caller), expected, "{caller:?}");
    }
}

#[derive(Clone, Copy, Debug)]
enum GroupAction {
    Write(Option<i64>, &'static str, i32),
    End(i64, bool),
    DeleteOffset(&'static str, i32),
    DeleteGroup(&'static str),
    /// A new coordinator loads a log that ends after so many records of a snapshot.
    CutSnapshot(usize),
    /// A new coordinator loads a log that starts with a snapshot.
    Snapshot,
}

fn step() -> impl Strategy<Value = GroupAction> {
    let group = || prop::sample::select(&["g", "h"][..]);
    prop_oneof![
        8 => (prop::option::weighted(0.8, 0..3_i64), group(), 0..2).prop_map(|(p, g, n)| GroupAction::Write(p, g, n)),
        3 => (0..3_i64, any::<bool>()).prop_map(|(producer_id, commits)| GroupAction::End(producer_id, commits)),
        1 => (group(), 0..2).prop_map(|(group, partition)| GroupAction::DeleteOffset(group, partition)),
        1 => group().prop_map(GroupAction::DeleteGroup),
        2 => (0..10_usize).prop_map(GroupAction::CutSnapshot),
        1 => Just(GroupAction::Snapshot),
    ]
}

proptest! {
    /// Offsets grow with each step, so the latest record has the highest.
    #[test]
    fn the_latest_committed_record_wins_across_deletions_snapshots_and_loads(
        steps in prop::collection::vec(step(), 1..50),
    ) {
        let mut story = Story::loaded(&[]);
        // All offsets of a partition since its deletion, each with its producer while that is open.
        let mut model = BTreeMap::<(&str, i32), Vec<(i64, Option<i64>)>>::new();
        for (offset, step) in (0..).zip(steps) {
            match step {
                GroupAction::Write(producer_id, group, partition) => {
                    story.write(producer_id, group, partition, at(offset));
                    model.entry((group, partition)).or_default().push((offset, producer_id));
                }
                GroupAction::End(producer_id, commits) => {
                    story.end(producer_id, if commits { Outcome::Commit } else { Outcome::Abort });
                    for written in model.values_mut() {
                        written.retain(|(_, open)| commits || *open != Some(producer_id));
                        written.iter_mut().for_each(|(_, open)| *open = open.filter(|id| *id != producer_id));
                    }
                }
                GroupAction::DeleteOffset(group, partition) => {
                    _ = story.groups.delete_offsets(group, &[("t".into(), partition)]);
                    model.remove(&(group, partition));
                }
                GroupAction::DeleteGroup(group) => {
                    _ = story.groups.delete(group);
                    model.retain(|(id, _), _| *id != group);
                }
                GroupAction::CutSnapshot(count) => {
                    story.log.extend(story.snapshot().into_iter().take(count));
                    story = Story::loaded(&story.log);
                }
                GroupAction::Snapshot => story = Story::loaded(&story.snapshot()),
            }
            story.drain();
            for (group, partition) in [("g", 0), ("g", 1), ("h", 0), ("h", 1)] {
                let written = model.get(&(group, partition)).map_or(&[][..], Vec::as_slice);
                let committed = written.iter().rfind(|(_, open)| open.is_none()).map(|(offset, _)| *offset);
                let is_pending = written.last().is_some_and(|(_, open)| open.is_some());
                prop_assert_eq!(story.read(group, partition), (committed, is_pending));
            }
        }
    }
}

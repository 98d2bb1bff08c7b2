//! After any cut groups have their offsets and members, no partition has two owners, and the
//! members go on to a stable group. That holds also if the snapshot has changes that the log had
//! refused.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use millrace_broker::{coordinator::groups::NO_USER, hangups::Hangup};
use millrace_client::assignors::{self, Partitions};
use millrace_cluster::{
    group::{
        assignors::Assignment,
        classic::Group,
        coordinator::{Caller, Join},
        modern::{GroupType, Heartbeat},
        offsets::Committed,
    },
    metadata::ConfigResource,
};
use millrace_engine::{LeaderEpoch, Offset, PartitionKey};
use millrace_net::kafka::errors::ResponseError;

use super::{Bench, remains};
use crate::{
    cluster::{Member, NODES},
    coordinator_faults::{OFFSETS, min_insync},
    heartbeats::{self, assignment_of, keys_of},
    node::{self, MIN_INSYNC, PARTITIONS, TOPIC, TOPIC_NAME},
    wire::{To, Wire},
    world::World,
};

const LOG: PartitionKey = PartitionKey {
    topic: OFFSETS,
    partition: 0,
};
/// A consumer group, a classic group that becomes one, and a share group.
const GROUPS: [&str; 3] = ["consumers", "upgraded", "workers"];
const CONSUMERS: &str = GROUPS[0];
const UPGRADED: &str = GROUPS[1];
const WORKERS: &str = GROUPS[2];
/// A client outside the group, which may commit while the group has no members.
const NO_MEMBER: Caller<'static> = Caller {
    member_id: "",
    instance_id: None,
    generation: -1,
};
/// No member expires in a test.
const SESSION_MS: i32 = 60_000;

/// What a coordinator shows of a group, without the epochs that a load may raise.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Shown {
    group_type: GroupType,
    offsets: Vec<(i32, Offset)>,
    /// Each with its epoch, assignment and profile.
    members: BTreeMap<String, String>,
    /// Partitions that have share state.
    initialized: i32,
}

fn show(group: &Group) -> Shown {
    let (modern, classic) = (group.modern(), group.members.iter());
    let members = || modern.into_iter().flat_map(|modern| modern.members());
    let assigned: Vec<_> = members().flat_map(|m| keys_of(&m.assignment())).collect();
    let is_exclusive = assigned.len() == assigned.iter().collect::<BTreeSet<_>>().len();
    assert!(
        is_exclusive || group.group_type() == GroupType::Share,
        "{} assigns {assigned:?}",
        group.id
    );
    let members = members().map(|m| {
        (
            m.id.clone(),
            format!("{} {:?} {:?}", m.epoch, m.assignment(), m.profile),
        )
    });
    Shown {
        group_type: group.group_type(),
        offsets: group
            .offsets
            .iter()
            .map(|(_, index, committed)| (index, committed.offset))
            .collect(),
        members: members
            .chain(classic.map(|m| (m.id.clone(), format!("{:?}", m.assignment))))
            .collect(),
        initialized: modern.map_or(0, |modern| modern.initialized_topics().map(|(_, _, count)| count).sum()),
    }
}

async fn show_all(member: Member) -> Vec<Shown> {
    let (coordinator, mut all) = (member.coordinator(), Vec::new());
    for group in GROUPS {
        let read = coordinator
            .groups
            .read(&member.replication, group, |found| found.map(show))
            .await;
        all.push(read.expect("it is loaded").unwrap_or_else(|| panic!("{group} is lost")));
    }
    all
}

/// A member that has revoked by its next heartbeat, and sends all fields.
#[derive(Clone, Debug)]
struct Scripted {
    request: Heartbeat,
    assigned: BTreeSet<PartitionKey>,
    /// With those that it has yet to revoke.
    owned: BTreeSet<PartitionKey>,
}

impl Scripted {
    fn new(group: &str, member_id: &str) -> Self {
        let is_share = group == WORKERS;
        let request = Heartbeat {
            is_share,
            group: group.into(),
            member_id: member_id.into(),
            rebalance_timeout_ms: (!is_share).then_some(SESSION_MS),
            topics: Some(vec![TOPIC_NAME.into()]),
            ..Heartbeat::default()
        };
        Self {
            request,
            assigned: BTreeSet::new(),
            owned: BTreeSet::new(),
        }
    }

    async fn try_beat(&mut self, wire: &Wire) -> Result<(), ResponseError> {
        self.owned = self.assigned.clone();
        let owned: Assignment = assignment_of(&self.owned);
        self.request.owned = (!self.request.is_share).then_some(owned);
        let response = heartbeats::send(wire, To::Node(0), self.request.clone()).await;
        let response = response.unwrap_or(Err(ResponseError::CoordinatorLoadInProgress))?;
        self.request.member_epoch = response.member_epoch;
        if let Some(assignment) = &response.assignment {
            self.assigned = keys_of(assignment);
            self.owned.extend(&self.assigned);
        }
        Ok(())
    }

    async fn beat(&mut self, wire: &Wire) {
        wire.sleep(25).await;
        self.try_beat(wire).await.expect("there are no faults");
    }

    fn leaving(&mut self) -> &mut Self {
        self.request.member_epoch = -1;
        self.assigned.clear();
        self
    }
}

/// A classic member of [`UPGRADED`] that has all partitions.
async fn join_classically(member: Member) {
    let (groups, hangup) = (&member.coordinator().groups, Hangup::default());
    let join = Join {
        group: UPGRADED.into(),
        member_id: String::new(),
        instance_id: None,
        client_id: String::new(),
        client_host: String::new(),
        session_timeout_ms: SESSION_MS,
        rebalance_timeout_ms: SESSION_MS,
        protocol_type: "consumer".into(),
        protocols: vec![("range".to_owned(), assignors::subscription(TOPIC_NAME))].into(),
        require_member_id: false,
        knows_skip_assignment: true,
        new_member_id: "classic".into(),
    };
    let joined = groups
        .join(&member.replication, &NO_USER.into(), join, &hangup)
        .await
        .expect("it joins");
    let caller = Caller {
        member_id: &joined.member_id,
        instance_id: None,
        generation: joined.generation,
    };
    let all = Partitions::from([(TOPIC_NAME.into(), (0..PARTITIONS as i32).collect())]);
    let assignments: Vec<(String, Bytes)> = vec![(joined.member_id.clone(), assignors::encode(&all))];
    let synced = groups.sync(
        &member.replication,
        UPGRADED,
        caller,
        (None, None),
        assignments,
        &hangup,
    );
    synced.await.expect("it leads");
}

async fn commit_offsets(member: Member) {
    let committed = |index: u32| Committed {
        offset: Offset(10 + i64::from(index)),
        leader_epoch: LeaderEpoch::NONE,
        metadata: String::new(),
        commit_ms: member.context.wall_ms(),
        topic_id: Some(TOPIC),
    };
    for group in [CONSUMERS, UPGRADED] {
        let offsets = (0..2).map(|index| (TOPIC_NAME.to_owned(), index as i32, committed(index)));
        let groups = &member.coordinator().groups;
        let user = NO_USER.into();
        let commit = groups.commit(&member.replication, &user, group, NO_MEMBER, offsets.collect());
        commit.await.expect("the group has no members");
    }
}

/// Lets members come and go, and returns those that are left. One of them has yet to revoke.
async fn populate(wire: &Wire) -> Vec<Scripted> {
    let [mut first, mut second, mut gone] = ["z-first", "b-second", "gone"].map(|id| Scripted::new(CONSUMERS, id));
    second.request.instance_id = Some("static".into());
    (second.request.topics, second.request.pattern) = (Some(Vec::new()), Some("rec.*".into()));
    let [mut worker, mut other] = ["worker", "other"].map(|id| Scripted::new(WORKERS, id));
    for _ in 0..3 {
        for member in [&mut first, &mut gone, &mut worker, &mut other] {
            member.beat(wire).await;
        }
    }
    gone.leaving().beat(wire).await;
    first.beat(wire).await;
    second.beat(wire).await;
    second.beat(wire).await;
    first.beat(wire).await;
    assert!(
        first.assigned.len() < first.owned.len() && second.owned.is_empty(),
        "{first:?} {second:?}"
    );
    vec![first, second, worker, other]
}

/// Members leave and join while the log refuses appends. Returns them all.
fn change_in_vain(bench: &mut Bench, mut members: Vec<Scripted>) -> Vec<Scripted> {
    bench.apply(min_insync(NODES));
    bench.0.world.crash(2);
    let is_short = |world: &World| (world.cluster.image().partition(&OFFSETS, 0)).is_some_and(|p| p.isr.len() < NODES);
    bench
        .0
        .step_until("a replica leaves the ISR", is_short)
        .expect("it is fenced");
    members[0].leaving();
    members[2].leaving();
    members.extend(
        [(CONSUMERS, "a-third"), (WORKERS, "hired"), (UPGRADED, "new")].map(|(group, id)| Scripted::new(group, id)),
    );
    let members = bench.as_client(async move |wire| {
        for index in [0, 1, 2, 4, 5, 6, 1, 4] {
            wire.sleep(25).await;
            let response = members[index].try_beat(wire).await;
            assert!(response.is_err(), "{:?} is told what is not committed", members[index]);
        }
        members
    });
    bench.apply(min_insync(MIN_INSYNC));
    bench.0.heal().expect("the replica returns");
    members
}

/// The members go on with a coordinator that has just loaded, until those that stay have all
/// partitions.
async fn go_on(wire: &Wire, mut members: Vec<Scripted>) -> Result<(), String> {
    members.retain(|member| member.request.group != UPGRADED);
    for _ in 0..10 {
        for index in 0..members.len() {
            let result = members[index].try_beat(wire).await;
            let member = &members[index];
            let is_rival = |(at, other): (usize, &Scripted)| {
                at != index
                    && !member.request.is_share
                    && !other.request.is_share
                    && !other.owned.is_disjoint(&member.owned)
            };
            match result {
                Ok(()) if members.iter().enumerate().any(is_rival) => return Err(format!("two owners: {members:?}")),
                Ok(()) | Err(ResponseError::CoordinatorLoadInProgress) => {}
                Err(ResponseError::UnknownMemberId) if member.request.member_epoch < 0 => {}
                Err(error) => return Err(format!("{member:?} is told {error:?}")),
            }
        }
        let is_served = |group: &str| {
            let staying = members
                .iter()
                .filter(|m| m.request.group == group && m.request.member_epoch >= 0);
            let all: BTreeSet<_> = staying.clone().flat_map(|member| &member.assigned).collect();
            all.len() == PARTITIONS as usize && staying.clone().all(|member| !member.assigned.is_empty())
        };
        if is_served(CONSUMERS) && is_served(WORKERS) {
            return Ok(());
        }
        wire.sleep(10).await;
    }
    Err(format!("partitions or members are left over: {members:?}"))
}

#[test]
fn groups_go_on_after_a_crash_at_any_batch() {
    let long_sessions = GROUPS.into_iter().flat_map(|group| {
        let set = |name| node::setting(ConfigResource::Group(group.into()), name, SESSION_MS);
        ["consumer.session.timeout.ms", "share.session.timeout.ms"].map(set)
    });
    let mut bench = Bench::new(long_sessions.collect());
    bench.at_coordinator(commit_offsets);
    bench.at_coordinator(join_classically);
    let members = bench.as_client(populate);
    let (old, before, same) = (bench.records(LOG), bench.at_coordinator(show_all), bench.snapshot(LOG));
    let later_members = change_in_vain(&mut bench, members.clone());
    let (changed, after) = (bench.snapshot(LOG), bench.at_coordinator(show_all));
    assert!(
        before
            .iter()
            .zip(&after)
            .all(|(before, after)| before.members != after.members),
        "{after:?}"
    );
    assert!(
        same.len() > 20 && changed.len() > 20,
        "{} {}",
        same.len(),
        changed.len()
    );

    for (snapshot, after, members) in [(&same, &before, &members), (&changed, &after, &later_members)] {
        for (cut, log) in remains(&old, snapshot).iter().enumerate() {
            bench.load(LOG, log);
            let loaded = bench.at_coordinator(show_all);
            assert!(
                loaded == before || *after != before && cut > 0,
                "after {cut} records: {loaded:?}, not {before:?}"
            );
            assert!(
                loaded == *after || cut <= snapshot.len(),
                "the snapshot has {loaded:?}, not {after:?}"
            );
            for ((found, before), after) in loaded.iter().zip(&before).zip(after) {
                let mut lasting = before.members.keys().filter(|id| after.members.contains_key(*id));
                let is_whole = (&found.offsets, found.initialized) == (&before.offsets, before.initialized)
                    && [before.group_type, after.group_type].contains(&found.group_type)
                    && lasting.all(|id| found.members.contains_key(id));
                assert!(is_whole, "after {cut} records: {found:?}, from {before:?} to {after:?}");
            }
            let members = members.clone();
            let went_on = bench.as_client(async move |wire| go_on(wire, members).await);
            assert_eq!(went_on, Ok(()), "after {cut} records");
        }
    }
}

//! A member of the classic protocol, eager or cooperative, with the assignors of `millrace-client`.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use bytes::Bytes;
use millrace::hangups::Hangup;
use millrace_client::assignors::{self, Assignor, Partitions, Subscription};
use millrace_cluster::group::{
    GroupError,
    coordinator::{Join, Joined},
};
use millrace_engine::PartitionKey;

use super::{
    GROUPS, INTERESTS, LASTING, MIGRATING, REBALANCE_MS, Shared, coordinator,
    holdings::{Holdings, lasting_name},
};
use crate::{cluster::Member, node::GROUP_SESSION_MS};

const GROUP: &str = GROUPS[MIGRATING];
const TOPICS: &[&str] = INTERESTS[0].2;
/// Time that a member waits for the response to JoinGroup or SyncGroup, ms.
const JOIN_MS: u64 = REBALANCE_MS as u64 + 200;

struct Classic {
    shared: Rc<Shared>,
    holdings: Holdings,
    needs_join: bool,
}

/// Runs a process until it leaves or dies.
pub(super) async fn run(holdings: Holdings) {
    let shared = Rc::clone(&holdings.shared);
    let wire = &shared.wire;
    let mut classic = Classic {
        shared: Rc::clone(&shared),
        holdings,
        needs_join: true,
    };
    while !wire.is_closing.get() && !wire.strikes(120) && !shared.is_outdated(MIGRATING, true) {
        let outcome = match classic.needs_join {
            true => classic.rebalance().await,
            false => classic.beat().await,
        };
        match outcome {
            Some(Ok(())) if !classic.needs_join => {
                classic.holdings.stall().await;
                classic.holdings.work().await;
                wire.sleep(20).await;
            }
            Some(Err(error)) => classic.recover(error),
            _ => {}
        }
        wire.sleep(10).await;
    }
    if !wire.strikes(4) {
        classic.leave().await;
    }
}

impl Classic {
    fn recover(&mut self, error: GroupError) {
        match error {
            GroupError::NotCoordinator | GroupError::Loading | GroupError::MemberIdRequired => return,
            GroupError::RebalanceInProgress => {}
            GroupError::IllegalGeneration => self.holdings.lose(),
            GroupError::UnknownMember | GroupError::FencedInstance => {
                self.holdings.lose();
                self.holdings.me.member_id.clear();
            }
            error => self
                .shared
                .wire
                .cluster
                .violate(format!("a classic member is told {error:?}")),
        }
        self.needs_join = true;
    }

    async fn beat(&mut self) -> Option<Result<(), GroupError>> {
        let (me, sent) = (self.holdings.me.clone(), self.shared.wire.now());
        let handle = move |member: Member| {
            let me = me.clone();
            async move {
                let groups = &member.coordinator().groups;
                (groups.with(&member.replication, GROUP, |state, now| {
                    state.heartbeat(GROUP, me.caller(), now)
                }))
                .await
            }
        };
        let outcome = self.shared.ask(MIGRATING, handle).await?;
        Some(outcome.map(|()| self.holdings.trust(TOPICS, true, sent + GROUP_SESSION_MS)))
    }

    async fn rebalance(&mut self) -> Option<Result<(), GroupError>> {
        let joined = match self.join().await? {
            Ok(joined) => joined,
            Err((error, member_id)) => {
                if error == GroupError::MemberIdRequired {
                    self.holdings.me.member_id = member_id;
                }
                return Some(Err(error));
            }
        };
        (self.holdings.me.member_id, self.holdings.me.epoch) = (joined.member_id.clone(), joined.generation);
        let sent = self.shared.wire.now();
        let assigned = match self.sync(self.assign(&joined)).await? {
            Ok(assigned) => assigned,
            Err(error) => return Some(Err(error)),
        };
        self.shared.count("classic syncs");
        // A cooperative member that gives something up joins again, so that another can have it.
        self.needs_join = !self.holdings.owned().is_subset(&assigned);
        self.holdings.keep(&assigned);
        self.holdings.take(&assigned);
        self.holdings.trust(TOPICS, true, sent + GROUP_SESSION_MS);
        Some(Ok(()))
    }

    async fn join(&mut self) -> Option<Result<Joined, (GroupError, String)>> {
        let assignor = self.shared.assignor;
        if assignor == Assignor::Range {
            self.holdings.keep(&BTreeSet::new());
        }
        let mut owned = Partitions::new();
        for key in self.holdings.owned() {
            let name = lasting_name(key).expect("it subscribes to no other");
            owned.entry(name.into()).or_default().insert(key.partition as i32);
        }
        let me = &self.holdings.me;
        let subscription = Subscription {
            topics: TOPICS.iter().map(|name| (*name).into()).collect(),
            owned,
            generation: me.epoch,
        };
        let join = Join {
            group: GROUP.into(),
            member_id: me.member_id.clone(),
            instance_id: me.instance_id.clone(),
            client_id: String::new(),
            client_host: String::new(),
            session_timeout_ms: GROUP_SESSION_MS as i32,
            rebalance_timeout_ms: REBALANCE_MS as i32,
            protocol_type: "consumer".into(),
            protocols: vec![(
                assignor.name().to_owned(),
                assignors::encode_subscription(&subscription),
            )]
            .into(),
            require_member_id: true,
            knows_skip_assignment: true,
            new_member_id: self.holdings.new_member_id(),
        };
        let handle = move |member: Member| {
            let join = join.clone();
            async move {
                (member.coordinator().groups)
                    .join(&member.replication, join, &Hangup::default())
                    .await
            }
        };
        self.shared.wire.ask_once(coordinator(MIGRATING), JOIN_MS, handle).await
    }

    /// The assignments of all members if this one leads, and else none.
    fn assign(&self, joined: &Joined) -> Vec<(String, Bytes)> {
        let members = joined.members.iter().filter(|_| !joined.skip_assignment);
        let members = members.map(|(id, _, metadata)| {
            let subscription = assignors::read_subscription(metadata.clone());
            (id.as_str().into(), subscription.expect("a valid subscription"))
        });
        let image = self.shared.wire.cluster.image();
        let count = |name: &str| image.topic(name).map_or(0, |topic| topic.partitions.len() as i32);
        let counts: BTreeMap<_, _> = TOPICS.iter().map(|name| ((*name).into(), count(name))).collect();
        let shares = self.shared.assignor.assign(&members.collect(), &counts);
        (shares
            .iter()
            .map(|(id, share)| (id.to_string(), assignors::encode(share))))
        .collect()
    }

    async fn sync(&self, assignments: Vec<(String, Bytes)>) -> Option<Result<BTreeSet<PartitionKey>, GroupError>> {
        let (me, protocol) = (
            self.holdings.me.clone(),
            (Some("consumer"), Some(self.shared.assignor.name())),
        );
        let handle = move |member: Member| {
            let (me, assignments) = (me.clone(), assignments.clone());
            async move {
                let (groups, hangup) = (&member.coordinator().groups, Hangup::default());
                (groups.sync(&member.replication, GROUP, me.caller(), protocol, assignments, &hangup)).await
            }
        };
        let synced = self
            .shared
            .wire
            .ask_once(coordinator(MIGRATING), JOIN_MS, handle)
            .await?;
        Some(synced.map(|synced| {
            let partitions = assignors::read_assignment(synced.assignment).expect("a valid assignment");
            let keys = LASTING.iter().flat_map(|&(topic, name)| {
                partitions
                    .get(name)
                    .into_iter()
                    .flatten()
                    .map(move |index| PartitionKey {
                        topic,
                        partition: *index as u32,
                    })
            });
            keys.collect()
        }))
    }

    /// A static member only goes silent.
    async fn leave(mut self) {
        self.holdings.keep(&BTreeSet::new());
        let me = self.holdings.me.clone();
        if me.instance_id.is_some() {
            return;
        }
        let handle = move |member: Member| {
            let id = me.member_id.clone();
            async move {
                (member.coordinator().groups)
                    .leave(&member.replication, GROUP, &[(&id, None)])
                    .await
            }
        };
        // Otherwise its session ends.
        _ = self.shared.ask(MIGRATING, handle).await;
    }
}

//! A member of the classic protocol, eager or cooperative, with the assignors of `millrace-client`.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use millrace_client::assignors::{self, Assignor, Partitions, Subscription};
use millrace_engine::PartitionKey;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{HeartbeatRequest, join_group::*, leave_group::*, sync_group::*},
};

use super::{
    GROUPS, INTERESTS, LASTING, MIGRATING, MembersShared, REBALANCE_MS, coordinator,
    holdings::{Holdings, lasting_name},
};
use crate::{node::GROUP_SESSION_MS, requests};

const GROUP: &str = GROUPS[MIGRATING];
const TOPICS: &[&str] = INTERESTS[0].2;
/// Time that a member waits for the response to JoinGroup or SyncGroup, ms.
const JOIN_MS: u64 = REBALANCE_MS as u64 + 200;

struct Classic {
    shared: Rc<MembersShared>,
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
    fn recover(&mut self, error: ResponseError) {
        match error {
            ResponseError::NotCoordinator
            | ResponseError::CoordinatorLoadInProgress
            | ResponseError::MemberIdRequired => return,
            ResponseError::RebalanceInProgress => {}
            ResponseError::IllegalGeneration => self.holdings.lose(),
            ResponseError::UnknownMemberId | ResponseError::FencedInstanceId => {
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

    async fn beat(&mut self) -> Option<Result<(), ResponseError>> {
        let (me, sent) = (self.holdings.me.clone(), self.shared.wire.now());
        let request = HeartbeatRequest {
            group_id: GROUP.into(),
            generation_id: me.epoch,
            member_id: me.member_id.into(),
            group_instance_id: me.instance_id.map(Into::into),
        };
        let outcome = requests::result(
            self.shared
                .wire
                .request(coordinator(MIGRATING), 4, &request)
                .await?
                .error_code,
        );
        Some(outcome.map(|()| self.holdings.trust(TOPICS, true, sent + GROUP_SESSION_MS)))
    }

    async fn rebalance(&mut self) -> Option<Result<(), ResponseError>> {
        let joined = self.join().await?;
        if let Err(error) = requests::result(joined.error_code) {
            if error == ResponseError::MemberIdRequired {
                self.holdings.me.member_id = joined.member_id.into();
            }
            return Some(Err(error));
        }
        (self.holdings.me.member_id, self.holdings.me.epoch) = (joined.member_id.to_string(), joined.generation_id);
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

    async fn join(&mut self) -> Option<JoinGroupResponse> {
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
        let join = JoinGroupRequest {
            group_id: GROUP.into(),
            member_id: me.member_id.as_str().into(),
            group_instance_id: me.instance_id.as_deref().map(Into::into),
            session_timeout_ms: GROUP_SESSION_MS as i32,
            rebalance_timeout_ms: REBALANCE_MS as i32,
            protocol_type: "consumer".into(),
            protocols: vec![JoinGroupRequestProtocol {
                name: assignor.name().into(),
                metadata: assignors::encode_subscription(&subscription),
            }],
            reason: None,
        };
        self.shared
            .wire
            .request(coordinator(MIGRATING).within(JOIN_MS), 9, &join)
            .await
    }

    /// The assignments of all members if this one leads, and else none.
    fn assign(&self, joined: &JoinGroupResponse) -> Vec<SyncGroupRequestAssignment> {
        let members = joined.members.iter().filter(|_| !joined.skip_assignment);
        let members = members.map(|member| {
            let subscription = assignors::read_subscription(member.metadata.clone());
            (member.member_id.clone(), subscription.expect("a valid subscription"))
        });
        let image = self.shared.wire.cluster.image();
        let count = |name: &str| image.topic(name).map_or(0, |topic| topic.partitions.len() as i32);
        let counts: BTreeMap<_, _> = TOPICS.iter().map(|name| ((*name).into(), count(name))).collect();
        let shares = self.shared.assignor.assign(&members.collect(), &counts);
        let assignment = |(member_id, share)| SyncGroupRequestAssignment {
            member_id,
            assignment: assignors::encode(&share),
        };
        shares.into_iter().map(assignment).collect()
    }

    async fn sync(
        &self,
        assignments: Vec<SyncGroupRequestAssignment>,
    ) -> Option<Result<BTreeSet<PartitionKey>, ResponseError>> {
        let me = self.holdings.me.clone();
        let request = SyncGroupRequest {
            group_id: GROUP.into(),
            generation_id: me.epoch,
            member_id: me.member_id.into(),
            group_instance_id: me.instance_id.map(Into::into),
            protocol_type: Some("consumer".into()),
            protocol_name: Some(self.shared.assignor.name().into()),
            assignments,
        };
        let synced = self
            .shared
            .wire
            .request(coordinator(MIGRATING).within(JOIN_MS), 5, &request)
            .await?;
        Some(requests::result(synced.error_code).map(|()| {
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
        let request = LeaveGroupRequest {
            group_id: GROUP.into(),
            members: vec![MemberIdentity {
                member_id: me.member_id.into(),
                ..Default::default()
            }],
            ..Default::default()
        };
        // Otherwise its session ends.
        self.shared.wire.request(coordinator(MIGRATING), 5, &request).await;
    }
}

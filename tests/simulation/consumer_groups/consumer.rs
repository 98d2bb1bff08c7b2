//! A member of a consumer or streams group. Like Java's, it sends only the fields that have changed,
//! and all of them after a failure.

use std::{collections::BTreeSet, rc::Rc};

use millrace_cluster::group::modern::Heartbeat;
use millrace_engine::PartitionKey;
use millrace_net::kafka::errors::ResponseError;

use super::{
    GROUPS, INTERESTS, Interest, MIGRATING, MembersShared, REBALANCE_MS, STREAMS, coordinator,
    holdings::Holdings,
    streams::{self, Standbys},
};
use crate::{
    heartbeats::{self, assignment_of, keys_of},
    node::GROUP_SESSION_MS,
};

struct Consumer {
    shared: Rc<MembersShared>,
    holdings: Holdings,
    interest: Interest,
    /// The subscription and the partitions that the coordinator has heard of; `None` after a
    /// failure.
    reported: Option<(Interest, BTreeSet<PartitionKey>)>,
    /// The last assignment.
    assigned: BTreeSet<PartitionKey>,
    /// When it revokes the partitions that are not assigned.
    revokes_at: Option<i64>,
    /// When it sent the last request that left it nothing to revoke.
    settled_at: i64,
    standbys: Standbys,
}

/// Runs a process until it leaves or dies.
pub(super) async fn run(mut holdings: Holdings) {
    holdings.me.member_id = holdings.new_member_id();
    let (shared, group) = (Rc::clone(&holdings.shared), holdings.group);
    let wire = &shared.wire;
    let any_interest = || match group {
        MIGRATING | STREAMS => INTERESTS[0],
        _ => INTERESTS[wire.below(INTERESTS.len() as u64) as usize],
    };
    let mut consumer = Consumer {
        shared: Rc::clone(&shared),
        holdings,
        interest: any_interest(),
        reported: None,
        assigned: BTreeSet::new(),
        revokes_at: None,
        settled_at: 0,
        standbys: Standbys::default(),
    };
    while !wire.is_closing.get() && !wire.strikes(80) && !shared.is_outdated(group, false) {
        if wire.strikes(60) {
            consumer.interest = any_interest();
        }
        let pause_ms = consumer.beat().await;
        consumer.holdings.stall().await;
        consumer.holdings.work().await;
        wire.sleep(pause_ms).await;
        if consumer.revokes_at.take_if(|at| *at <= wire.now()).is_some() {
            consumer.holdings.keep(&consumer.assigned);
            shared.count("revocations");
        }
    }
    if !wire.strikes(4) {
        consumer.leave().await;
    }
}

impl Consumer {
    fn header(&self) -> Heartbeat {
        let me = &self.holdings.me;
        Heartbeat {
            group: GROUPS[self.holdings.group].into(),
            member_id: me.member_id.clone(),
            member_epoch: me.epoch,
            instance_id: me.instance_id.clone(),
            ..Heartbeat::default()
        }
    }

    async fn send(&mut self, request: Heartbeat) -> Option<Result<heartbeats::Response, ResponseError>> {
        match self.holdings.seat {
            (STREAMS, seat) => streams::send(&self.shared, seat, request, &mut self.standbys).await,
            (group, _) => heartbeats::send(&self.shared.wire, coordinator(group), request).await,
        }
    }

    /// Sends one heartbeat, and returns the time until the next, ms.
    async fn beat(&mut self) -> u64 {
        let (shared, group, owned) = (Rc::clone(&self.shared), self.holdings.group, self.holdings.owned());
        let (mut request, reported) = (self.header(), self.reported.take());
        if reported.is_none() {
            request.rebalance_timeout_ms = Some(REBALANCE_MS as i32);
            request.assignor = (GROUPS[group] == "range").then(|| "range".into());
        }
        if reported.as_ref().is_none_or(|(interest, _)| *interest != self.interest) {
            request.topics = Some(self.interest.0.iter().map(|name| (*name).into()).collect());
            request.pattern = Some(self.interest.1.into());
        }
        if reported.is_none_or(|(_, partitions)| partitions != owned) || self.standbys.is_unreported() {
            request.owned = Some(assignment_of(&owned));
        }
        let sent = shared.wire.now();
        match self.send(request).await {
            Some(Ok(response)) => {
                self.reported = Some((self.interest, owned));
                self.follow(&response, sent);
                return response.interval_ms as u64;
            }
            Some(Err(ResponseError::UnknownMemberId | ResponseError::FencedMemberEpoch)) => {
                self.start_over();
            }
            // The group is a classic one again, or its members are gone.
            Some(Err(ResponseError::GroupIdNotFound)) if self.holdings.me.epoch > 0 => {
                self.start_over();
            }
            // A late join of an earlier process has taken the instance id.
            Some(Err(ResponseError::FencedInstanceId)) => self.start_over(),
            Some(Err(ResponseError::UnreleasedInstanceId)) => shared.count("unreleased instances"),
            Some(Err(ResponseError::CoordinatorLoadInProgress)) => shared.count("heartbeats put off"),
            Some(Err(ResponseError::NotCoordinator)) | None => {}
            Some(Err(error)) => shared
                .wire
                .cluster
                .violate(format!("{} is told {error:?}", self.holdings.me.member_id)),
        }
        10
    }

    fn follow(&mut self, response: &heartbeats::Response, sent: i64) {
        let (wire, me) = (&self.shared.wire, &mut self.holdings.me);
        if response.member_epoch < me.epoch.max(1) {
            (wire.cluster).violate(format!("{} is told {response:?} in epoch {}", me.member_id, me.epoch));
        }
        me.epoch = response.member_epoch;
        if let Some(assignment) = &response.assignment {
            self.assigned = keys_of(assignment);
            self.holdings.take(&self.assigned);
        }
        if self.holdings.owned() == self.assigned {
            self.revokes_at = None;
            // The timeout of a rebalance holds for standbys too, and runs while responses fail.
            if !self.standbys.has_revoked() {
                self.settled_at = sent;
            }
        } else if self.revokes_at.is_none() {
            let longest_ms = if wire.strikes(15) { 2 * REBALANCE_MS } else { 80 };
            self.revokes_at = Some(wire.now() + wire.below(longest_ms as u64) as i64);
        }
        let until = (sent + GROUP_SESSION_MS).min(self.settled_at + REBALANCE_MS);
        self.holdings.trust(self.interest.2, false, until);
    }

    fn start_over(&mut self) {
        self.shared.count("members fenced");
        self.holdings.lose();
        self.assigned.clear();
        (self.holdings.me.epoch, self.revokes_at) = (0, None);
    }

    async fn leave(mut self) {
        self.holdings.keep(&BTreeSet::new());
        let is_static = self.holdings.me.instance_id.is_some();
        let request = Heartbeat {
            member_epoch: if is_static { -2 } else { -1 },
            ..self.header()
        };
        if let Some(Ok(_)) = self.send(request).await {
            self.shared.count(if is_static { "static leaves" } else { "leaves" });
        }
    }
}

//! The partitions of one process under either protocol, and its commits.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use millrace_engine::PartitionKey;
use millrace_net::kafka::messages::OffsetCommitRequest;

use super::{
    GROUPS, LASTING, MembersShared, coordinator,
    ledger::{Claim, Ledger, Seat},
};
use crate::{
    node::GROUP_SESSION_MS,
    requests::{self, OFFSET_COMMIT, OFFSET_FETCH},
};

/// A member as its requests name it.
#[derive(Clone)]
pub(super) struct Identity {
    pub(super) member_id: String,
    pub(super) instance_id: Option<String>,
    /// Its member epoch or generation.
    pub(super) epoch: i32,
}

/// Dropping it is the end of the process.
pub(super) struct Holdings {
    pub(super) shared: Rc<MembersShared>,
    pub(super) group: usize,
    pub(super) seat: Seat,
    pub(super) me: Identity,
    /// The next offset of each partition, once it was read from the coordinator.
    positions: BTreeMap<PartitionKey, Option<i64>>,
}

impl Drop for Holdings {
    fn drop(&mut self) {
        self.shared.ledger.borrow_mut().withdraw(self.seat);
    }
}

pub(super) fn lasting_name(key: PartitionKey) -> Option<&'static str> {
    LASTING.iter().find(|(id, _)| *id == key.topic).map(|(_, name)| *name)
}

/// Whether the commit was acknowledged, if there is a response.
async fn commit(
    shared: &Rc<MembersShared>,
    group: usize,
    who: Identity,
    key: PartitionKey,
    offset: i64,
) -> Option<bool> {
    let request = OffsetCommitRequest {
        generation_id_or_member_epoch: who.epoch,
        member_id: who.member_id.into(),
        group_instance_id: who.instance_id.map(Into::into),
        ..requests::commit(GROUPS[group], &[(key, offset, String::new())])
    };
    let floor = shared.ledger.borrow().floor(group, key);
    let response = shared.wire.request(coordinator(group), OFFSET_COMMIT, &request).await?;
    let is_accepted = requests::is_committed(&response, key);
    if is_accepted {
        shared.check(|ledger, _| ledger.committed(group, key, floor, offset));
    }
    Some(is_accepted)
}

/// Delivers a commit of a partition's previous owner again, once a later one has moved on. As in
/// Kafka, a member may commit any partition in its current epoch, so the commit waits until that is
/// over.
async fn commit_late(shared: Rc<MembersShared>, seat: Seat, who: Identity, key: PartitionKey, offset: i64) {
    for _ in 0..20 {
        shared.wire.sleep(20).await;
        let is_outdated = |ledger: &Ledger| {
            ledger.floor(seat.0, key) > offset + 1 && ledger.has_left_epoch(seat, &who.member_id, who.epoch)
        };
        if is_outdated(&shared.ledger.borrow()) {
            if commit(&shared, seat.0, who, key, offset).await == Some(false) {
                shared.count("late commits refused");
            }
            return;
        }
    }
}

impl Holdings {
    pub(super) fn new(shared: &Rc<MembersShared>, group: usize, seat: usize) -> Self {
        Self {
            shared: Rc::clone(shared),
            group,
            seat: (group, seat),
            me: Identity {
                member_id: String::new(),
                instance_id: (seat == 0).then(|| "static".into()),
                epoch: 0,
            },
            positions: BTreeMap::new(),
        }
    }

    /// A member id that nobody has had.
    pub(super) fn new_member_id(&self) -> String {
        format!(
            "{}-{}-{}",
            GROUPS[self.group],
            self.seat.1,
            self.shared.wire.now() % 1_000_000
        )
    }

    pub(super) fn owned(&self) -> BTreeSet<PartitionKey> {
        self.positions.keys().copied().collect()
    }

    pub(super) fn take(&mut self, partitions: &BTreeSet<PartitionKey>) {
        for key in partitions {
            self.positions.entry(*key).or_insert_with(|| {
                self.shared.count("partitions assigned");
                None
            });
        }
    }

    /// Believes that it owns its partitions until then.
    pub(super) fn trust(&self, topics: &'static [&'static str], is_classic: bool, trusted_until: i64) {
        let claim = Claim {
            member_id: self.me.member_id.clone(),
            epoch: self.me.epoch,
            is_classic,
            topics,
            partitions: self.owned(),
            trusted_until,
        };
        self.shared.check(|ledger, now| ledger.claim(self.seat, claim, now));
    }

    /// Revokes all other partitions. The member claims nothing until its next response.
    pub(super) fn keep(&mut self, kept: &BTreeSet<PartitionKey>) {
        self.shared.ledger.borrow_mut().withdraw(self.seat);
        for (key, position) in self.positions.extract_if(.., |key, _| !kept.contains(key)) {
            if let Some(offset) = position {
                let late = commit_late(Rc::clone(&self.shared), self.seat, self.me.clone(), key, offset);
                self.shared.wire.spawn(late);
            }
        }
    }

    /// Loses all partitions without a commit.
    pub(super) fn lose(&mut self) {
        self.positions.clear();
        self.keep(&BTreeSet::new());
    }

    /// Now and then stands still for about a session, and goes on as if nothing had happened.
    pub(super) async fn stall(&self) {
        let wire = &self.shared.wire;
        if wire.strikes(50) {
            let ms = GROUP_SESSION_MS as u64 / 2 + wire.below(GROUP_SESSION_MS as u64);
            (self.shared.stalls_end).update(|end| end.max(wire.now() + ms as i64));
            wire.sleep(ms).await;
        }
    }

    /// Reads the committed offset of one partition, or commits its next one.
    pub(super) async fn work(&mut self) {
        let (shared, group) = (Rc::clone(&self.shared), self.group);
        let chosen = shared.wire.below(self.positions.len().max(1) as u64) as usize;
        let Some((&key, position)) = self.positions.iter_mut().nth(chosen) else {
            return;
        };
        let Some(name) = lasting_name(key).filter(|_| !shared.is_idle.get()) else {
            return;
        };
        if let Some(offset) = position {
            if commit(&shared, group, self.me.clone(), key, *offset + 1).await == Some(true) {
                *offset += 1;
                shared.count("commits");
            }
            return;
        }
        let floor = shared.ledger.borrow().floor(group, key);
        let request = requests::fetch_offsets(GROUPS[group], &[name], key.partition);
        let response = shared.wire.request(coordinator(group), OFFSET_FETCH, &request).await;
        *position = response.and_then(|response| Some(requests::offset_of(&response, name)?.committed_offset.max(0)));
        if let Some(offset) = position.filter(|offset| *offset < floor) {
            let text = format!(
                "{} reads offset {offset} of {key} after a commit of {floor}",
                GROUPS[group]
            );
            shared.wire.cluster.violate(text);
        }
    }
}

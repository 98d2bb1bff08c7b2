//! What members own by their last responses, and the offsets that were acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use millrace_engine::PartitionKey;

use super::{GROUPS, SEATS};

/// A group and a seat in it, by their indexes.
pub(super) type Seat = (usize, usize);

/// What a member believes.
#[derive(Clone, Debug)]
pub(super) struct Claim {
    pub(super) member_id: String,
    /// Its member epoch or generation.
    pub(super) epoch: i32,
    pub(super) is_classic: bool,
    pub(super) topics: &'static [&'static str],
    pub(super) partitions: BTreeSet<PartitionKey>,
    /// The coordinator must not remove the member before this time.
    pub(super) trusted_until: i64,
}

/// A member of the consumer protocol, with its id and epoch.
pub(super) type Told = (Seat, String, i32);

#[derive(Default)]
pub(super) struct Ledger {
    claims: BTreeMap<Seat, Claim>,
    /// The highest acknowledged offset, by group.
    floors: BTreeMap<(usize, PartitionKey), i64>,
}

impl Ledger {
    fn trusted(&self, group: usize, now: i64) -> impl Iterator<Item = (&Seat, &Claim)> {
        (self.claims.range((group, 0)..(group, SEATS))).filter(move |(_, claim)| now < claim.trusted_until)
    }

    pub(super) fn claim(&mut self, seat: Seat, claim: Claim, now: i64) -> Result<(), String> {
        self.claims.remove(&seat);
        if now < claim.trusted_until
            && let Some((_, other)) =
                (self.trusted(seat.0, now)).find(|(_, c)| !c.partitions.is_disjoint(&claim.partitions))
        {
            return Err(format!(
                "two owners in {} at {now}: {claim:?} and {other:?}",
                GROUPS[seat.0]
            ));
        }
        self.claims.insert(seat, claim);
        Ok(())
    }

    pub(super) fn withdraw(&mut self, seat: Seat) {
        self.claims.remove(&seat);
    }

    /// Whether a member was told a later epoch.
    pub(super) fn has_left_epoch(&self, seat: Seat, member_id: &str, epoch: i32) -> bool {
        (self.claims.get(&seat)).is_some_and(|claim| claim.member_id == member_id && claim.epoch > epoch)
    }

    pub(super) fn epochs(&self, group: usize) -> Vec<Told> {
        let claims = self.claims.range((group, 0)..(group, SEATS));
        let claims = claims.filter(|(_, claim)| !claim.is_classic);
        (claims.map(|(seat, claim)| (*seat, claim.member_id.clone(), claim.epoch))).collect()
    }

    /// Checks the coordinator's epochs against those that members were `told` before it was asked.
    pub(super) fn check_epochs(
        &self,
        told: &[Told],
        epoch_of: impl Fn(&str) -> Option<i32>,
        now: i64,
    ) -> Result<(), String> {
        for (seat, id, epoch) in told {
            let is_unchanged = |claim: &Claim| claim.member_id == *id && claim.epoch == *epoch;
            let trusts = (self.claims.get(seat)).is_some_and(|claim| is_unchanged(claim) && now < claim.trusted_until);
            if trusts && epoch_of(id) < Some(*epoch) {
                return Err(format!(
                    "{id} was told epoch {epoch}, and its coordinator has {:?}",
                    epoch_of(id)
                ));
            }
        }
        Ok(())
    }

    /// All members trust their responses, and own the partitions of their topics and no others.
    pub(super) fn check_stable(
        &self,
        group: usize,
        partitions_of: impl Fn(&str) -> BTreeSet<PartitionKey>,
        now: i64,
    ) -> Result<(), String> {
        let claims: Vec<&Claim> = self.trusted(group, now).map(|(_, claim)| claim).collect();
        let wanted =
            |claim: &Claim| -> BTreeSet<_> { claim.topics.iter().flat_map(|name| partitions_of(name)).collect() };
        let all: BTreeSet<_> = claims.iter().flat_map(|claim| wanted(claim)).collect();
        let is_stable = claims.len() == SEATS
            && claims.iter().all(|claim| claim.partitions.is_subset(&wanted(claim)))
            && claims.iter().map(|claim| claim.partitions.len()).sum::<usize>() == all.len();
        match is_stable {
            true => Ok(()),
            false => Err(format!("{} shares {all:?} as {claims:?}", GROUPS[group])),
        }
    }

    pub(super) fn floor(&self, group: usize, key: PartitionKey) -> i64 {
        self.floors.get(&(group, key)).copied().unwrap_or(0)
    }

    /// Notes an accepted commit, whose request found this `floor`.
    pub(super) fn committed(&mut self, group: usize, key: PartitionKey, floor: i64, offset: i64) -> Result<(), String> {
        self.floors.insert((group, key), offset.max(self.floor(group, key)));
        match offset < floor {
            true => Err(format!(
                "a commit of {} moves {key} back from {floor} to {offset}",
                GROUPS[group]
            )),
            false => Ok(()),
        }
    }
}

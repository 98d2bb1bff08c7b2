//! Who owns each partition, as the members themselves believe, and for how long nobody did.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use crate::Outcome;

/// The owners of partitions that are numbered from 0.
pub(super) struct Owners(Mutex<Ownerships>);

struct Ownerships {
    partitions: Vec<Ownership>,
    gaps: Gaps,
}

#[derive(Clone, Copy, PartialEq)]
enum Ownership {
    Member(usize),
    NobodySince(Instant),
}

/// The times for which partitions had no owner.
#[derive(Clone, Copy, Default)]
pub(super) struct Gaps {
    pub sum: Duration,
    pub longest: Duration,
    /// When the last one ended.
    pub end: Option<Instant>,
}

impl Owners {
    pub(super) fn new(partitions: usize) -> Self {
        Self(Mutex::new(Ownerships {
            partitions: vec![Ownership::NobodySince(Instant::now()); partitions],
            gaps: Gaps::default(),
        }))
    }

    fn lock(&self) -> MutexGuard<'_, Ownerships> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a member begins to own these partitions. It fails if another still has one.
    pub(super) fn take(&self, member: usize, partitions: impl IntoIterator<Item = usize>) -> Outcome<()> {
        let (state, now) = (&mut *self.lock(), Instant::now());
        for partition in partitions {
            let ownership = state.partitions.get_mut(partition);
            let ownership = ownership.ok_or_else(|| format!("partition {partition} is assigned but does not exist"))?;
            match std::mem::replace(ownership, Ownership::Member(member)) {
                Ownership::Member(other) if other == member => {}
                Ownership::Member(other) => {
                    return Err(format!("partition {partition} has two owners, members {other} and {member}").into());
                }
                Ownership::NobodySince(since) => {
                    state.gaps.sum += now - since;
                    state.gaps.longest = state.gaps.longest.max(now - since);
                    state.gaps.end = Some(now);
                }
            }
        }
        Ok(())
    }

    /// Notes that a member gives up those of these partitions that it has. Call it before the
    /// coordinator is told.
    pub(super) fn release(&self, member: usize, partitions: impl IntoIterator<Item = usize>) {
        let (mut state, now) = (self.lock(), Instant::now());
        for partition in partitions {
            if state.partitions.get(partition) == Some(&Ownership::Member(member)) {
                state.partitions[partition] = Ownership::NobodySince(now);
            }
        }
    }

    pub(super) fn release_all(&self, member: usize) {
        let count = self.lock().partitions.len();
        self.release(member, 0..count);
    }

    /// Whether every partition has an owner.
    pub(super) fn is_complete(&self) -> bool {
        (self.lock().partitions.iter()).all(|ownership| matches!(ownership, Ownership::Member(_)))
    }

    /// Whether every partition has an owner, and the shares of so many members differ by one at most.
    pub(super) fn is_balanced(&self, members: usize) -> bool {
        let partitions = self.lock().partitions.clone();
        let mut shares = HashMap::<usize, usize>::new();
        for ownership in &partitions {
            match ownership {
                Ownership::Member(member) => *shares.entry(*member).or_default() += 1,
                Ownership::NobodySince(_) => return false,
            }
        }
        let even = partitions.len() / members..=partitions.len().div_ceil(members);
        shares.len() == members.min(partitions.len()) && shares.values().all(|share| even.contains(share))
    }

    /// The gaps that have ended since the last call.
    pub(super) fn take_gaps(&self) -> Gaps {
        std::mem::take(&mut self.lock().gaps)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_owner_is_found() {
        let owners = Owners::new(2);
        owners.take(7, [0, 1]).expect("nobody has them");
        owners.release(7, [0]);
        owners.release(8, [1]);
        owners.take(8, [0]).expect("it was released");
        let error = owners.take(8, [1]).expect_err("only its owner can release it");
        assert_eq!(error.to_string(), "partition 1 has two owners, members 7 and 8");
    }

    #[test]
    fn gaps_are_summed_and_balance_needs_every_member_and_partition() {
        let (owners, pause) = (Owners::new(4), Duration::from_millis(2));
        owners.take(0, 0..4).expect("nobody has them");
        assert!(owners.is_balanced(1) && !owners.is_balanced(2));
        owners.take_gaps();
        owners.release(0, 2..4);
        std::thread::sleep(pause);
        owners.take(1, [2]).expect("it was released");
        assert!(!owners.is_complete() && !owners.is_balanced(2));
        owners.take(1, [3]).expect("it was released");
        assert!(owners.is_complete() && owners.is_balanced(2) && !owners.is_balanced(3));
        let gaps = owners.take_gaps();
        assert!(gaps.longest >= pause && gaps.sum >= gaps.longest + pause);
    }
}

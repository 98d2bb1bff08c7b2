//! Which partition leaves a core that has more work than the others.

use std::collections::BTreeMap;

use millrace_engine::PartitionKey;

/// The work of one partition in some period.
#[derive(Clone, Copy, Debug)]
pub struct PartitionLoad {
    /// The partition.
    pub key: PartitionKey,
    /// The core that it is on.
    pub core: usize,
    /// Work that it caused, in any unit that all partitions share.
    pub work: u64,
    /// Whether it may be transferred to another core.
    pub movable: bool,
}

/// The work of each of `cores`.
pub(super) fn totals(loads: &[PartitionLoad], cores: &[usize]) -> BTreeMap<usize, u64> {
    let mut totals: BTreeMap<usize, u64> = cores.iter().map(|core| (*core, 0)).collect();
    for load in loads {
        if let Some(total) = totals.get_mut(&load.core) {
            *total += load.work;
        }
    }
    totals
}

/// The transfer that relieves the busiest of `cores` most. `None` if that core has done less than
/// `enough` work, if the idlest core has done more than three quarters as much, or if all possible
/// transfers together take less than a tenth off the busier of the two.
#[must_use]
pub fn relief(loads: &[PartitionLoad], cores: &[usize], enough: u64) -> Option<(PartitionKey, usize)> {
    let totals = totals(loads, cores);
    let (busiest, most) = totals.iter().map(|(core, work)| (*core, *work)).max_by_key(|t| t.1)?;
    let (idlest, least) = totals.iter().map(|(core, work)| (*core, *work)).min_by_key(|t| t.1)?;
    if most < enough.max(1) || least > most / 4 * 3 {
        return None;
    }
    let after = |load: &PartitionLoad| (most - load.work).max(least + load.work);
    let movable = || loads.iter().filter(|l| l.core == busiest && l.movable);
    let best = movable().filter(|l| l.work > 0).min_by_key(|l| (after(l), l.work))?;
    // Small partitions relieve a core together, but by no more than half of the difference.
    let half = (most - least) / 2;
    let small: u64 = movable().map(|l| l.work).filter(|work| *work <= half).sum();
    let gain = most.saturating_sub(after(best)).max(small.min(half));
    (gain >= most.div_ceil(10)).then_some((best.key, idlest))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use uuid::Uuid;

    use super::*;

    fn key(partition: u32) -> PartitionKey {
        PartitionKey {
            topic: Uuid::from_u128(9),
            partition,
        }
    }

    #[test]
    fn one_partition_that_is_all_the_load_stays() {
        let load = |partition, core, work| PartitionLoad {
            key: key(partition),
            core,
            work,
            movable: true,
        };
        assert_eq!(relief(&[load(0, 0, 1000)], &[0, 1], 1), None);
        assert_eq!(
            relief(&[load(0, 0, 1000), load(1, 0, 10)], &[0, 1], 1),
            None,
            "hardly any relief"
        );
        assert_eq!(
            relief(&[load(0, 0, 600), load(1, 0, 400)], &[0, 1], 1),
            Some((key(1), 1)),
            "the one with less to do, where both relieve as much"
        );
        assert_eq!(relief(&[load(0, 0, 600), load(1, 0, 400)], &[0, 1], 1001), None, "idle");
        let pinned = PartitionLoad {
            movable: false,
            ..load(1, 0, 400)
        };
        assert_eq!(relief(&[load(0, 0, 600), pinned], &[0, 1], 1), Some((key(0), 1)));
    }

    #[test]
    fn moves_that_exclude_each_other_do_not_add_up() {
        let works = [(0, 26), (0, 26), (0, 26), (0, 26), (1, 24), (1, 24), (1, 24)];
        let load = |(partition, (core, work))| PartitionLoad {
            key: key(partition),
            core,
            work,
            movable: true,
        };
        assert_eq!(relief(&Vec::from_iter((0..).zip(works).map(load)), &[0, 1], 1), None);
    }

    #[test]
    fn a_core_that_is_left_out_takes_nothing() {
        let load = |partition, core, work| PartitionLoad {
            key: key(partition),
            core,
            work,
            movable: true,
        };
        let loads = [load(0, 0, 600), load(1, 0, 400), load(2, 2, 100)];
        assert_eq!(relief(&loads, &[0, 1, 2], 1), Some((key(1), 1)));
        assert_eq!(relief(&loads, &[0, 2], 1), Some((key(1), 2)));
        assert_eq!(relief(&loads, &[1, 2], 1000), None, "nor gives any");
    }

    proptest! {
        #[test]
        fn moves_end_with_the_work_spread(work in prop::collection::vec((0_usize..4, 0_u64..1000), 1..40)) {
            let mut loads: Vec<PartitionLoad> = work.iter().enumerate()
                .map(|(p, (core, work))| PartitionLoad { key: key(p as u32), core: *core, work: *work, movable: true })
                .collect();
            let on = |loads: &[PartitionLoad], core| {
                loads.iter().filter(|l| l.core == core).map(|l| l.work).sum::<u64>()
            };
            let most = |loads: &[PartitionLoad]| (0..4).map(|core| on(loads, core)).max();
            let mut moves = 0;
            while let Some((key, to)) = relief(&loads, &[0, 1, 2, 3], 1) {
                let before = most(&loads);
                loads.iter_mut().filter(|l| l.key == key).for_each(|l| l.core = to);
                prop_assert!(most(&loads) <= before);
                moves += 1;
                prop_assert!(moves <= 200, "it does not come to rest");
            }
        }
    }
}

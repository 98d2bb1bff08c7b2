//! The offset below which a replica may remove tombstones and markers: the least to which every
//! assigned replica has cleaned its log. Otherwise a replica that was away would keep a deleted
//! value, and bring it back as leader.
//!
//! Followers send a [`Report`] to the leader, which responds with the [`Horizon`]. The horizon is
//! 0 until every replica has reported. This file does no I/O.

use millrace_cluster::metadata::{NodeId, PartitionImage};
use millrace_engine::{LeaderEpoch, Offset};
use rkyv::{Archive, Deserialize, Serialize};

/// One replica's progress of compaction.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Standing {
    /// The replica's log is durably cleaned below this offset.
    pub cleaned_to: Offset,
    /// The replica has an expired tombstone or marker that waits for the horizon.
    pub is_held_back: bool,
}

/// The request of a call of kind `Cleaned`. The response is an `Option<Horizon>`.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct Report {
    /// The follower.
    pub node: NodeId,
    /// The follower's incarnation, as in its registration.
    pub incarnation: [u8; 16],
    /// Leader epoch in the follower's metadata.
    pub leader_epoch: LeaderEpoch,
    /// Partition epoch in the follower's metadata.
    pub partition_epoch: i32,
    /// The follower's progress.
    pub standing: Standing,
}

/// What one replica needs to know of the others.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Horizon {
    /// Expired tombstones and markers below this offset may be removed. The offset can decrease.
    pub removable_below: Offset,
    /// Another replica waits for this one to clean its log.
    pub is_awaited: bool,
}

/// The reports and responses that one replica has received, under one leader epoch and one set of
/// replicas. A log is emptied only in a new epoch, and a new replica has cleaned nothing.
#[derive(Default, Debug)]
pub(super) struct Exchange {
    leader_epoch: LeaderEpoch,
    replicas: Vec<NodeId>,
    /// On the leader: the last report of each follower.
    reports: Vec<Report>,
    /// On a follower: the `cleaned_to` that it last reported, and the response.
    response: Option<(Offset, Horizon)>,
}

impl Exchange {
    /// Forgets the reports and responses that were received under other metadata. Call it before
    /// each use.
    pub(super) fn follow(&mut self, image: &PartitionImage) {
        if self.leader_epoch != image.leader_epoch || self.replicas != image.replicas {
            *self = Self {
                leader_epoch: image.leader_epoch,
                replicas: image.replicas.clone(),
                ..Self::default()
            };
        }
    }

    /// Takes a follower's report, unless it is of another epoch or of metadata that the leader does
    /// not have yet.
    pub(super) fn handle_report(&mut self, report: Report, image: &PartitionImage) -> bool {
        let counts = report.leader_epoch == image.leader_epoch
            && report.partition_epoch <= image.partition_epoch
            && image.replicas.contains(&report.node);
        if counts {
            self.reports.retain(|earlier| earlier.node != report.node);
            self.reports.push(report);
        }
        counts
    }

    /// Takes the leader's response to a report that was made under the metadata `asked`.
    pub(super) fn handle_response(&mut self, asked: &PartitionImage, reported: Offset, horizon: Horizon) {
        if self.leader_epoch == asked.leader_epoch && self.replicas == asked.replicas {
            self.response = Some((reported, horizon));
        }
    }

    /// The horizon of the replica on `node`, as the leader computes it. `replicated` says how much
    /// of the log the process that made a report is known to hold: a report counts no further.
    pub(super) fn of_leader(
        &self,
        node: NodeId,
        (leader, own): (NodeId, Standing),
        replicated: impl Fn(&Report) -> Offset,
    ) -> Horizon {
        if self.replicas == [leader] {
            return Horizon {
                removable_below: Offset::MAX,
                is_awaited: false,
            };
        }
        let standing = |node: NodeId| match self.reports.iter().find(|report| report.node == node) {
            _ if node == leader => own,
            Some(report) => Standing {
                cleaned_to: report.standing.cleaned_to.min(replicated(report)),
                ..report.standing
            },
            None => Standing::default(),
        };
        let all = || self.replicas.iter().map(|node| standing(*node));
        let least = all().map(|s| s.cleaned_to).min().unwrap_or_default();
        Horizon {
            removable_below: least,
            // Only the replica that is furthest behind is awaited. While a replica is down, the
            // others would otherwise keep overtaking and awaiting each other.
            is_awaited: standing(node).cleaned_to == least && all().any(|s| s.is_held_back && s.cleaned_to > least),
        }
    }

    /// The horizon of a follower that has cleaned its log to `cleaned_to`.
    pub(super) fn of_follower(&self, cleaned_to: Offset) -> Horizon {
        self.response
            .map_or_else(Horizon::default, |(reported, horizon)| Horizon {
                is_awaited: horizon.is_awaited && cleaned_to == reported,
                ..horizon
            })
    }
}

#[cfg(test)]
mod tests {
    use millrace_cluster::metadata::record;

    use super::*;

    fn image(replicas: &[i32], leader_epoch: i32) -> PartitionImage {
        PartitionImage {
            leader_epoch: LeaderEpoch(leader_epoch),
            ..PartitionImage::new(replicas.iter().copied().map(NodeId).collect())
        }
    }

    fn report(node: i32, cleaned_to: i64) -> Report {
        Report {
            node: NodeId(node),
            incarnation: [7; 16],
            leader_epoch: LeaderEpoch(5),
            partition_epoch: 0,
            standing: Standing {
                cleaned_to: Offset(cleaned_to),
                is_held_back: true,
            },
        }
    }

    /// Node 1 leads in epoch 5, has cleaned to 90, and has these reports.
    fn leader(reports: &[(i32, i64)]) -> Exchange {
        let (mut exchange, image) = (Exchange::default(), image(&[1, 2, 3], 5));
        exchange.follow(&image);
        for (node, cleaned_to) in reports {
            assert!(exchange.handle_report(report(*node, *cleaned_to), &image));
        }
        exchange
    }

    /// The horizon, and the nodes that are awaited.
    fn horizon(exchange: &Exchange, replicated: i64) -> (i64, Vec<i32>) {
        let own = (NodeId(1), report(1, 90).standing);
        let of = |node| exchange.of_leader(NodeId(node), own, |_| Offset(replicated));
        (of(1).removable_below.0, (1..=3).filter(|n| of(*n).is_awaited).collect())
    }

    #[test]
    fn the_replica_that_has_cleaned_least_sets_the_horizon_and_is_awaited() {
        assert_eq!(horizon(&leader(&[(2, 70), (3, 80)]), 100), (70, vec![2]));
        assert_eq!(horizon(&leader(&[(2, 95), (3, 99)]), 100), (90, vec![1]));
        assert_eq!(horizon(&leader(&[(2, 90), (3, 90)]), 100), (90, vec![]));
        assert_eq!(horizon(&leader(&[(2, 70)]), 100), (0, vec![3]), "one is silent");
        assert_eq!(horizon(&leader(&[(2, 90), (3, 90), (3, 9)]), 100), (9, vec![3]));
    }

    #[test]
    fn a_report_counts_no_further_than_its_log_is_replicated() {
        assert_eq!(horizon(&leader(&[(2, 90), (3, 90)]), 20).0, 20);
    }

    #[test]
    fn another_epoch_or_other_replicas_start_over() {
        for (next, expected) in [
            (image(&[1, 2, 3], 5), 90),
            (image(&[1, 2, 3], 6), 0),
            (image(&[1, 2, 3, 4], 5), 0),
            (image(&[1], 6), i64::MAX),
        ] {
            let mut exchange = leader(&[(2, 90), (3, 90)]);
            exchange.follow(&next);
            assert_eq!(horizon(&exchange, 100).0, expected, "{next:?}");
        }
    }

    #[test]
    fn reports_under_other_metadata_are_refused() {
        let ahead = Report {
            partition_epoch: 1,
            ..report(2, 1)
        };
        assert!(!leader(&[]).handle_report(ahead, &image(&[1, 2, 3], 5)));
        assert!(!leader(&[]).handle_report(report(2, 1), &image(&[1, 2, 3], 6)));
        assert!(!leader(&[]).handle_report(report(4, 1), &image(&[1, 2, 3], 5)));
    }

    #[test]
    fn a_follower_is_awaited_until_it_has_cleaned_and_drops_late_responses() {
        let (mut follower, first) = (Exchange::default(), image(&[1, 2], 5));
        let told = Horizon {
            removable_below: Offset(40),
            is_awaited: true,
        };
        follower.follow(&first);
        follower.handle_response(&first, Offset(40), told);
        assert_eq!(follower.of_follower(Offset(40)), told);
        assert!(!follower.of_follower(Offset(41)).is_awaited);
        follower.follow(&image(&[1, 2, 3], 5));
        follower.handle_response(&first, Offset(40), told);
        assert_eq!(follower.of_follower(Offset(40)), Horizon::default());
    }

    #[test]
    fn the_bytes_between_nodes_are_fixed() {
        let hex = |bytes: Vec<u8>| bytes.iter().map(|b| format!("{b:02x}")).collect::<String>();
        let request =
            "020000000707070707070707070707070707070705000000000000000000000009000000000000000100000000000000";
        assert_eq!(hex(record::encode(&report(2, 9))), request);
        let response = Some(Horizon {
            removable_below: Offset(9),
            is_awaited: true,
        });
        assert_eq!(
            hex(record::encode(&response)),
            "010000000000000009000000000000000100000000000000"
        );
        assert_eq!(hex(record::encode(&None::<Horizon>)), "00".repeat(24));
    }
}

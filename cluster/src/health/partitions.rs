//! What operators are told about a partition. The commands, the console and the metrics all ask here.

use serde::Serialize;

use crate::{
    controller::leadership::min_insync,
    metadata::{Image, PartitionOf},
};

/// The facts by which a partition is judged. Brokers have them from their metadata, and commands from Kafka's requests.
#[derive(Clone, Copy, Debug)]
pub struct PartitionHealth {
    /// Whether a leader serves clients. One that waits for other replicas does not.
    pub is_served: bool,
    pub in_sync_count: usize,
    /// With the replicas that a reassignment adds.
    pub replica_count: usize,
    pub adding_count: usize,
}

impl PartitionHealth {
    #[must_use]
    pub fn of(image: &Image, (topic, index, partition): PartitionOf<'_>) -> Self {
        Self {
            is_served: image.serving_leader((topic, index, partition)).is_some(),
            in_sync_count: partition.isr.len(),
            replica_count: partition.replicas.len(),
            adding_count: partition.adding.len(),
        }
    }

    #[must_use]
    pub fn is_offline(self) -> bool {
        !self.is_served
    }

    /// As in Kafka, replicas that a reassignment adds do not count until it ends.
    #[must_use]
    pub fn replication_factor(self) -> usize {
        self.replica_count.saturating_sub(self.adding_count)
    }

    #[must_use]
    pub fn is_under_replicated(self) -> bool {
        self.in_sync_count < self.replication_factor()
    }

    /// Whether it has a leader, and rejects `acks=all`.
    #[must_use]
    pub fn is_under_min_isr(self, min_insync: usize) -> bool {
        self.is_served && self.in_sync_count < min_insync
    }
}

/// The partitions that are not healthy, among some.
#[derive(Clone, Copy, Default, Debug, Serialize)]
pub struct PartitionCounts {
    pub offline: usize,
    pub under_replicated: usize,
    /// Partitions with a leader that reject `acks=all`.
    pub under_min_isr: usize,
}

impl PartitionCounts {
    pub fn of<'a>(image: &Image, partitions: impl Iterator<Item = PartitionOf<'a>>) -> Self {
        let mut counts = Self::default();
        for (topic, index, partition) in partitions {
            let health = PartitionHealth::of(image, (topic, index, partition));
            counts.offline += usize::from(health.is_offline());
            if health.is_under_replicated() {
                counts.under_replicated += 1;
                counts.under_min_isr += usize::from(health.is_under_min_isr(min_insync(image, topic, partition)));
            }
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_replicas_that_a_partition_had_before_a_reassignment_can_be_missing() {
        for (is_served, in_sync_count, adding_count, expected) in [
            (true, 4, 0, [false, false, false]),
            (true, 3, 0, [false, true, false]),
            (true, 3, 1, [false, false, false]),
            (true, 2, 1, [false, true, false]),
            (true, 1, 1, [false, true, true]),
            (false, 1, 0, [true, true, false]),
        ] {
            let health = PartitionHealth {
                is_served,
                in_sync_count,
                replica_count: 4,
                adding_count,
            };
            let verdicts = [
                health.is_offline(),
                health.is_under_replicated(),
                health.is_under_min_isr(2),
            ];
            assert_eq!(verdicts, expected, "{health:?}");
        }
    }
}

//! The changes of partitions that follow from a change of a cluster-wide default.
//!
//! The records may not fit into one proposal, so their order is safe to commit in parts. A lower
//! `min.insync.replicas` lets the high watermark move past the eligible replicas, so they are
//! dropped no later than the setting changes. Unclean elections come only after the setting that
//! allows them.

use super::{
    brokers,
    leadership::{MIN_INSYNC, UNCLEAN},
    size,
};
use crate::metadata::{Image, MetadataRecord};

/// The defaults that elections depend on. Any node may run the controller, so they have one value
/// for the cluster.
const OF_ELECTIONS: [&str; 2] = [MIN_INSYNC, UNCLEAN];

/// The records that drop eligible replicas, then those of `settings`, then those of elections.
pub(super) fn with_consequences(image: &Image, settings: Vec<MetadataRecord>) -> Vec<MetadataRecord> {
    let is_of_elections = |r: &_| matches!(r, MetadataRecord::Config { name, .. } if OF_ELECTIONS.contains(&&**name));
    if !settings.iter().any(is_of_elections) {
        return settings;
    }
    let after = image.apply(&settings);
    let open = after.partitions().filter(brokers::is_open);
    let (led, offline): (Vec<_>, Vec<_>) = open.partition(|(_, _, p)| p.leader.is_some());
    let [dropped, elected] = [led, offline].map(|some| brokers::review_open_partitions(&after, some.into_iter()));
    [dropped, settings, elected].concat()
}

/// Truncates the records of a change of defaults to what can be committed at once, with all
/// settings or none. Returns true if records remain: the request must then be decided again.
#[must_use]
pub fn take_part(records: &mut Vec<MetadataRecord>) -> bool {
    let is_part = size::take_part(records);
    let last_partition = (records.iter()).rposition(|r| !matches!(r, MetadataRecord::Config { .. }));
    if let Some(last) = last_partition.filter(|_| is_part) {
        records.truncate(last + 1);
    }
    is_part
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        controller::brokers::tests::{TOPIC, cluster, nodes, partition},
        metadata::{ConfigResource, NodeId, PartitionImage},
    };

    const ALL: ConfigResource = ConfigResource::Broker(None);

    fn set(resource: ConfigResource, name: &str, value: &str) -> MetadataRecord {
        MetadataRecord::Config {
            resource,
            name: name.into(),
            value: Some(value.into()),
        }
    }

    fn change(image: &Image, name: &str, value: &str) -> Image {
        image.apply(&with_consequences(image, vec![set(ALL, name, value)]))
    }

    #[test]
    fn the_default_minimum_decides_who_is_eligible() {
        let image = change(&cluster(&[1, 2]), MIN_INSYNC, "2");
        let image = image.apply(&brokers::fence(&image, NodeId(2)));
        assert_eq!(partition(&image).elr, nodes([2]));
        assert_eq!(partition(&change(&image, MIN_INSYNC, "1")).elr, []);
        let own = image.apply(&[set(ConfigResource::Topic("t".into()), MIN_INSYNC, "2")]);
        assert_eq!(partition(&change(&own, MIN_INSYNC, "1")).elr, nodes([2]));
    }

    #[test]
    fn unclean_elections_by_default_spare_topics_that_forbid_them() {
        let image = cluster(&[1]);
        let image = image.apply(&brokers::fence(&image, NodeId(1)));
        assert_eq!(partition(&image).leader, None);
        assert_eq!(partition(&change(&image, UNCLEAN, "true")).leader, Some(NodeId(2)));
        let own = image.apply(&[set(ConfigResource::Topic("t".into()), UNCLEAN, "false")]);
        assert_eq!(partition(&change(&own, UNCLEAN, "true")).leader, None);
    }

    #[test]
    fn a_change_in_parts_is_safe_after_each_of_them() {
        // The first part ends between the two settings, and the second among the elections.
        let (led, all) = (size::RECORDS_MAX as u32 - 1, 2 * size::RECORDS_MAX as u32 + 5);
        let partitions = (0..all).map(|index| MetadataRecord::Partition {
            topic: TOPIC.into_bytes(),
            partition: index,
            state: PartitionImage {
                leader: (index < led).then_some(NodeId(1)),
                isr: if index < led { nodes([1]) } else { Vec::new() },
                elr: if index < led { nodes([2]) } else { Vec::new() },
                ..PartitionImage::new(nodes([1, 2, 3]))
            },
        });
        let mut image = change(&cluster(&[1]), MIN_INSYNC, "2").apply(&partitions.collect::<Vec<_>>());
        let mut states = Vec::new();
        loop {
            let mut records = with_consequences(&image, vec![set(ALL, MIN_INSYNC, "1"), set(ALL, UNCLEAN, "true")]);
            let is_part = take_part(&mut records);
            assert_eq!(size::check(&records), Ok(()));
            image.extend(&records);
            states.push((
                image.partitions().filter(|(_, _, p)| !p.elr.is_empty()).count(),
                image.config(&ALL, MIN_INSYNC) == Some("1"),
                image.config(&ALL, UNCLEAN).is_some(),
                image.partitions().filter(|(_, _, p)| p.leader.is_none()).count(),
            ));
            if !is_part {
                break;
            }
        }
        let offline = (all - led) as usize;
        assert_eq!(
            states,
            [(0, false, false, offline), (0, true, true, 8), (0, true, true, 0)]
        );
    }
}

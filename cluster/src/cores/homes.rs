//! The core of each partition of a node.

use std::collections::BTreeMap;

use millrace_engine::{PartitionKey, ShardId};

use crate::metadata::{Delta, Image, NodeId, SharedMap};

/// The core of each partition that a node holds.
pub type Placement = SharedMap<PartitionKey, ShardId>;

/// Where the partitions of a node are, and where each was last.
///
/// One that is taken away and comes back comes back to the same core: that core's journal may still
/// hold records of it, which replay must meet before those that truncate them.
#[derive(Debug)]
pub struct Homes {
    me: NodeId,
    pinned: &'static str,
    /// Core of each partition that is or was here, but for those of the topic `pinned`.
    last: BTreeMap<PartitionKey, ShardId>,
    /// Partitions on each core, but for those of the topic `pinned`.
    load: Vec<usize>,
    placement: Placement,
    /// Version of the image that gave the placement.
    version: u64,
}

impl Homes {
    /// For node `me` with this number of cores. Partitions of the topic `pinned` are on the first
    /// core.
    #[must_use]
    pub fn new(me: NodeId, cores: usize, pinned: &'static str) -> Self {
        Self {
            me,
            pinned,
            last: BTreeMap::new(),
            load: vec![0; cores],
            placement: Placement::default(),
            version: 0,
        }
    }

    /// Notes on which core recovery has found a partition.
    pub fn note(&mut self, key: PartitionKey, core: ShardId) {
        self.last.insert(key, core);
        if let Some(placed) = self.placement.get_mut(&key) {
            self.load[placed.index()] -= 1;
            self.load[core.index()] += 1;
            *placed = core;
        }
    }

    /// The core of each partition that an image gives this node. Partitions stay on their core; new
    /// ones go to the core with the fewest that is not offline. `delta` is what has changed up to the
    /// image.
    pub fn place(&mut self, image: &Image, delta: &Delta, is_offline: impl Fn(usize) -> bool) -> Placement {
        match delta.since(self.version) {
            Some(changed) => self.assign(image, changed.iter().copied(), is_offline),
            None => {
                self.placement = Placement::default();
                self.load.fill(0);
                // A deleted topic's id never comes back.
                self.last.retain(|key, _| image.topic_by_id(&key.topic).is_some());
                let all = image.partitions().map(|(topic, index, _)| topic.key(index));
                self.assign(image, all, is_offline);
            }
        }
        self.version = image.version;
        self.placement.clone()
    }

    fn assign(
        &mut self,
        image: &Image,
        partitions: impl Iterator<Item = PartitionKey>,
        is_offline: impl Fn(usize) -> bool,
    ) {
        let mut new = Vec::new();
        for key in partitions {
            let topic = image.topic_by_id(&key.topic);
            let partition = topic.and_then(|t| t.partitions.get(key.partition as usize));
            if !partition.is_some_and(|p| p.replicas.contains(&self.me)) {
                self.leave(&key);
                if topic.is_none() {
                    self.last.remove(&key);
                }
            } else if self.placement.contains_key(&key) {
                // It stays where it is.
            } else if topic.is_some_and(|t| t.name == self.pinned) {
                self.last.remove(&key);
                self.placement.insert(key, ShardId::FIRST);
            } else if let Some(core) = self.last.get(&key).filter(|c| c.index() < self.load.len()) {
                self.load[core.index()] += 1;
                self.placement.insert(key, *core);
            } else {
                new.push(key);
            }
        }
        for key in new {
            let core = (0..self.load.len()).min_by_key(|c| (is_offline(*c), self.load[*c]));
            let core = core.unwrap_or(0);
            self.load[core] += 1;
            let core = ShardId(core as u32);
            self.placement.insert(key, core);
            self.last.insert(key, core);
        }
    }

    fn leave(&mut self, key: &PartitionKey) {
        if let Some(core) = self.placement.remove(key)
            && self.last.contains_key(key)
        {
            self.load[core.index()] -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::metadata::{MetadataRecord, PartitionImage};

    fn key(partition: u32) -> PartitionKey {
        PartitionKey {
            topic: Uuid::from_u128(9),
            partition,
        }
    }

    fn image(replicas: &[&[i32]]) -> Image {
        let id = *key(0).topic.as_bytes();
        let mut records = vec![MetadataRecord::Topic { id, name: "t".into() }];
        records.extend(replicas.iter().enumerate().map(|(index, r)| MetadataRecord::Partition {
            topic: id,
            partition: index as u32,
            state: PartitionImage::new(r.iter().copied().map(NodeId).collect()),
        }));
        Image::default().apply(&records)
    }

    #[test]
    fn new_partitions_go_where_the_fewest_are_and_one_that_returns_goes_where_it_was() {
        let place =
            |homes: &mut Homes, replicas: &[&[i32]]| homes.place(&image(replicas), &Delta::everything(), |_| false);
        let mut homes = Homes::new(NodeId(1), 2, "pinned");
        homes.note(key(0), ShardId(1));
        let all = place(&mut homes, &[&[1], &[1], &[1], &[1]]);
        assert_eq!(all[&key(0)], ShardId(1));
        assert_eq!(all.values().filter(|c| **c == ShardId::FIRST).count(), 2);
        // The first goes to another node, and others come in its place.
        let fewer = place(&mut homes, &[&[2], &[1], &[1], &[1]]);
        assert_eq!(fewer.get(&key(0)), None);
        for core in [0, 1].map(ShardId) {
            homes.note(key(0), core);
            place(&mut homes, &[&[2], &[1], &[1], &[1]]);
            let back = place(&mut homes, &[&[1], &[1], &[1], &[1]]);
            assert_eq!(back[&key(0)], core);
        }
        // Nothing is kept of a topic that is gone, nor a core that is not there.
        homes.place(&Image::default(), &Delta::everything(), |_| false);
        assert!(homes.last.is_empty());
        homes.note(key(0), ShardId(7));
        assert_eq!(place(&mut homes, &[&[1]])[&key(0)], ShardId::FIRST);
        let mut homes = Homes::new(NodeId(1), 2, "t");
        assert_eq!(place(&mut homes, &[&[1], &[1]])[&key(1)], ShardId::FIRST, "pinned");
    }

    #[test]
    fn a_core_that_is_offline_gets_no_new_partitions() {
        let mut homes = Homes::new(NodeId(1), 2, "pinned");
        let everything = Delta::everything();
        homes.place(&image(&[&[1]]), &everything, |_| false);
        let all = homes.place(&image(&[&[1], &[1], &[1]]), &everything, |core| core == 0);
        assert_eq!([0, 1, 2].map(|p| all[&key(p)].0), [0, 1, 1]);
        let mut homes = Homes::new(NodeId(1), 2, "pinned");
        assert_eq!(
            homes.place(&image(&[&[1]]), &everything, |_| true).len(),
            1,
            "all are offline"
        );
    }
}

//! The core of each partition of a node.

use std::collections::BTreeMap;

use millrace_engine::{PartitionKey, ShardId};

use super::{
    pins::{Reserved, kept_on},
    spread::{Rank, Spread, Tally},
};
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
    /// The rank of each replica that is here, but for those of the topic `pinned`.
    ranks: BTreeMap<PartitionKey, Rank>,
    /// Counts those replicas.
    tally: Tally,
    reserved: Reserved,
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
            ranks: BTreeMap::new(),
            tally: Tally::of(cores, []),
            reserved: Reserved::none(cores),
            placement: Placement::default(),
            version: 0,
        }
    }

    /// Notes on which core recovery has found a partition.
    pub fn note(&mut self, key: PartitionKey, core: ShardId) {
        self.last.insert(key, core);
        if let Some(placed) = self.placement.get_mut(&key) {
            if let Some(rank) = self.ranks.get(&key) {
                self.tally.remove(*rank, placed.index());
                self.tally.add(*rank, core.index());
            }
            *placed = core;
        }
    }

    /// The core of each partition that an image gives this node. Partitions stay on their core. New
    /// ones are spread over the cores that their topic may use and that are not offline, so that each
    /// leads about as many, also after a failover. `delta` is what has changed up to the image.
    pub fn place(&mut self, image: &Image, delta: &Delta, is_offline: impl Fn(usize) -> bool) -> Placement {
        let changed = delta.since(self.version);
        if let Some(reserved) = self.reserved.after(image, self.me, changed) {
            self.reserved = reserved;
        }
        match changed {
            Some(changed) => self.assign(image, changed.iter().copied(), is_offline),
            None => {
                self.placement = Placement::default();
                self.ranks.clear();
                self.tally = Tally::of(self.reserved.shards(), []);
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
            if let Some(rank) = self.ranks.remove(&key) {
                self.tally.remove(rank, self.placement[&key].index());
            }
            let Some(rank) = partition.and_then(|p| Rank::of(p, self.me)) else {
                self.placement.remove(&key);
                if topic.is_none() {
                    self.last.remove(&key);
                }
                continue;
            };
            if topic.is_some_and(|t| t.name == self.pinned) {
                self.last.remove(&key);
                self.placement.entry(key).or_insert(ShardId::FIRST);
                continue;
            }
            let exists = |core: &usize| *core < self.reserved.shards();
            let last = self.last.get(&key).map(|core| core.index()).filter(exists);
            // After a change of the number of cores, only the metadata has the operator's choice.
            let is_usable = |core: &usize| self.reserved.permits(&key.topic, *core) && !is_offline(*core);
            match last.or_else(|| kept_on(image, key, self.me).filter(exists).filter(is_usable)) {
                Some(core) => {
                    self.tally.add(rank, core);
                    self.settle(key, rank, core);
                }
                None => new.push((key, rank)),
            }
        }
        for of_topic in new.chunk_by(|a, b| a.0.topic == b.0.topic) {
            self.spread(of_topic, &is_offline);
        }
    }

    /// Places new replicas of one topic.
    fn spread(&mut self, new: &[(PartitionKey, Rank)], is_offline: impl Fn(usize) -> bool) {
        let (topic, shards) = (new[0].0.topic, self.reserved.shards());
        let mut cores = self.reserved.usable(&topic, &is_offline);
        if cores.is_empty() {
            // To serve the partition matters more than a pin.
            cores.extend((0..shards).filter(|core| !is_offline(*core)));
        }
        if cores.is_empty() {
            cores.push(0);
        }
        let key = |partition| PartitionKey { topic, partition };
        let here = self.ranks.range(key(0)..=key(u32::MAX));
        let here = Tally::of(shards, here.map(|(key, rank)| (*rank, self.placement[key].index())));
        for (key, rank, core) in Spread::new(here, &mut self.tally, &cores, new.len()).place(new.to_vec()) {
            self.settle(key, rank, core);
        }
    }

    fn settle(&mut self, key: PartitionKey, rank: Rank, core: usize) {
        let core = ShardId(core as u32);
        self.ranks.insert(key, rank);
        // An insertion copies nodes of the map, which the shards' views share.
        if !self.placement.contains_key(&key) {
            self.placement.insert(key, core);
            self.last.insert(key, core);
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

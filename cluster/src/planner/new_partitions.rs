//! Plans the replicas of new partitions. They have no bytes or traffic yet, so the totals of the nodes are enough, and
//! the time does not depend on the number of existing partitions.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::{
    placement::{Place, spread},
    racks::Racks,
    scale::{QUIET_RATE, Scale},
};
use crate::metadata::{NodeId, TopicImage, load::NodeLoad};

/// A disk with a smaller percentage of free space is *crowded*.
pub(crate) const CROWDED_BELOW: u64 = 15;
/// The precision of a published free space, percentage points.
pub(crate) const PERCENT_STEP: u64 = 5;

/// A topic's partitions take turns over the nodes, and the load decides where the turns begin.
pub(crate) struct NewPartitions {
    places: Vec<Place>,
    factor: usize,
    bytes: Scale,
    traffic: Scale,
}

impl NewPartitions {
    /// Each partition gets `factor` replicas.
    pub(crate) fn new(places: &[Place], load_of: impl Fn(NodeId) -> NodeLoad, factor: usize) -> Self {
        let places = with_room(places, &load_of, factor);
        let capacities = BTreeMap::from_iter(places.iter().map(|place| (place.node, 1)));
        // Either of two figures may be out of date by a step.
        let mut bytes = Scale::new(capacities.clone(), 2 * PERCENT_STEP);
        let mut traffic = Scale::new(capacities, QUIET_RATE);
        for place in &places {
            let load = load_of(place.node);
            bytes.add(place.node, 100_u64.saturating_sub(load.free_percent));
            traffic.add(place.node, load.rate);
        }
        Self {
            places,
            factor,
            bytes,
            traffic,
        }
    }

    /// The replicas of a new topic. Space comes before traffic, as in [`Plan::balance`](super::Plan::balance).
    pub(crate) fn of_new_topic(&self, topic: Uuid, count: usize) -> Vec<Vec<NodeId>> {
        // Whole turns give all nodes the same, so only the remainder is compared.
        let remainder = |start| spread(&self.places, start, count % self.turn(), self.factor);
        let replicas = |start| remainder(start).concat();
        let leaders = |start| Vec::from_iter(remainder(start).iter().map(|replicas| replicas[0]));
        let [first, second] = self.starts(topic);
        let by_bytes = self.bytes.compare(&replicas(second), &replicas(first));
        let by_traffic = self.traffic.compare(&leaders(second), &leaders(first));
        let start = if by_bytes.then(by_traffic).is_lt() {
            second
        } else {
            first
        };
        spread(&self.places, start, count, self.factor)
    }

    /// The replicas of added partitions, which continue their topic's turns.
    pub(crate) fn added_to(&self, topic: &TopicImage, count: usize) -> Vec<Vec<NodeId>> {
        let [first, second] = self.starts(topic.id);
        let took_second = spread(&self.places, second, 1, 1)[0].first() == topic.partitions[0].replicas.first();
        let start = if took_second { second } else { first };
        spread(&self.places, start + topic.partitions.len(), count, self.factor)
    }

    /// The number of partitions after which each active node leads one.
    fn turn(&self) -> usize {
        self.places.iter().filter(|place| place.active).count().max(1)
    }

    /// Only two random starts compete. New topics add no load yet, so the best of all nodes would get every topic.
    fn starts(&self, topic: Uuid) -> [usize; 2] {
        let first = usize::from(topic.as_u128() as u16);
        let distance = usize::from((topic.as_u128() >> 16) as u16) % (self.turn() - 1).max(1);
        [first, first + 1 + distance]
    }
}

/// Leaves out the crowded brokers that partitions with `factor` replicas need neither for their number nor for racks.
fn with_room(places: &[Place], load_of: impl Fn(NodeId) -> NodeLoad, factor: usize) -> Vec<Place> {
    let is_crowded = |place: &Place| load_of(place.node).free_percent < CROWDED_BELOW;
    let (mut crowded, mut chosen): (Vec<_>, Vec<_>) = places.iter().cloned().partition(is_crowded);
    let needs: [fn(&[Place]) -> usize; 3] = [
        |some| Racks::of(some).count(),
        |some| some.iter().filter(|place| place.active).count(),
        <[Place]>::len,
    ];
    for count in needs {
        // All that would help are taken, so that they share the new partitions.
        let helps = |place: &mut Place| {
            count(&[&chosen[..], std::slice::from_ref(place)].concat()).min(factor) > count(&chosen)
        };
        let helping = Vec::from_iter(crowded.extract_if(.., helps));
        chosen.extend(helping);
    }
    chosen
}

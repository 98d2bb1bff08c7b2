//! Which brokers hold the replicas of new partitions: leaders and followers spread over brokers,
//! and the replicas of a partition over racks. As in Kafka, a broker that is registered but fenced
//! takes replicas too, where its rack has no other or those that take part are too few: it is
//! expected back, and catches up then.

use std::collections::BTreeMap;

use crate::metadata::{Image, NodeId};

/// A broker that can take replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Place {
    /// Its id.
    pub node: NodeId,
    /// Where it stands, if it says so.
    pub rack: Option<String>,
    /// Whether it takes part; a fenced broker can lead nothing and joins no ISR until it is back.
    pub active: bool,
}

/// All registered brokers.
#[must_use]
pub fn places(image: &Image) -> Vec<Place> {
    let places = image.brokers().map(|broker| Place {
        node: broker.registration.node,
        rack: broker.registration.rack.clone(),
        active: !broker.fenced,
    });
    places.collect()
}

/// Brokers that take part, or those that do not, in an order in which neighbours stand in different
/// racks, as far as there are any.
fn alternating(places: &[Place], active: bool) -> Vec<&Place> {
    let mut racks: BTreeMap<Option<&str>, Vec<&Place>> = BTreeMap::new();
    for place in places.iter().filter(|p| p.active == active) {
        racks.entry(place.rack.as_deref()).or_default().push(place);
    }
    let longest = racks.values().map(Vec::len).max().unwrap_or(0);
    let turn = |i: usize| racks.values().filter_map(move |rack| rack.get(i).copied());
    (0..longest).flat_map(turn).collect()
}

/// Replicas of `count` partitions, `factor` of each, preferred leaders first; the first partition's
/// leader is the `first`-th broker. `factor` is at most the number of brokers, and one at least
/// takes part. Fenced brokers come last, and only where the active ones do not suffice or a rack has
/// no active one.
#[must_use]
pub fn spread(places: &[Place], first: usize, count: usize, factor: usize) -> Vec<Vec<NodeId>> {
    let order = alternating(places, true);
    let fenced = alternating(places, false);
    let n = order.len();
    let one = |partition: usize| {
        let leader = partition % n;
        // Each time round, the followers begin at another distance, so that what one broker led
        // falls to many.
        let shift = partition / n;
        let others = (0..n.saturating_sub(1)).map(|i| (leader + 1 + (shift + i) % (n - 1)) % n);
        let absent = (0..fenced.len()).map(|i| fenced[(partition + i) % fenced.len()]);
        let mut rest: Vec<&Place> = others.map(|i| order[i]).chain(absent).collect();
        let mut chosen = vec![order[leader]];
        while chosen.len() < factor && !rest.is_empty() {
            let in_its_rack = |p: &Place| chosen.iter().any(|c| c.rack.is_some() && c.rack == p.rack);
            let elsewhere = rest.iter().position(|p| !in_its_rack(p));
            chosen.push(rest.remove(elsewhere.unwrap_or(0)));
        }
        chosen.sort_by_key(|p| !p.active);
        chosen.iter().map(|p| p.node).collect()
    };
    (first..first + count).map(one).collect()
}

/// The broker that should hold one more replica of a partition of `replicas`, in the stead of
/// `leaving` if that is given: one in a rack that has none of the others if there is one, among
/// those one that takes part, and then the one that `load` says has the least. `None` if every
/// broker has a replica already.
#[must_use]
pub(crate) fn best_place<'a>(
    places: &'a [Place],
    replicas: &[NodeId],
    leaving: Option<NodeId>,
    load: impl Fn(NodeId) -> usize,
) -> Option<&'a Place> {
    let stays = |n: NodeId| replicas.contains(&n) && leaving != Some(n);
    let racks: Vec<&String> = (places.iter())
        .filter(|p| stays(p.node))
        .filter_map(|p| p.rack.as_ref())
        .collect();
    let shares_rack = |p: &Place| p.rack.as_ref().is_some_and(|r| racks.contains(&r));
    (places.iter())
        .filter(|p| !replicas.contains(&p.node))
        .min_by_key(|p| (shares_rack(p), !p.active, load(p.node), p.node))
}

/// The [`best_place`], if that broker is active. The caller waits for a fenced broker, because any
/// other broker would leave that rack without a replica.
#[must_use]
pub(crate) fn substitute(
    places: &[Place],
    replicas: &[NodeId],
    leaving: Option<NodeId>,
    load: impl Fn(NodeId) -> usize,
) -> Option<NodeId> {
    let best = best_place(places, replicas, leaving, load)?;
    best.active.then_some(best.node)
}

/// How much brokers have of one topic, and of all.
#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) here: BTreeMap<NodeId, usize>,
    pub(crate) all: BTreeMap<NodeId, usize>,
}

impl Counts {
    pub(crate) fn of(&self, node: NodeId) -> (usize, usize) {
        let count = |counts: &BTreeMap<NodeId, usize>| counts.get(&node).copied().unwrap_or(0);
        (count(&self.here), count(&self.all))
    }

    pub(crate) fn is_worth_a_move(&self, from: NodeId, to: NodeId) -> bool {
        let ((here_from, all_from), (here_to, all_to)) = (self.of(from), self.of(to));
        here_from > here_to + 1 || (here_from == here_to + 1 && all_from > all_to + 1)
    }

    pub(crate) fn note_move(&mut self, from: NodeId, to: NodeId) {
        for counts in [&mut self.here, &mut self.all] {
            *counts.entry(from).or_default() -= 1;
            *counts.entry(to).or_default() += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes<const N: usize>(numbers: [i32; N]) -> Vec<NodeId> {
        numbers.map(NodeId).to_vec()
    }

    fn places(racks: &[Option<&str>]) -> Vec<Place> {
        let place = |(node, rack): (i32, &Option<&str>)| Place {
            node: NodeId(node),
            rack: rack.map(str::to_owned),
            active: true,
        };
        (1..).zip(racks).map(place).collect()
    }

    fn counts(placed: &[Vec<NodeId>], of: impl Fn(&Vec<NodeId>) -> Vec<NodeId>) -> BTreeMap<NodeId, usize> {
        let mut counts = BTreeMap::new();
        for node in placed.iter().flat_map(of) {
            *counts.entry(node).or_default() += 1;
        }
        counts
    }

    #[test]
    fn leaders_and_followers_are_spread_and_a_brokers_load_falls_to_many() {
        let placed = spread(&places(&[None; 5]), 3, 20, 3);
        assert!(counts(&placed, |r| vec![r[0]]).values().all(|c| *c == 4));
        assert!(counts(&placed, |r| r.clone()).values().all(|c| *c == 12));
        let seconds: Vec<NodeId> = placed.iter().filter(|r| r[0] == NodeId(1)).map(|r| r[1]).collect();
        assert_eq!(
            counts(&placed, |r| if r[0] == NodeId(1) { vec![r[1]] } else { vec![] }).len(),
            4,
            "{seconds:?}"
        );
        assert!(placed.iter().all(|r| r[0] != r[1] && r[1] != r[2] && r[0] != r[2]));
    }

    #[test]
    fn replicas_stand_in_as_many_racks_as_there_are() {
        let brokers = places(&[Some("a"), Some("a"), Some("b"), Some("b"), Some("c"), Some("c")]);
        let rack = |n: NodeId| brokers[n.0 as usize - 1].rack.clone();
        for replicas in spread(&brokers, 0, 24, 3) {
            let mut racks: Vec<_> = replicas.iter().map(|n| rack(*n)).collect();
            racks.sort();
            racks.dedup();
            assert_eq!(racks.len(), 3, "{replicas:?}");
        }
        // More replicas than racks: still every broker at most once.
        for mut replicas in spread(&brokers, 0, 6, 5) {
            replicas.sort_unstable();
            replicas.dedup();
            assert_eq!(replicas.len(), 5);
        }
    }

    #[test]
    fn fenced_brokers_come_last_and_only_where_the_others_do_not_suffice() {
        let mut brokers = places(&[Some("a"), Some("b"), Some("c"), Some("d")]);
        brokers[1].active = false;
        assert!(spread(&brokers, 0, 20, 3).iter().all(|r| !r.contains(&NodeId(2))));
        let placed = spread(&brokers, 0, 20, 4);
        assert!(placed.iter().all(|r| r[3] == NodeId(2)), "{placed:?}");
        brokers[0].active = false;
        let placed = spread(&brokers, 0, 20, 3);
        assert!(
            placed.iter().all(|r| r[0] > NodeId(2) && r[1] > NodeId(2)),
            "{placed:?}"
        );
        assert_eq!(
            counts(&placed, |r| vec![r[2]]).len(),
            2,
            "both absent ones are expected back"
        );
    }

    /// Whether the partition is in min(replicas, racks) racks, counted without [`Racks`].
    fn spans_racks(places: &[Place], replicas: &[NodeId]) -> bool {
        let racks_of = |has: &dyn Fn(NodeId) -> bool| {
            let racks = places.iter().filter(|p| has(p.node)).map(|p| &p.rack);
            racks.collect::<std::collections::BTreeSet<_>>().len()
        };
        racks_of(&|node| replicas.contains(&node)) == replicas.len().min(racks_of(&|_| true))
    }

    proptest::proptest! {
        #[test]
        fn partitions_span_as_many_racks_as_they_can(
            brokers in proptest::collection::vec((0..4_u8, proptest::bool::weighted(0.7)), 1..9),
            factor in 1..5_usize,
        ) {
            let place = |(node, (rack, active)): (i32, &(u8, bool))| Place {
                node: NodeId(node),
                rack: Some(rack.to_string()),
                active: *active || node == 1,
            };
            let some: Vec<Place> = (1..).zip(&brokers).map(place).collect();
            let factor = factor.min(some.len());
            let created = spread(&some, 0, 12, factor);
            assert!(created.iter().all(|r| r.len() == factor && spans_racks(&some, r)), "{created:?}");
        }
    }

    #[test]
    fn a_rack_whose_brokers_are_fenced_is_waited_for() {
        let mut brokers = places(&[Some("east"), Some("east"), Some("west")]);
        brokers[2].active = false;
        assert_eq!(substitute(&brokers, &nodes([1]), None, |_| 0), None);
        assert_eq!(substitute(&brokers, &nodes([1, 3]), None, |_| 0), Some(NodeId(2)));
    }

    #[test]
    fn a_substitute_stands_where_no_other_replica_does_and_has_the_least() {
        let brokers = places(&[Some("a"), Some("b"), Some("c"), Some("c"), Some("b")]);
        assert_eq!(
            substitute(&brokers, &nodes([1, 2, 3]), Some(NodeId(3)), |_| 0),
            Some(NodeId(4))
        );
        assert_eq!(
            substitute(&brokers, &nodes([1, 2]), Some(NodeId(1)), |n| usize::from(
                n == NodeId(3)
            )),
            Some(NodeId(4))
        );
        assert_eq!(
            substitute(&brokers, &nodes([1, 2, 3, 4, 5]), Some(NodeId(1)), |_| 0),
            None
        );
        assert_eq!(
            substitute(&brokers, &nodes([1, 2]), None, |n| n.0 as usize),
            Some(NodeId(3))
        );
        let mut some = brokers.clone();
        some[2].active = false;
        assert_eq!(
            substitute(&some, &nodes([1, 2]), None, |n| n.0 as usize),
            Some(NodeId(4))
        );
    }
}

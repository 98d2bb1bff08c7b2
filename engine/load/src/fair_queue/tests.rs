use proptest::prelude::*;

use super::*;

/// A flow that always has `depth` items waiting.
#[derive(Clone, Copy, Debug)]
struct BusyFlow {
    shares: u64,
    estimate: u64,
    cost: u64,
    depth: usize,
}

const fn source(shares: u64, cost: u64, depth: usize) -> BusyFlow {
    BusyFlow {
        shares,
        estimate: cost,
        cost,
        depth,
    }
}

/// The index of a source, and its shares.
type SourceFlow = (usize, u64);

struct Resource {
    sources: Vec<BusyFlow>,
    queue: FairQueue<SourceFlow, ()>,
    work: Vec<u64>,
}

impl Resource {
    fn new(sources: &[BusyFlow]) -> Self {
        let mut queue = FairQueue::with_shares(|(_, shares)| shares);
        for (index, source) in sources.iter().enumerate() {
            for _ in 0..source.depth {
                queue.push((index, source.shares), source.estimate, ());
            }
        }
        Self {
            sources: sources.to_vec(),
            queue,
            work: vec![0; sources.len()],
        }
    }

    /// Serves one item, and returns the index of its flow.
    fn serve(&mut self) -> usize {
        let flow = self.queue.pop().expect("items wait").key.flow();
        if let Some(source) = self.sources.get(flow.0) {
            self.queue.push(flow, source.estimate, ());
            self.queue.charge(flow, source.cost as i64 - source.estimate as i64);
            self.work[flow.0] += source.cost;
        }
        flow.0
    }

    /// The items that are served before the one of a new flow.
    fn passed_by(&mut self, index: usize, cost: u64) -> usize {
        self.queue.push((index, 1), cost, ());
        (0..).take_while(|_| self.serve() != index).count()
    }
}

#[test]
fn flows_get_their_shares_whatever_their_items() {
    let misjudged = |estimate| BusyFlow {
        estimate,
        ..source(1, 100, 3)
    };
    for (sources, percent) in [
        ([source(1, 100, 1), source(1, 100, 500)], [50, 50]),
        ([source(1, 1, 1), source(1, 1_000, 1)], [50, 50]),
        ([source(1, 100, 5), source(4, 100, 1)], [20, 80]),
        ([misjudged(1), misjudged(10_000)], [50, 50]),
    ] {
        let mut resource = Resource::new(&sources);
        (0..200_000).for_each(|_| _ = resource.serve());
        let total: u64 = resource.work.iter().sum();
        let measured = Vec::from_iter(resource.work.iter().map(|work| (work * 100 + total / 2) / total));
        assert_eq!(measured, percent, "{sources:?}");
    }
}

#[test]
fn a_small_item_passes_large_ones_at_any_moment() {
    let overestimated = BusyFlow {
        estimate: 100_000,
        ..source(1, 1_000, 2)
    };
    for (sources, passed_max) in [
        (vec![source(1, 1_000, 1); 100], 1),
        (vec![source(1, 1_000, 100)], 0),
        (vec![overestimated; 3], 3),
    ] {
        let mut resource = Resource::new(&sources);
        for newcomer in 1_000..1_500 {
            resource.serve();
            let passed = resource.passed_by(newcomer, 1);
            assert!(passed <= passed_max, "{passed} of {:?}", sources[0]);
        }
    }
}

#[test]
fn a_flow_that_sends_its_next_item_only_after_the_last_is_complete_keeps_its_share() {
    let mut resource = Resource::new(&[source(1, 100, 50)]);
    let passed: usize = (0..1_000)
        .map(|_| {
            let passed = resource.passed_by(7, 100);
            // The resource has two items in flight.
            resource.serve();
            passed + 1
        })
        .sum();
    assert!((1_000..=1_002).contains(&passed), "{passed}");
}

#[test]
fn a_flow_that_was_idle_has_saved_up_for_one_item_at_most() {
    let mut resource = Resource::new(&[source(1, 10, 1)]);
    resource.passed_by(7, 10);
    (0..1_000).for_each(|_| _ = resource.serve());
    (0..100).for_each(|_| _ = resource.queue.push((7, 1), 10, ()));
    assert!((50..=51).contains(&(0..100).filter(|_| resource.serve() == 7).count()));
}

#[test]
fn without_savings_a_small_item_passes_a_burst_of_flows_that_were_idle() {
    for (mut queue, passed) in [(FairQueue::default(), 20), (FairQueue::default().without_savings(), 0)] {
        (0..20).for_each(|flow| _ = queue.push(flow, 100, ()));
        queue.push(20, 10_000, ());
        while queue.pop().is_some() {}
        (0..20).for_each(|flow| _ = queue.push(flow, 100, ()));
        queue.push(21, 1, ());
        let served = std::iter::from_fn(|| queue.pop());
        assert_eq!(served.take_while(|item| item.key.flow() != 21).count(), passed);
    }
}

#[test]
fn flows_that_have_gone_are_forgotten() {
    let mut resource = Resource::new(&[source(1, 1_000, 1); 10]);
    for newcomer in 1_000..20_000 {
        resource.passed_by(newcomer, 500);
        assert!(resource.queue.flows.len() < 200, "after {newcomer}");
    }
}

proptest! {
    #[test]
    fn no_flow_is_ahead_of_another_by_more_than_an_item_of_each(
        sources in prop::collection::vec((1..16_u64, 1..1_000_u64, 1..5_usize), 2..8),
    ) {
        let sources = Vec::from_iter(sources.into_iter().map(|(shares, cost, depth)| source(shares, cost, depth + 1)));
        let mut resource = Resource::new(&sources);
        let per_share = |work: u64, index: usize| work as f64 / sources[index].shares as f64;
        for _ in 0..2_000 {
            let served = resource.serve();
            for (other, source) in sources.iter().enumerate() {
                let lead = per_share(resource.work[served], served) - per_share(resource.work[other], other);
                prop_assert!(lead <= per_share(source.cost, other) + 0.01, "{served} leads {other} by {lead}");
            }
        }
    }

    #[test]
    fn every_item_leaves_once_and_in_the_order_of_its_flow(
        steps in prop::collection::vec((0..7, 0..100_u8, 0..5_000_u64), 0..500),
    ) {
        let mut queue = FairQueue::with_shares(|flow| u64::from(flow % 3 + 1));
        let mut waiting: Vec<(QueueKey<u8>, u64)> = Vec::new();
        for (action, flow, cost) in steps {
            let served = match action {
                0 => queue.pop(),
                1 => queue.pop_of(flow),
                2 if !waiting.is_empty() => {
                    let (key, cost) = waiting.remove(cost as usize % waiting.len());
                    prop_assert_eq!([queue.withdraw(key), queue.withdraw(key)], [Some(cost), None]);
                    None
                }
                3 => {
                    queue.charge(flow, cost as i64 - 2_500);
                    None
                }
                4 => {
                    let is_taken = |(key, item_cost): &mut (QueueKey<u8>, u64)| key.flow() == flow && *item_cost < cost;
                    let end = waiting.iter().position(|(key, item_cost)| key.flow() == flow && *item_cost >= cost);
                    let expected = waiting.extract_if(..end.unwrap_or(waiting.len()), is_taken).count();
                    let mut taken = 0;
                    queue.pop_while(flow, |item_cost| item_cost < cost, |()| taken += 1);
                    prop_assert_eq!(taken, expected);
                    None
                }
                _ => {
                    waiting.push((queue.push(flow, cost, ()), cost.max(1)));
                    None
                }
            };
            if let Some(served) = served {
                let first = waiting.iter().position(|(key, _)| key.flow() == served.key.flow());
                prop_assert_eq!(waiting.remove(first.expect("the flow waits")), (served.key, served.cost));
            }
            prop_assert_eq!(queue.len(), waiting.len());
            prop_assert_eq!(queue.cost(), waiting.iter().map(|(_, cost)| cost).sum::<u64>());
            prop_assert!(queue.order.keys().all(|due| due.virtual_time >= queue.virtual_time));
        }
    }
}

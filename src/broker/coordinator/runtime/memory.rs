//! How much memory the instances of one internal topic may take on a shard.

use std::collections::BTreeSet;

use millrace_cluster::metadata::NodeId;

use crate::shard::view::View;

/// Most other nodes whose entries one node makes room for. With three replicas, a partition
/// survives the loss of two.
const STOOD_IN_FOR_MAX: usize = 2;

/// A shard's part of `of_node` bytes, which are a node's memory for the entries of `topic`.
///
/// A node that leads partitions in place of their preferred leader also gets that node's memory
/// limit, so that a failover refuses no entry that either node had admitted. Entries are spread
/// evenly over the partitions, so each shard gets memory for those that it leads.
pub(crate) fn memory_of_shard(view: &View, shard: usize, topic: &str, of_node: usize) -> usize {
    let Some(topic) = view.image.topic(topic) else {
        return of_node;
    };
    let led = (0..).zip(&topic.partitions).filter(|(_, p)| p.leader == Some(view.me));
    let is_here = |index| {
        view.placement
            .get(&topic.key(index))
            .is_some_and(|core| core.index() == shard)
    };
    let led: Vec<_> = led.map(|(index, p)| (p.replicas[0], is_here(index))).collect();
    divide(view.me, &led, of_node)
}

/// `led` has the preferred leader of each partition that the node leads, and whether it is on the
/// shard.
fn divide(me: NodeId, led: &[(NodeId, bool)], of_node: usize) -> usize {
    let others: BTreeSet<_> = led.iter().map(|(node, _)| *node).filter(|node| *node != me).collect();
    let all = of_node.saturating_mul(1 + others.len().min(STOOD_IN_FOR_MAX));
    match led.iter().filter(|(_, is_here)| *is_here).count() {
        // The shard has no entries, and a limit of zero would look full.
        0 => all,
        here => (all as u128 * here as u128 / led.len() as u128) as usize,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_follows_the_partitions() {
        for (led, expected) in [
            (&[][..], 600),
            (&[(1, true), (1, true)], 600),
            (&[(1, true), (1, false), (1, false)], 200),
            (&[(1, true), (2, true), (2, true)], 1_200),
            (&[(1, false), (2, true), (2, true)], 800),
            (&[(1, true), (2, true), (3, true), (4, true)], 1_800),
        ] {
            let led: Vec<_> = led.iter().map(|(node, is_here)| (NodeId(*node), *is_here)).collect();
            assert_eq!(divide(NodeId(1), &led, 600), expected, "{led:?}");
        }
    }
}

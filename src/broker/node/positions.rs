//! Tells other brokers, and this one, where the groups that this node coordinates stand in their partitions.

use std::rc::Rc;

use bytes::Bytes;
use millrace_cluster::{
    group::positions::{Answer, LOGS_MAX, Question, Tally},
    metadata::record,
};

use super::{services::NodePlatform, state::Node};
use crate::replication::calls::Channel;

pub(super) fn serve<P: NodePlatform>(node: &Rc<Node<P>>) {
    let weak = Rc::downgrade(node);
    node.replication.calls.serve_node(Channel::Positions, move |request| {
        let node = weak.upgrade();
        async move {
            let response = async { answer(&node?, &request).await }.await;
            Bytes::from(record::encode(&response))
        }
    });
}

/// `None` if the request is invalid, or the node stops.
async fn answer<P: NodePlatform>(node: &Rc<Node<P>>, request: &[u8]) -> Option<Answer> {
    let question = record::decode::<Question>(request).ok();
    let question = question.filter(|question| question.logs.len() <= LOGS_MAX)?;
    let counts_consumers = question.counts_consumers;
    let mut tally = Tally::new(question);
    if counts_consumers {
        node.coordinator().groups.tally(&node.context, &mut tally).await;
    }
    for shard in 0..node.router.shards() {
        let add_shares = move |node: Rc<Node<P>>| async move {
            let mut tally = tally;
            node.share_coordinator.tally(&mut tally).await;
            tally
        };
        tally = node.router.call(node, shard, add_shares).await.ok()?;
    }
    Some(tally.finish())
}

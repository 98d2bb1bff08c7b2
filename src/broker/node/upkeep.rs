//! Carries out what a cluster does without an operator. It runs on the first shard.

use std::{collections::BTreeSet, rc::Rc, time::Duration};

use millrace_cluster::{
    controller::{balancer::Absences, voters},
    metadata::{Image, MetadataRecord, NodeId},
};
use millrace_engine::host::Host;

use super::{confirmations, load::LoadMeter, rebalancing::Rebalancing, services::NodePlatform, state::Node};
use crate::{error::MetadataError, replication::after};

const PAUSE: Duration = Duration::from_secs(1);

pub(super) async fn run(node: &Rc<Node<impl NodePlatform>>) {
    let context = &node.context;
    let quorum = &node.coordinator().controller.quorum;
    let mut absences = Absences::default();
    let mut rebalancing = Rebalancing::default();
    let mut load_meter = LoadMeter::default();
    let mut load_measured = context.host.uptime();
    loop {
        after(context, PAUSE, &context.stop, || context.is_stop_wanted()).await;
        if context.is_stop_wanted() {
            return;
        }
        if quorum.is_lost() {
            // Other nodes may have returned unseen.
            absences = Absences::default();
            continue;
        }
        confirmations::store(node).await;
        let image = quorum.image();
        let settings = context.settings();
        if context.host.uptime() - load_measured >= settings.replica_check_interval {
            load_measured = context.host.uptime();
            load_meter.publish(node, &image).await;
        }
        let is_automatic = settings.auto_replica_rebalance_enable;
        let timeout = if is_automatic {
            settings.replacement_timeout
        } else {
            Duration::MAX
        };
        let gone = absences.observe(&image, context.host.uptime(), timeout);
        if is_automatic && quorum.is_leader() {
            rebalancing.step(node, &image, &gone).await;
        }
        if let Err(error) = keep_voters(node, &gone).await {
            tracing::warn!(%error, "cannot change the voters");
        }
    }
}

async fn keep_voters(node: &Rc<Node<impl NodePlatform>>, gone: &BTreeSet<NodeId>) -> Result<(), MetadataError> {
    let controller = &node.coordinator().controller;
    let image = controller.quorum.image();
    let (in_effect, _) = controller.quorum.with(|quorum| quorum.members());
    if !controller.quorum.is_leader()
        || !node.context.settings().auto_voters_enable
        || voters::next_change(&image, &in_effect, gone).is_empty()
    {
        return Ok(());
    }
    let decide = |image: &Image| {
        let records = voters::next_change(image, &in_effect, gone);
        (records.clone(), records)
    };
    for record in controller.change(node, decide).await? {
        if let MetadataRecord::Member(member) = record {
            let role = if member.voter { "voter" } else { "learner" };
            tracing::info!("node {} becomes a {role} of the metadata quorum", member.node);
        }
    }
    Ok(())
}

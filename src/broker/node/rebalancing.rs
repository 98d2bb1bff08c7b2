//! Drives the [`Balancer`]. Whatever looks at all partitions runs on a helper thread.

use std::{collections::BTreeSet, rc::Rc, time::Duration};

use millrace_cluster::{
    controller::{balancer::Balancer, fixed_placement},
    metadata::{Image, NodeId},
    planner::Move,
};
use millrace_engine::host::Host;

use super::{services::NodePlatform, state::Node, usage};

/// Time after which a lasting hindrance is logged again.
const WARNING_INTERVAL: Duration = Duration::from_mins(10);

#[derive(Default)]
pub(super) struct Rebalancing {
    balancer: Balancer,
    /// The uptime from which the next plan is due.
    plan_at: Duration,
    warning: String,
    warned_at: Duration,
}

impl Rebalancing {
    pub(super) async fn step(&mut self, node: &Rc<Node<impl NodePlatform>>, image: &Image, gone: &BTreeSet<NodeId>) {
        let host = &node.context.host;
        let now = host.uptime();
        if now >= self.plan_at {
            let usage = match usage::collect(node, image).await {
                Ok(usage) => usage,
                Err(error) => return self.warn(now, error.to_string()),
            };
            self.plan_at = now + node.context.settings().replica_check_interval;
            let image = image.clone();
            let gone = gone.clone();
            if let Some(hindrance) = self
                .off_shard(host, move |balancer| balancer.plan(&image, usage, &gone, now))
                .await
            {
                self.warn(now, hindrance.to_string());
            }
        }
        if self.balancer.is_busy() {
            self.begin_moves(node).await;
        }
    }

    async fn begin_moves(&mut self, node: &Rc<Node<impl NodePlatform>>) {
        let host = &node.context.host;
        let controller = &node.coordinator().controller;
        let image = controller.quorum.image();
        let moves = self.off_shard(host, move |balancer| balancer.admit(&image)).await;
        let Some(first) = moves.first() else { return };
        let decide = |image: &Image| {
            let records = self.balancer.records(image, &moves);
            let count = records.len();
            (records, count)
        };
        match controller.change_for_client(node, decide).await {
            Ok(0) => {}
            Ok(count) => {
                tracing::info!(
                    from = ?first.from, to = ?first.to,
                    "automatic balancing moves {} and {} more partitions", first.name(), count - 1
                );
                log_lost_placements(&controller.quorum.image(), &moves);
                self.balancer.note_begun(&moves, host.uptime());
            }
            Err(error) => self.warn(host.uptime(), error.to_string()),
        }
    }

    async fn off_shard<T: Send + 'static>(
        &mut self,
        host: &impl Host,
        work: impl FnOnce(&mut Balancer) -> T + Send + 'static,
    ) -> T {
        let mut balancer = std::mem::take(&mut self.balancer);
        let (result, balancer) = host.spawn_blocking(move || (work(&mut balancer), balancer)).await;
        self.balancer = balancer;
        result
    }

    fn warn(&mut self, now: Duration, warning: String) {
        if warning != self.warning || now - self.warned_at >= WARNING_INTERVAL {
            tracing::warn!("automatic balancing: {warning}");
            self.warning = warning;
            self.warned_at = now;
        }
    }
}

/// Nothing else records the placements that an operator had chosen.
fn log_lost_placements(image: &Image, moves: &[Move]) {
    let replacements = moves.iter().filter(|one| one.from != one.to);
    for one in replacements.filter(|one| fixed_placement::holds(image, &one.topic)) {
        let name = one.name();
        let chosen = Vec::from_iter(one.from.iter().map(NodeId::to_string)).join(",");
        tracing::warn!(
            to = ?one.to,
            "{name} leaves its fixed placement, because a node is down or being drained. To restore it later, run \
             `millrace cluster reassign {name} --to {chosen}`"
        );
    }
}

//! Measures this node's [`NodeLoad`], by which new partitions are placed.

use std::rc::Rc;

use millrace_cluster::{
    controller::load,
    metadata::{Image, load::NodeLoad},
    planner::Usage,
};
use millrace_engine::host::Host;

use super::{services::NodePlatform, state::Node, usage};

#[derive(Default)]
pub(super) struct LoadMeter {
    earlier: Usage,
    rate: u64,
}

impl LoadMeter {
    pub(super) async fn publish(&mut self, node: &Rc<Node<impl NodePlatform>>, image: &Image) {
        let shared = &node.context.shared;
        let host = &node.context.host;
        if image.brokers().count() < 2 {
            return;
        }
        let Ok(total) = host.total_space(&shared.data_dir) else {
            return;
        };
        let Ok(free) = host.free_space(&shared.data_dir) else {
            return;
        };
        self.measure_rate(node, image).await;
        let load = NodeLoad::new((free / (total / 100).max(1)).min(100), self.rate);
        let records = |image: &Image| load::publish(image, shared.node_id, load);
        if !records(image).is_empty()
            && let Err(error) = node.coordinator().controller.change_in_parts(node, records).await
        {
            tracing::warn!(%error, "cannot publish this node's load");
        }
    }

    /// Keeps the last rate while a partition is being opened or is moving between cores.
    async fn measure_rate(&mut self, node: &Rc<Node<impl NodePlatform>>, image: &Image) {
        let Ok(mut usage) = usage::collect_from(node, image, vec![node.context.shared.node_id]).await else {
            return;
        };
        let earlier = std::mem::take(&mut self.earlier);
        let compare = move || {
            usage.compare_with(&earlier);
            // A partition that has gone to another leader keeps its rate, but has no traffic here.
            let led = usage.topics.values().flatten().filter(|log| log.traffic > 0);
            Self {
                rate: led.map(|log| log.rate).sum(),
                earlier: usage,
            }
        };
        *self = node.context.host.spawn_blocking(compare).await;
    }
}

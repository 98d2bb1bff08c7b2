//! What a node tells commands and monitors of the losses that its cluster survives.

use std::rc::Rc;

use millrace_cluster::{metadata::NodeId, survival::Survival};
use millrace_engine::host::Host;
use serde::{Deserialize, Serialize};

use crate::{
    commands::Arguments,
    node::{Node, services::NodePlatform},
    router::Stopping,
};

/// Asks any node for the [`Survival`].
#[derive(Debug, Serialize, Deserialize)]
pub struct SurvivalQuery {}

impl Arguments for SurvivalQuery {
    const NAME: &'static str = "survival";
}

/// The voters for [`Survival::of`]. Call it on the first shard.
pub fn voters(node: &Node<impl NodePlatform>) -> Vec<NodeId> {
    let quorum = &node.coordinator().controller.quorum;
    quorum.with(|quorum| quorum.leader().map(|_| quorum.members().0).unwrap_or_default())
}

pub(crate) async fn of_cluster(node: &Rc<Node<impl NodePlatform>>) -> Result<Survival, Stopping> {
    let voters = node.router.call(node, 0, |node| async move { voters(&node) }).await?;
    let view = node.context.view();
    Ok(node
        .context
        .host
        .spawn_blocking(move || Survival::of(&view.image, &voters))
        .await)
}

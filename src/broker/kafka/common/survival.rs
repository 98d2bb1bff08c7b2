//! What a node tells commands and monitors of the losses that its cluster survives.

use std::rc::Rc;

use millrace_cluster::{
    metadata::NodeId,
    survival::{Conditions, Survival},
};
use millrace_engine::host::Host;
use serde::{Deserialize, Serialize};

use super::health::Sight;
use crate::{
    commands::Arguments,
    node::{Node, condition, services::NodePlatform},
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

/// Leaves out the obstacles that name a topic which may not be described. They still count.
pub fn hide_topics(survival: &mut Survival, sight: &impl Sight) {
    (survival.obstacles).retain(|obstacle| obstacle.topic.as_ref().is_none_or(|topic| sight.sees_topic(topic)));
}

/// Asks every running node for its condition, which takes up to 5 s if one does not respond.
///
/// # Errors
/// The broker is stopping.
pub(crate) async fn of_cluster(node: &Rc<Node<impl NodePlatform>>) -> Result<Survival, Stopping> {
    let voters = node.router.call(node, 0, |node| async move { voters(&node) }).await?;
    // Without a quorum nobody fences the nodes that are down, and the verdict is certain.
    let conditions = match voters.is_empty() {
        true => Conditions::new(),
        false => condition::collect(node, &node.context.view().image).await,
    };
    let view = node.context.view();
    let judge = move || Survival::of(&view.image, &voters, &conditions);
    Ok(node.context.host.spawn_blocking(judge).await)
}

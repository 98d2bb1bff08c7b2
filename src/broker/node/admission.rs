//! Admission of nodes with a new data folder, or with a damaged metadata log, to this cluster.

use millrace_cluster::{
    controller::members::{self, Joining},
    metadata::{Image, NodeState},
    peer::{Hello, Introduction},
};

use super::{services::NodePlatform, state::Node};
use crate::peers::introduce::{is_new_at, is_refused};

/// Makes the node that sends `hello` a member of the metadata quorum, unless there is a reason
/// against it.
pub async fn admit(node: &Node, hello: &Hello) -> Introduction {
    admit_on(node, hello, async |address| is_gone(node, hello, address).await).await
}

/// Whether the process that had the id of a new node has ended at `address`. A refused connection alone does not
/// show that, because a firewall refuses them too.
async fn is_gone(node: &Node, hello: &Hello, address: &str) -> bool {
    let has_ended = node.suspects.borrow().contains(&hello.node)
        || NodeState::Stopped.holds(&node.coordinator().controller.quorum.image(), hello.node);
    is_refused(&node.peers, address).await && (has_ended || is_new_at(&node.peers, hello, address).await)
}

/// As [`admit`], on any platform. `is_gone` says whether the process at an address has ended.
pub async fn admit_on(
    node: &Node<impl NodePlatform>,
    hello: &Hello,
    is_gone: impl AsyncFnOnce(&str) -> bool,
) -> Introduction {
    let not_now = |reason: String| Introduction::NotNow { reason };
    let coordinator = node.coordinator();
    let quorum = &coordinator.controller.quorum;
    if !quorum.with(|q| q.knows_members()) {
        return not_now("it is joining a cluster itself".into());
    }
    let mut joining = Joining {
        node: hello.node,
        directory: hello.directory,
        address: hello.address.clone(),
        old_is_gone: false,
    };
    let image = quorum.image();
    if let Some(address) = members::may_live(&image, &joining) {
        joining.old_is_gone = is_gone(address).await;
    }
    let generation = image.member(hello.node).map(|member| member.generation);
    // A new data folder belongs to no cluster.
    let decide = |image: &Image| match hello.cluster_id.is_empty() {
        true => members::join(image, &joining),
        false => members::rejoin(image, &joining, generation).map(|record| vec![record]),
    };
    let joined = quorum.change(&node.context.host, |image| match decide(image) {
        Ok(records) => (records, Ok(())),
        Err(error) => (Vec::new(), Err(error)),
    });
    match joined.await {
        Ok((Ok(()), _)) => {}
        Ok((Err(refused), _)) => return not_now(refused.to_string()),
        Err(error) => return not_now(error.to_string()),
    }
    let image = quorum.image();
    match image.member(hello.node) {
        Some(member) => {
            tracing::info!(
                peer = %hello.node,
                address = hello.address,
                "admitted a node to this cluster"
            );
            Introduction::Member {
                cluster_id: image.cluster_id.clone(),
                generation: member.generation,
                members: image.members().map(|m| (m.node, m.address.clone())).collect(),
            }
        }
        None => not_now("it was removed again in the meantime".into()),
    }
}

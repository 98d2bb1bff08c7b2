//! Changes of the metadata quorum's voters, for AddRaftVoter and RemoveRaftVoter.

use std::{rc::Rc, time::Duration};

use millrace_cluster::{
    controller::{members, voters},
    metadata::NodeId,
};
use millrace_net::kafka::errors::ResponseError;
use uuid::Uuid;

use crate::{
    kafka::{errors::Failure, service::Service},
    node::{controller::propose_on, services::NodePlatform, upkeep},
};

/// Adds or removes a voter in the metadata. Raft's configuration follows later.
///
/// # Errors
/// `cluster_id` names another cluster, the controller refuses the change, or the metadata cannot be
/// changed.
pub async fn record(
    service: &Rc<Service<impl NodePlatform>>,
    cluster_id: Option<&str>,
    voter: NodeId,
    directory: Uuid,
    votes: bool,
) -> Result<(), Failure> {
    let own_id = &service.context.view().image.cluster_id;
    if let Some(id) = cluster_id.filter(|id| !id.is_empty())
        && id != own_id
    {
        return Err(Failure::new(
            ResponseError::InconsistentClusterId,
            format!("this is cluster {own_id}"),
        ));
    }
    propose_on(&service.node, false, move |node, image| {
        let mut records = members::set_voter(image, voter, directory, votes)?;
        records.extend(voters::choice(image, voter, votes));
        if !votes && upkeep::keeps_voters(node, image) {
            records.extend(voters::fill(&image.apply(&records)));
        }
        Ok(records)
    })
    .await
}

/// Adds or removes a voter, and waits until the change is in effect.
///
/// # Errors
/// [`Failure`]; REQUEST_TIMED_OUT if the change is committed but not in effect yet.
pub async fn set(
    service: &Rc<Service<impl NodePlatform>>,
    cluster_id: Option<&str>,
    voter: NodeId,
    directory: Uuid,
    votes: bool,
    patience: Duration,
) -> Result<(), Failure> {
    record(service, cluster_id, voter, directory, votes).await?;
    let holds = service.router.call(service, 0, move |service| async move {
        let coordinator = service.node.coordinator();
        let quorum = &coordinator.controller.quorum;
        let holds = async {
            while quorum.with(|q| q.members().0.contains(&voter) != votes) {
                service.context.sleep(Duration::from_millis(20)).await;
            }
            true
        };
        let patience = async {
            service.context.sleep(patience).await;
            false
        };
        futures_lite::future::or(holds, patience).await
    });
    match holds.await.map_err(Failure::controller_stopping)? {
        true => Ok(()),
        false => Err(Failure::new(
            ResponseError::RequestTimedOut,
            format!(
                "the change is committed, and takes effect once node {voter} has caught up and a majority would remain"
            ),
        )),
    }
}

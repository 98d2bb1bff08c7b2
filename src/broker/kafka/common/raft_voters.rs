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
    node::{controller::propose, services::NodePlatform},
};

/// Time between two looks at Raft's voters.
const POLL: Duration = Duration::from_millis(20);
/// A removal waits this many polls for the changes that follow from it, so that the caller then sees the final voters.
/// The wait has a limit because a new voter that is down never begins to vote.
const SETTLING_POLLS: usize = 150;

/// Adds or removes a voter in the metadata. Raft's configuration follows later.
///
/// # Errors
/// `cluster_id` names another cluster, the controller refuses the change, or the metadata cannot be
/// changed.
pub(crate) async fn record(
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
    propose(&service.node, false, move |node, image| {
        let mut records = members::set_voter(image, voter, directory, votes)?;
        records.extend(voters::choice(image, voter, votes));
        if !votes && node.context.settings().auto_voters_enable {
            records.extend(voters::fill(&image.apply(&records)));
        }
        if !votes {
            voters::check_removal(image, &image.apply(&records), voter)?;
        }
        Ok(records)
    })
    .await
}

/// Adds or removes a voter, and waits until the change is in effect.
///
/// # Errors
/// [`Failure`]; REQUEST_TIMED_OUT if the change is committed but not in effect yet.
pub(crate) async fn set(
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
                service.context.sleep(POLL).await;
            }
            true
        };
        let patience = async {
            service.context.sleep(patience).await;
            false
        };
        let holds = futures_lite::future::or(holds, patience).await;
        if holds && !votes {
            for _ in 0..SETTLING_POLLS {
                let (in_effect, _) = quorum.with(|q| q.members());
                if voters::are_in_effect(&quorum.image(), &in_effect) {
                    break;
                }
                service.context.sleep(POLL).await;
            }
        }
        holds
    });
    match holds.await.map_err(Failure::controller_stopping)? {
        true => Ok(()),
        false if votes => Err(Failure::new(
            ResponseError::RequestTimedOut,
            format!("the change is committed, and takes effect once node {voter} has caught up"),
        )),
        false => Err(Failure::new(
            ResponseError::RequestTimedOut,
            format!(
                "the change is committed, and node {voter} loses its vote once a majority of the other voters is up. \
                 `millrace cluster add-node {voter}` withdraws the change"
            ),
        )),
    }
}

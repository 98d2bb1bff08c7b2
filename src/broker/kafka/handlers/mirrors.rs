//! The commands of mirrors, which travel in DescribeConfigs requests (`src/broker/mirror/api.rs`).

use std::rc::Rc;

use millrace_cluster::access::acl::Operation;
use millrace_net::kafka::messages::{DescribeConfigsRequest, DescribeConfigsResponse};

use crate::{
    kafka::{
        access::Ask,
        service::{Peer, Service},
    },
    mirror::api::{self, Action, Command, Refusal},
    node::services::NodePlatform,
};

fn check_rights(ask: &Ask, command: &Command) -> Result<(), Refusal> {
    let (may, right) = match command.action {
        Action::Status => (ask.cluster(Operation::DescribeConfigs), "DescribeConfigs"),
        _ => (
            ask.part_of_cluster(Operation::Alter, "MIRROR", [command.name.clone()]),
            "Alter",
        ),
    };
    may.then_some(()).ok_or_else(|| {
        Refusal::lasting(format!(
            "Cluster authorization failed: an ACL must allow {right} on the cluster, see `millrace acl add --help`"
        ))
    })
}

/// Checks the client's rights, and runs its command.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    peer: &Peer,
    request: &DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let run = async {
        let command = Command::from_request(request)?;
        check_rights(&Ask::new(service, peer), &command)?;
        service.mirrors().run(command).await
    };
    api::to_response(&run.await)
}

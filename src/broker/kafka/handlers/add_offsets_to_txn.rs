//! AddOffsetsToTxn, versions 0 to 4: adds a group's partition of the offsets topic to a
//! transaction. Clients of version 2 of the transaction protocol do not send it.

use std::rc::Rc;

use millrace_cluster::transaction::{Partitions, Producer, TransactionRequest};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse},
};

use crate::{
    coordinator::groups::partition_of,
    kafka::{
        common::{create, transactions},
        service::Service,
    },
    node::services::NodePlatform,
    shard::topics::OFFSETS_TOPIC,
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let added = add(service, version, request).await;
    AddOffsetsToTxnResponse {
        error_code: added.err().map_or(0, ResponseError::code),
        ..Default::default()
    }
}

async fn add(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    request: AddOffsetsToTxnRequest,
) -> Result<(), ResponseError> {
    let not_available = ResponseError::CoordinatorNotAvailable;
    (create::internal_topic(service, OFFSETS_TOPIC).await).map_err(|_| not_available)?;
    let key = (service.context.view().image.topic(OFFSETS_TOPIC))
        .map(|topic| topic.key(partition_of(&request.group_id, topic.partitions.len())));
    let mut partitions = Partitions::default();
    partitions.insert(OFFSETS_TOPIC, key.ok_or(not_available)?);
    let enlist = TransactionRequest::Enlist {
        producer: Producer {
            id: request.producer_id,
            epoch: request.producer_epoch,
        },
        partitions,
        bumps_epoch: false,
    };
    let added = transactions::handle(service, request.transactional_id, enlist, version >= 2);
    added.await.map(drop)
}

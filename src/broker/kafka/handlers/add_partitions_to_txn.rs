//! AddPartitionsToTxn, versions 0 to 3. Either all partitions are added or none. Later versions are
//! for Kafka's brokers; Millrace's nodes use their own calls.

use std::rc::Rc;

use millrace_cluster::transaction::{Partitions, Producer, TransactionRequest};
use millrace_engine::PartitionKey;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse},
};
use uuid::Uuid;

use crate::{
    kafka::{
        common::{topics::view_for, transactions},
        service::Service,
    },
    node::services::NodePlatform,
    shard::{topics::is_internal, view::View},
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let topics = &request.topics;
    let view = view_for(service, topics.iter().map(|t| (t.name.as_str(), Uuid::nil()))).await;
    let mut partitions = Partitions::default();
    for topic in topics {
        for index in &topic.partitions {
            let Ok(key) = find(&view, &topic.name, *index) else {
                let error = |name: &str, index| find(&view, name, index).err();
                return transactions::added(topics, |name, index| {
                    Some(error(name, index).unwrap_or(ResponseError::OperationNotAttempted))
                });
            };
            partitions.insert(&topic.name, key);
        }
    }
    drop(view);
    let enlist = TransactionRequest::Enlist {
        producer: Producer {
            id: request.producer_id,
            epoch: request.producer_epoch,
        },
        partitions,
        bumps_epoch: false,
    };
    let id = request.transactional_id.clone();
    let error = transactions::handle(service, id, enlist, version >= 2).await.err();
    transactions::added(topics, |_, _| error)
}

fn find(view: &View, name: &str, index: i32) -> Result<PartitionKey, ResponseError> {
    if is_internal(name) {
        return Err(ResponseError::TopicAuthorizationFailed);
    }
    let found = view.image.topic(name).zip(u32::try_from(index).ok());
    let found = found.filter(|(topic, index)| (*index as usize) < topic.partitions.len());
    (found.map(|(topic, index)| topic.key(index))).ok_or(ResponseError::UnknownTopicOrPartition)
}

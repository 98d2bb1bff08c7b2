//! Routes requests to the shard that coordinates a transactional id, and builds the responses that
//! both a handler and its access rules send.

use std::rc::Rc;

use bytestring::ByteString;
use millrace_cluster::transaction::{Producer, TransactionError, TransactionRequest};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        AddPartitionsToTxnResponse, WriteTxnMarkersResponse,
        add_partitions_to_txn::{
            AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopic, AddPartitionsToTxnTopicResult,
        },
        write_txn_markers::{
            WritableTxnMarker, WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopic,
            WritableTxnMarkerTopicResult,
        },
    },
};

use crate::{
    coordinator::transactions::{Transactions, coordinating},
    kafka::{errors::Failure, service::Service},
    node::services::NodePlatform,
};

/// Runs `work` on the shard of this node that coordinates a transactional id.
///
/// # Errors
/// `work` fails, or this node is not the coordinator.
pub(crate) async fn on_coordinator<P: NodePlatform, T: Send + 'static>(
    service: &Rc<Service<P>>,
    id: ByteString,
    work: impl AsyncFnOnce(&Rc<Transactions<P>>, &str) -> Result<T, TransactionError> + Send + 'static,
) -> Result<T, TransactionError> {
    if id.is_empty() {
        return Err(TransactionError::EmptyId);
    }
    let shard = {
        let view = service.context.view();
        let shard = view.placement.get(&coordinating(&view.image, &id)?);
        shard.ok_or(TransactionError::NotCoordinator)?.index()
    };
    let work = move |service: Rc<Service<_>>| async move { work(&service.node.transactions, &id).await };
    (service.router.call(service, shard, work).await).unwrap_or(Err(TransactionError::NotCoordinator))
}

/// Passes a request to the coordinator, and returns the producer id and epoch that the client must
/// use next.
///
/// # Errors
/// Kafka's code for the coordinator's error. A request whose version predates PRODUCER_FENCED
/// (KIP-588) gets INVALID_PRODUCER_EPOCH instead.
pub async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    id: ByteString,
    request: TransactionRequest,
    knows_fenced: bool,
) -> Result<Producer, ResponseError> {
    let handled = on_coordinator(service, id, async move |transactions, id| {
        transactions.handle(id, &request).await
    });
    handled.await.map_err(|error| match error {
        TransactionError::Fenced if !knows_fenced => ResponseError::InvalidProducerEpoch,
        error => Failure::from(error).error,
    })
}

/// The response to AddPartitionsToTxn, with the `error` of each partition.
pub fn added(
    topics: &[AddPartitionsToTxnTopic],
    error: impl Fn(&str, i32) -> Option<ResponseError>,
) -> AddPartitionsToTxnResponse {
    let results = topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|index| AddPartitionsToTxnPartitionResult {
            partition_index: *index,
            partition_error_code: error(&topic.name, *index).map_or(0, ResponseError::code),
        });
        AddPartitionsToTxnTopicResult {
            name: topic.name.clone(),
            results_by_partition: partitions.collect(),
        }
    });
    AddPartitionsToTxnResponse {
        results: results.collect(),
        ..Default::default()
    }
}

/// The response to WriteTxnMarkers. `errors` has one item for each partition, in the request's
/// order.
pub fn marked(
    markers: &[WritableTxnMarker],
    mut errors: impl Iterator<Item = Option<ResponseError>>,
) -> WriteTxnMarkersResponse {
    let mut topic_result = |topic: &WritableTxnMarkerTopic| {
        let partitions = topic.partition_indexes.iter().zip(errors.by_ref());
        let partitions = partitions.map(|(index, error)| WritableTxnMarkerPartitionResult {
            partition_index: *index,
            error_code: error.map_or(0, ResponseError::code),
        });
        WritableTxnMarkerTopicResult {
            name: topic.name.clone(),
            partitions: partitions.collect(),
        }
    };
    let results = markers.iter().map(|marker| WritableTxnMarkerResult {
        producer_id: marker.producer_id,
        topics: marker.topics.iter().map(&mut topic_result).collect(),
    });
    WriteTxnMarkersResponse {
        markers: results.collect(),
    }
}

//! WriteTxnMarkers, versions 1 and 2: an operator ends a hanging transaction on partitions that
//! this node leads (KIP-664). Our coordinators send their markers through calls between nodes.

use std::rc::Rc;

use millrace_engine::{
    kafka_batch::{Marker, Outcome},
    sync::concurrently,
};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse},
};
use uuid::Uuid;

use crate::shard::view::{Guarded, check_unguarded};
use crate::{
    kafka::{
        common::transactions,
        errors::{Failure, of_partition},
        service::Service,
    },
    node::services::NodePlatform,
    shard::topics::{OFFSETS_TOPIC, is_internal},
};

/// Markers of a request that are in flight together.
const AT_ONCE: usize = 256;

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    let writes = request.markers.iter().flat_map(|asked| {
        let marker = Marker {
            producer_id: asked.producer_id,
            producer_epoch: asked.producer_epoch,
            coordinator_epoch: asked.coordinator_epoch,
            outcome: if asked.transaction_result {
                Outcome::Commit
            } else {
                Outcome::Abort
            },
            bumps_epoch: asked.transaction_version >= 2,
        };
        (asked.topics.iter())
            .flat_map(move |t| (t.partition_indexes.iter()).map(move |index| write(service, &t.name, *index, marker)))
    });
    let written = concurrently(AT_ONCE, writes).await;
    let errors = written.into_iter().map(|result| result.err().map(|f| f.error));
    transactions::marked(&request.markers, errors)
}

async fn write(
    service: &Rc<Service<impl NodePlatform>>,
    topic: &str,
    index: i32,
    marker: Marker,
) -> Result<(), Failure> {
    if marker.producer_id < 0 || marker.producer_epoch < 0 {
        return Err(ResponseError::InvalidRequest.into());
    }
    if is_internal(topic) && topic != OFFSETS_TOPIC {
        return Err(ResponseError::InvalidTopicException.into());
    }
    let found = {
        let view = service.context.view();
        let topic = view.find(topic, Uuid::nil(), false)?;
        if let Err(copy @ Guarded::Copy { .. }) = check_unguarded(&view.image, topic) {
            return Err(copy.into());
        }
        view.resolve_leader(topic, index)?
    };
    let written = service.router.call(service, found.shard, move |service| async move {
        service.node.transactions.write_marker(found.key, marker).await
    });
    of_partition(written.await)
}

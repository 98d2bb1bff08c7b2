//! DescribeCluster, versions 0 to 2. Version 2 tells of fenced brokers on request (KIP-1073).

use std::rc::Rc;

use bytestring::ByteString;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{DescribeClusterRequest, DescribeClusterResponse, describe_cluster::DescribeClusterBroker},
};

use crate::{
    kafka::{
        common::operations::{self, OF_CLUSTERS},
        service::{Peer, Service, endpoints::node_of},
    },
    node::services::NodePlatform,
};

/// Handles a request.
#[must_use]
pub(crate) fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    peer: &Peer,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    if version >= 1 && request.endpoint_type != 1 {
        return DescribeClusterResponse {
            error_code: ResponseError::UnsupportedEndpointType.code(),
            error_message: Some(ByteString::from_static("Only broker endpoints are served here.")),
            ..Default::default()
        };
    }
    let endpoints = service.endpoints_of(peer.listener);
    let view = service.context.view();
    let wanted = endpoints.of_cluster(&view.image, |broker| !broker.fenced || request.include_fenced_brokers);
    let image = &view.image;
    let is_fenced = |id| !image.is_active(node_of(id, |node| image.broker(node).is_some()));
    let brokers = wanted.into_iter().map(|(e, rack)| DescribeClusterBroker {
        broker_id: e.id,
        host: ByteString::from(e.host),
        port: i32::from(e.port),
        rack: rack.map(ByteString::from),
        is_fenced: version >= 2 && is_fenced(e.id),
    });
    let response = DescribeClusterResponse {
        cluster_id: ByteString::from(view.image.cluster_id.clone()),
        controller_id: endpoints.coordinator().id,
        cluster_authorized_operations: operations::told(request.include_cluster_authorized_operations, OF_CLUSTERS),
        brokers: brokers.collect(),
        ..Default::default()
    };
    if version >= 1 {
        DescribeClusterResponse {
            endpoint_type: 1,
            ..response
        }
    } else {
        response
    }
}

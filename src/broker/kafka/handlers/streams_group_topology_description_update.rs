//! StreamsGroupTopologyDescriptionUpdate, version 0. Kafka stores descriptions only with a plug-in, and ships none.
//! No heartbeat response asks for one, so clients do not send this request.

use millrace_net::kafka::{errors::ResponseError, messages::StreamsGroupTopologyDescriptionUpdateResponse};

/// Handles a request.
pub(crate) fn handle() -> StreamsGroupTopologyDescriptionUpdateResponse {
    StreamsGroupTopologyDescriptionUpdateResponse {
        error_code: ResponseError::UnsupportedVersion.code(),
        error_message: Some("this broker does not store descriptions of topologies".into()),
        ..Default::default()
    }
}

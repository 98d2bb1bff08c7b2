//! What a connection sends for a request.

use bytes::{Bytes, BytesMut};
use millrace_engine::sync::Permit;
use millrace_net::kafka::{
    apis::Api,
    envelope::{EncodeError, Encoded},
};

use super::{Service, meter::Meter};
use crate::node::services::NodePlatform;

/// What is sent back.
pub enum Reply {
    /// A response.
    Bytes(BytesMut),
    /// A response in pieces that are sent one after the other, and the permit of its memory.
    Pieces(Vec<Bytes>, Permit),
    /// No response, for `acks=0`.
    Nothing,
    /// The connection is closed.
    Close,
}

impl Reply {
    /// An encoded response to a request of `api`, whose errors are counted, after the login also for its client. An
    /// encoding error closes the connection, since the request cannot get a response.
    pub(crate) fn encoded<T>(
        service: &Service<impl NodePlatform>,
        meter: Option<&Meter>,
        api: Api,
        encoded: Result<Encoded<T>, EncodeError>,
        reply: impl FnOnce(T) -> Self,
    ) -> Self {
        match encoded {
            Ok(encoded) => {
                service.stats.count_errors(api, &encoded.errors);
                if let Some(meter) = meter {
                    meter.count_errors(service, &encoded.errors);
                }
                reply(encoded.bytes)
            }
            Err(error) => {
                tracing::error!(%error, "cannot encode a response; closing the connection");
                Self::Close
            }
        }
    }

    /// Size in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::Pieces(pieces, _) => pieces.iter().map(Bytes::len).sum(),
            Self::Nothing | Self::Close => 0,
        }
    }
}

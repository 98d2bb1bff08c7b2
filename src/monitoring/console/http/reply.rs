//! What a route returns: JSON, or a sentence with an HTTP status.

use std::fmt::Display;

use bytes::Bytes;
use hyper::StatusCode;
use serde::Serialize;
use thiserror::Error;

use crate::monitor::Unavailable;

/// JSON, or why there is none.
pub(in crate::console) type Reply = Result<Bytes, RequestFailure>;

/// Why a request has no result.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{message}")]
pub(crate) struct RequestFailure {
    pub status: StatusCode,
    /// A sentence for the viewer.
    pub message: String,
}

impl RequestFailure {
    pub(in crate::console) fn new(status: StatusCode, message: impl Display) -> Self {
        let message = message.to_string();
        Self { status, message }
    }

    pub(in crate::console) fn bad_request(message: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(in crate::console) fn forbidden(message: impl Display) -> Self {
        Self::new(StatusCode::FORBIDDEN, message)
    }

    pub(in crate::console) fn not_found(message: impl Display) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    pub(in crate::console) fn unavailable(message: impl Display) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }
}

impl From<Unavailable> for RequestFailure {
    fn from(reason: Unavailable) -> Self {
        Self::unavailable(reason)
    }
}

pub(in crate::console) fn json(value: &impl Serialize) -> Reply {
    let written =
        serde_json::to_vec(value).map_err(|error| RequestFailure::new(StatusCode::INTERNAL_SERVER_ERROR, error))?;
    Ok(written.into())
}

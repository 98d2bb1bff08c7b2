//! [`envelope`] in the exhaustive types of release 0.2. An API that came later is unknown here.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use bytestring::ByteString;
use thiserror::Error;

pub use super::envelope::{Encoded, PIECE_MIN};
use super::{
    apis::Api,
    envelope::{self, Decoded},
    messages::{Request, RequestBody},
    versions::ApiKey,
    wire::{ReadError, WriteError},
};

/// A request that cannot be served. The connection is closed for all but `UnsupportedVersion` of
/// ApiVersions, because no response could be understood.
#[derive(Debug, Error)]
pub enum DecodeError {
    /// Key of no served API.
    #[error("API key {0} is not served")]
    UnknownApi(i16),
    /// A version outside the offered range.
    #[error("{api:?} version {version} is not served; ApiVersions says which are")]
    UnsupportedVersion {
        /// The API.
        api: ApiKey,
        /// Version asked for.
        version: i16,
        /// Number that the response repeats.
        correlation_id: i32,
    },
    /// A header that is none.
    #[error("malformed header: {0}")]
    Header(ReadError),
    /// A body that is not what its API and version say.
    #[error("malformed {api:?} v{version}: {reason}")]
    Body {
        /// Which API.
        api: ApiKey,
        /// Its version.
        version: i16,
        /// What is wrong with the body.
        reason: ReadError,
    },
}

/// A message that cannot be sent: a string is longer than its version can say, or a field is set
/// that the version does not have.
#[derive(Debug, Error)]
#[error("{api:?} version {version} cannot be encoded: {reason}")]
pub struct EncodeError {
    /// Which API.
    pub api: ApiKey,
    /// Version asked for.
    pub version: i16,
    /// What is wrong.
    pub reason: WriteError,
}

/// A decoded request.
#[derive(Debug)]
pub struct ClientRequest {
    /// Which API.
    pub api: ApiKey,
    /// Version of request and response.
    pub version: i16,
    /// Number that the response repeats.
    pub correlation_id: i32,
    /// As the client calls itself.
    pub client_id: Option<ByteString>,
    /// Bytes of the frame it came in.
    pub frame_len: usize,
    /// The body.
    pub body: RequestBody,
}

fn unknown(api: Api) -> DecodeError {
    DecodeError::UnknownApi(api as i16)
}

fn key(api: Api) -> Result<ApiKey, DecodeError> {
    ApiKey::of(api).ok_or_else(|| unknown(api))
}

fn undecodable(error: envelope::DecodeError) -> DecodeError {
    let known = match error {
        envelope::DecodeError::UnknownApi(key) => Ok(DecodeError::UnknownApi(key)),
        envelope::DecodeError::UnsupportedVersion {
            api,
            version,
            correlation_id,
        } => key(api).map(|api| DecodeError::UnsupportedVersion {
            api,
            version,
            correlation_id,
        }),
        envelope::DecodeError::Header(reason) => Ok(DecodeError::Header(reason)),
        envelope::DecodeError::Body { api, version, reason } => {
            key(api).map(|api| DecodeError::Body { api, version, reason })
        }
    };
    known.unwrap_or_else(|unknown| unknown)
}

fn unencodable(api: ApiKey) -> impl Fn(envelope::EncodeError) -> EncodeError {
    move |envelope::EncodeError { version, reason, .. }| EncodeError { api, version, reason }
}

impl From<EncodeError> for envelope::EncodeError {
    fn from(EncodeError { api, version, reason }: EncodeError) -> Self {
        let api = api.into();
        Self { api, version, reason }
    }
}

impl From<ClientRequest> for Decoded {
    fn from(request: ClientRequest) -> Self {
        Self {
            api: request.api.into(),
            version: request.version,
            correlation_id: request.correlation_id,
            client_id: request.client_id,
            frame_len: request.frame_len,
            body: request.body.into(),
        }
    }
}

/// As [`envelope::Checked`].
pub struct Checked(envelope::Checked);

/// As [`envelope::check`].
///
/// # Errors
/// [`DecodeError`].
pub fn check(frame: Bytes) -> Result<Checked, DecodeError> {
    let checked = envelope::check(frame).map_err(undecodable)?;
    key(checked.api())?;
    Ok(Checked(checked))
}

impl Checked {
    /// Elements of all its arrays.
    #[must_use]
    pub fn elements(&self) -> usize {
        self.0.elements()
    }

    /// As [`envelope::Checked::decode`].
    ///
    /// # Errors
    /// [`DecodeError::Body`].
    pub fn decode(self) -> Result<ClientRequest, DecodeError> {
        let request = self.0.decode().map_err(undecodable)?;
        Ok(ClientRequest {
            api: key(request.api)?,
            version: request.version,
            correlation_id: request.correlation_id,
            client_id: request.client_id,
            frame_len: request.frame_len,
            body: RequestBody::of(request.body).ok_or_else(|| unknown(request.api))?,
        })
    }
}

impl ClientRequest {
    /// As [`Decoded::encode`].
    ///
    /// # Errors
    /// [`EncodeError`].
    pub fn encode(&self) -> Result<BytesMut, EncodeError> {
        let (client_id, body) = (self.client_id.as_deref(), self.body.message());
        envelope::write_request(self.api.into(), self.version, self.correlation_id, client_id, body)
            .map_err(unencodable(self.api))
    }
}

/// As [`envelope::encode`].
///
/// # Errors
/// [`EncodeError`].
pub fn encode<Q: Request>(
    response: &Q::Response,
    version: i16,
    correlation_id: i32,
) -> Result<Encoded<BytesMut>, EncodeError> {
    envelope::encode::<Q>(response, version, correlation_id).map_err(unencodable(Q::API))
}

/// As [`envelope::encode_pieces`].
///
/// # Errors
/// [`EncodeError`].
pub fn encode_pieces<Q: Request>(
    response: &Q::Response,
    version: i16,
    correlation_id: i32,
) -> Result<Encoded<Vec<Bytes>>, EncodeError> {
    envelope::encode_pieces::<Q>(response, version, correlation_id).map_err(unencodable(Q::API))
}

/// As [`envelope::encode_request`].
///
/// # Errors
/// [`EncodeError`].
pub fn encode_request<Q: Request>(
    request: &Q,
    version: i16,
    correlation_id: i32,
    client_id: &str,
) -> Result<BytesMut, EncodeError> {
    envelope::encode_request(request, version, correlation_id, client_id).map_err(unencodable(Q::API))
}

/// As [`envelope::append_request`].
///
/// # Errors
/// [`EncodeError`].
pub fn append_request<Q: Request>(
    request: &Q,
    version: i16,
    correlation_id: i32,
    client_id: &str,
    pieces: &mut VecDeque<Bytes>,
    tail: &mut BytesMut,
) -> Result<usize, EncodeError> {
    envelope::append_request(request, version, correlation_id, client_id, pieces, tail).map_err(unencodable(Q::API))
}

/// As [`envelope::decode_response`].
///
/// # Errors
/// [`DecodeError`].
pub fn decode_response<Q: Request>(frame: &Bytes, version: i16) -> Result<(i32, Q::Response), DecodeError> {
    envelope::decode_response::<Q>(frame, version).map_err(undecodable)
}

/// As [`envelope::response_body`].
///
/// # Errors
/// [`DecodeError::Header`].
pub fn response_body(frame: Bytes, api: ApiKey, version: i16) -> Result<Bytes, DecodeError> {
    envelope::response_body(frame, api.into(), version).map_err(undecodable)
}

/// As [`envelope::decode_response_body`].
///
/// # Errors
/// [`DecodeError::Body`].
pub fn decode_response_body<Q: Request>(body: &Bytes, version: i16) -> Result<Q::Response, DecodeError> {
    envelope::decode_response_body::<Q>(body, version).map_err(undecodable)
}

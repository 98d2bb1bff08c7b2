//! Frames of the Kafka protocol: a header, and a message of [`messages`](super::messages).

use std::{collections::VecDeque, sync::Arc};

use bytes::{Buf, Bytes, BytesMut};
use bytestring::ByteString;
use thiserror::Error;

use super::{
    apis::{self, Api, Served},
    messages::{ApiRequest, Body},
    wire::{Continuations, ReadError, Reader, Wire, WriteError, Writer},
};

/// Shortest bytes of a response that [`encode_pieces`] does not copy: to name them to the kernel
/// costs about as much as to copy this.
pub const PIECE_MIN: usize = 16 << 10;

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
        api: Api,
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
        api: Api,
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
    pub api: Api,
    /// Version asked for.
    pub version: i16,
    /// What is wrong.
    pub reason: WriteError,
}

/// A decoded request.
#[derive(Debug)]
pub struct Decoded {
    /// Which API.
    pub api: Api,
    /// Version of request and response.
    pub version: i16,
    /// Number that the response repeats.
    pub correlation_id: i32,
    /// As the client calls itself.
    pub client_id: Option<ByteString>,
    /// Bytes of the frame it came in.
    pub frame_len: usize,
    /// The body.
    pub body: Body,
}

/// A frame that has the form of a request. To decode it may take many times its memory: a structure
/// for each of its elements.
pub struct Checked {
    api: &'static Served,
    version: i16,
    correlation_id: i32,
    client_id: Option<ByteString>,
    frame_len: usize,
    elements: usize,
    body: Bytes,
}

/// Checks one frame (without its length prefix).
///
/// # Errors
/// [`DecodeError`].
pub fn check(frame: Bytes) -> Result<Checked, DecodeError> {
    let mut header = Reader::new(&frame, 0, false);
    let mut number = || header.read::<i16>().map_err(DecodeError::Header);
    let (key, version) = (number()?, number()?);
    let correlation_id = header.read().map_err(DecodeError::Header)?;
    let api = apis::find(key).ok_or(DecodeError::UnknownApi(key))?;
    if !(api.min..=api.max).contains(&version) {
        return Err(DecodeError::UnsupportedVersion {
            api: api.api,
            version,
            correlation_id,
        });
    }
    // Its length is never compact.
    let client_id = header.read().map_err(DecodeError::Header)?;
    let flexible = version >= api.flexible_from;
    header.flexible = flexible;
    header.skip_tags().map_err(DecodeError::Header)?;
    let body = frame.slice(header.position()..);
    let mut checking = Reader::checking(&body, version, flexible).of_api(api.api);
    Body::read(api.api, &mut checking).map_err(|reason| malformed(api.api, version, reason))?;
    Ok(Checked {
        api,
        version,
        correlation_id,
        client_id,
        frame_len: frame.len(),
        elements: checking.elements(),
        body,
    })
}

fn malformed(api: Api, version: i16, reason: ReadError) -> DecodeError {
    DecodeError::Body { api, version, reason }
}

impl Checked {
    /// Elements of all its arrays.
    #[must_use]
    pub fn elements(&self) -> usize {
        self.elements
    }

    /// Decodes it. Bytes after the request are left alone, as a Kafka broker does: librdkafka 2.16
    /// asks for the metadata of all topics with three of them.
    ///
    /// # Errors
    /// [`DecodeError::Body`].
    pub fn decode(self) -> Result<Decoded, DecodeError> {
        let (api, version) = (self.api.api, self.version);
        let mut reader = Reader::new(&self.body, version, version >= self.api.flexible_from).of_api(api);
        let body = Body::read(api, &mut reader).map_err(|reason| malformed(api, version, reason))?;
        Ok(Decoded {
            api,
            version,
            correlation_id: self.correlation_id,
            client_id: self.client_id,
            frame_len: self.frame_len,
            body,
        })
    }
}

/// An encoded message.
#[derive(Debug, Default)]
pub struct Encoded<T> {
    /// Its bytes.
    pub bytes: T,
    /// Codes of the errors in it, and how often each is there.
    pub errors: Vec<(i16, u32)>,
}

/// Encodes the response to a request `Q`, with length prefix and header.
///
/// # Errors
/// [`EncodeError`]; the connection is to be closed, as nobody else can be told.
pub fn encode<Q: ApiRequest>(
    response: &Q::Response,
    version: i16,
    correlation_id: i32,
) -> Result<Encoded<BytesMut>, EncodeError> {
    let encoded = encode_response(served(Q::KEY), version, correlation_id, response, Sharing::NOTHING)?;
    Ok(Encoded {
        bytes: encoded.bytes.1,
        errors: encoded.errors,
    })
}

/// As [`encode`], in pieces: large records are not copied. `continuations` has the rest of those
/// that are in pieces already.
///
/// # Errors
/// As [`encode`].
///
/// # Panics
/// The response does not have each field of `continuations` once.
pub fn encode_pieces<Q: ApiRequest>(
    response: &Q::Response,
    continuations: Continuations,
    version: i16,
    correlation_id: i32,
) -> Result<Encoded<Vec<Bytes>>, EncodeError> {
    let sharing = Sharing {
        piece_min: PIECE_MIN,
        continuations: continuations.unless_empty(),
    };
    let encoded = encode_response(served(Q::KEY), version, correlation_id, response, sharing)?;
    let (mut pieces, last) = encoded.bytes;
    if !last.is_empty() {
        pieces.push(last.freeze());
    }
    Ok(Encoded {
        bytes: pieces,
        errors: encoded.errors,
    })
}

/// Encodes a request as a client sends it, with length prefix and header.
///
/// # Errors
/// [`EncodeError`].
pub fn encode_request<Q: ApiRequest>(
    request: &Q,
    version: i16,
    correlation_id: i32,
    client_id: &str,
) -> Result<BytesMut, EncodeError> {
    write_request(Q::KEY, version, correlation_id, Some(client_id), request)
}

/// Appends a request to a queue of bytes that consists of `pieces` and then `tail`, and returns its
/// length. Byte fields of [`PIECE_MIN`] or more become pieces instead of being copied.
///
/// # Errors
/// [`EncodeError`] if the request does not fit the protocol. Nothing is appended then.
pub fn append_request<Q: ApiRequest>(
    request: &Q,
    version: i16,
    correlation_id: i32,
    client_id: &str,
    pieces: &mut VecDeque<Bytes>,
    tail: &mut BytesMut,
) -> Result<usize, EncodeError> {
    let api = served(Q::KEY);
    let write_header = request_header(api, version, correlation_id, Some(client_id));
    let before = tail.len();
    let (new, last) = encode_frame(api, version, write_header, request, Sharing::LONG_FIELDS, tail)?.bytes;
    let len = new.iter().map(Bytes::len).sum::<usize>() + last.len() - before;
    pieces.extend(new);
    *tail = last;
    Ok(len)
}

impl Decoded {
    /// Encodes it as a client sends it, with length prefix and header.
    ///
    /// # Errors
    /// [`EncodeError`].
    pub fn encode(&self) -> Result<BytesMut, EncodeError> {
        let client_id = self.client_id.as_deref();
        write_request(
            self.api,
            self.version,
            self.correlation_id,
            client_id,
            self.body.message(),
        )
    }
}

fn write_request(
    api: Api,
    version: i16,
    correlation_id: i32,
    client_id: Option<&str>,
    body: &dyn Wire,
) -> Result<BytesMut, EncodeError> {
    let api = served(api);
    let write_header = request_header(api, version, correlation_id, client_id);
    let encoded = encode_frame(api, version, write_header, body, Sharing::NOTHING, &mut BytesMut::new())?;
    Ok(encoded.bytes.1)
}

fn request_header(
    api: &Served,
    version: i16,
    correlation_id: i32,
    client_id: Option<&str>,
) -> impl Fn(&mut Writer) -> Result<(), WriteError> {
    move |w| {
        (api.api as i16).write(w)?;
        version.write(w)?;
        correlation_id.write(w)?;
        // Its length is never compact.
        let len = client_id.map_or(Ok(-1), |id| {
            i16::try_from(id.len()).map_err(|_| WriteError::TooLong(id.len()))
        })?;
        len.write(w)?;
        w.put(client_id.unwrap_or_default().as_bytes());
        w.tags(&[])
    }
}

/// Decodes the response to a request `Q` that was sent in `version`: its correlation id and body.
/// `frame` has no length prefix.
///
/// # Errors
/// [`DecodeError`].
pub fn decode_response<Q: ApiRequest>(frame: &Bytes, version: i16) -> Result<(i32, Q::Response), DecodeError> {
    let correlation_id = Reader::new(frame, 0, false).read().map_err(DecodeError::Header)?;
    let body = response_body(frame.clone(), Q::KEY, version)?;
    Ok((correlation_id, decode_response_body::<Q>(&body, version)?))
}

/// What follows the header in a response's frame, which has no length prefix.
///
/// # Errors
/// [`DecodeError::Header`] if the header is malformed.
pub fn response_body(mut frame: Bytes, api: Api, version: i16) -> Result<Bytes, DecodeError> {
    let has_tags = version >= served(api).flexible_from && has_tags_in_response_header(api);
    let mut header = Reader::new(&frame, 0, has_tags);
    header.read::<i32>().map_err(DecodeError::Header)?;
    header.skip_tags().map_err(DecodeError::Header)?;
    let header_len = header.position();
    frame.advance(header_len);
    Ok(frame)
}

/// Decodes the [`response_body`] for a request `Q` that was sent in `version`.
///
/// # Errors
/// [`DecodeError::Body`].
pub fn decode_response_body<Q: ApiRequest>(body: &Bytes, version: i16) -> Result<Q::Response, DecodeError> {
    let flexible = version >= served(Q::KEY).flexible_from;
    let read = |reader: Reader<'_>| reader.of_response().read::<Q::Response>();
    read(Reader::checking(body, version, flexible))
        .and_then(|_| read(Reader::new(body, version, flexible)))
        .map_err(|reason| malformed(Q::KEY, version, reason))
}

fn served(api: Api) -> &'static Served {
    apis::find(api as i16).expect("the table has every API")
}

/// A client that asks for an unknown version of ApiVersions must be able to read the answer.
fn has_tags_in_response_header(api: Api) -> bool {
    api != Api::ApiVersions
}

/// Which bytes of a message are not copied.
struct Sharing {
    piece_min: usize,
    continuations: Option<Arc<Continuations>>,
}

impl Sharing {
    const NOTHING: Self = Self {
        piece_min: usize::MAX,
        continuations: None,
    };
    const LONG_FIELDS: Self = Self {
        piece_min: PIECE_MIN,
        continuations: None,
    };
}

fn encode_response(
    api: &Served,
    version: i16,
    correlation_id: i32,
    body: &dyn Wire,
    sharing: Sharing,
) -> Result<Encoded<(Vec<Bytes>, BytesMut)>, EncodeError> {
    let write_header = |w: &mut Writer| {
        correlation_id.write(w)?;
        if has_tags_in_response_header(api.api) {
            w.tags(&[])
        } else {
            Ok(())
        }
    };
    encode_frame(api, version, write_header, body, sharing, &mut BytesMut::new())
}

/// All pieces but the last, and that. They begin with `start`, which is taken unless encoding fails.
fn encode_frame(
    api: &Served,
    version: i16,
    write_header: impl Fn(&mut Writer) -> Result<(), WriteError>,
    body: &dyn Wire,
    sharing: Sharing,
    start: &mut BytesMut,
) -> Result<Encoded<(Vec<Bytes>, BytesMut)>, EncodeError> {
    let write = |w: &mut Writer, length: i32| {
        length.write(w)?;
        write_header(w)?;
        body.write(w)
    };
    let encode = || {
        if !(api.min..=api.max).contains(&version) {
            return Err(WriteError::Version);
        }
        let mut measured =
            Writer::measure(version, version >= api.flexible_from, sharing.piece_min).continuing(sharing.continuations);
        write(&mut measured, 0)?;
        assert!(measured.has_continued_all(), "records would be cut off");
        let len = measured.len() - size_of::<i32>();
        let length = i32::try_from(len).map_err(|_| WriteError::TooLong(len))?;
        let mut writer = measured.write_measured(std::mem::take(start));
        write(&mut writer, length)?;
        Ok(Encoded {
            bytes: writer.finish(),
            errors: measured.take_errors(),
        })
    };
    encode().map_err(|reason| EncodeError {
        api: api.api,
        version,
        reason,
    })
}

//! The payloads of the console's calls. A response may be larger than a call allows, so the caller
//! gets its first part, and asks for the others while the responder keeps them.
//!
//! A payload starts with a tag. Numbers are big-endian `u64`.
//!
//! | tag | in a request | in a response |
//! |---|---|---|
//! | 0 | a question | the answer's id and length, and a part of it |
//! | 1 | an answer's id, and the position of the wanted part | why there is no answer, in UTF-8 |

use std::{cell::RefCell, collections::HashMap, rc::Rc, time::Duration};

use bytes::{Buf, Bytes};
use millrace_engine::sync::Permit;

/// Bytes of a part. Calls of transactions share the stream, and wait behind it.
pub(super) const PART_BYTES: usize = 256 << 10;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum PartRequest {
    Question(Bytes),
    Part { id: u64, position: u64 },
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Response {
    Part { id: u64, length: u64, part: Bytes },
    Failed(String),
}

impl PartRequest {
    pub(super) fn encode(&self) -> Bytes {
        match self {
            Self::Question(question) => [&[0], &question[..]].concat(),
            Self::Part { id, position } => [&[1][..], &id.to_be_bytes(), &position.to_be_bytes()].concat(),
        }
        .into()
    }

    pub(super) fn decode(mut payload: Bytes) -> Option<Self> {
        match payload.try_get_u8().ok()? {
            0 => Some(Self::Question(payload)),
            1 => {
                let (id, position) = (payload.try_get_u64().ok()?, payload.try_get_u64().ok()?);
                payload.is_empty().then_some(Self::Part { id, position })
            }
            _ => None,
        }
    }
}

impl Response {
    pub(super) fn encode(&self) -> Bytes {
        match self {
            Self::Part { id, length, part } => [&[0][..], &id.to_be_bytes(), &length.to_be_bytes(), part].concat(),
            Self::Failed(reason) => [&[1], reason.as_bytes()].concat(),
        }
        .into()
    }

    pub(super) fn decode(mut payload: Bytes) -> Option<Self> {
        match payload.try_get_u8().ok()? {
            0 => Some(Self::Part {
                id: payload.try_get_u64().ok()?,
                length: payload.try_get_u64().ok()?,
                part: payload,
            }),
            1 => String::from_utf8(payload.to_vec()).ok().map(Self::Failed),
            _ => None,
        }
    }
}

/// Responses whose callers have yet to request further parts, with their memory.
#[derive(Default)]
pub(super) struct Unsent(Rc<RefCell<HashMap<u64, (Bytes, Permit)>>>);

impl Unsent {
    /// Keeps a response until its last part is taken, or for as long as its caller waits. Returns
    /// its id.
    pub(super) fn keep(&self, answer: Bytes, memory: Permit, patience: Duration) -> u64 {
        // A random id cannot name a response of this node's previous start.
        let (id, answers) = (fastrand::u64(..), Rc::clone(&self.0));
        answers.borrow_mut().insert(id, (answer, memory));
        tokio::task::spawn_local(async move {
            tokio::time::sleep(patience).await;
            answers.borrow_mut().remove(&id);
        });
        id
    }

    pub(super) fn take_part(&self, id: u64, position: u64) -> Response {
        let mut answers = self.0.borrow_mut();
        let Some((answer, _)) = answers.get(&id).filter(|(answer, _)| position < answer.len() as u64) else {
            return Response::Failed("the rest of its answer has expired".to_owned());
        };
        let (start, length) = (position as usize, answer.len());
        let part = answer.slice(start..length.min(start + PART_BYTES));
        if start + part.len() == length {
            answers.remove(&id);
        }
        let length = length as u64;
        Response::Part { id, length, part }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of later versions must read and write these bytes.
    #[test]
    fn golden_payloads() {
        let (question, part) = (Bytes::from_static(b"{}"), Bytes::from_static(b"[1"));
        let requests: [(_, &[u8]); 2] = [
            (PartRequest::Question(question), b"\0{}"),
            (
                PartRequest::Part { id: 7, position: 258 },
                b"\x01\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\x01\x02",
            ),
        ];
        for (request, golden) in requests {
            assert_eq!(request.encode(), golden);
            assert_eq!(PartRequest::decode(Bytes::from_static(golden)), Some(request));
        }
        let responses: [(_, &[u8]); 2] = [
            (
                Response::Part {
                    id: 7,
                    length: 258,
                    part,
                },
                b"\0\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\x01\x02[1",
            ),
            (Response::Failed("no".to_owned()), b"\x01no"),
        ];
        for (response, golden) in responses {
            assert_eq!(response.encode(), golden);
            assert_eq!(Response::decode(Bytes::from_static(golden)), Some(response));
        }
    }
}

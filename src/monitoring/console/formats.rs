//! The formats that the consoles of two nodes exchange, listed for golden tests and for the fuzzer.

use bytes::Bytes;
use millrace_broker::kafka::common::clients::ClientList;
use serde::{Serialize, de::DeserializeOwned};

use super::{
    cores::NodeCores,
    history::NodeHistory,
    overview::NodeSummary,
    parts::{PartRequest, Response},
    questions::Question,
    replicas::{Ends, Partial},
    topic::TopicReplicas,
    topics::TopicSums,
};
use crate::console::browse::{decoding::DecodingQuestion, messages, outcomes::MarkedAnswer};

/// A kind of question or response in JSON.
#[derive(Debug)]
pub struct Format {
    /// Messages that every later version must read and write unchanged, one per line.
    pub golden: &'static str,
    /// Decodes a message and encodes it again, unless it is refused.
    pub rewrite: fn(&[u8]) -> Option<Vec<u8>>,
}

fn rewrite<T: Serialize + DeserializeOwned>(message: &[u8]) -> Option<Vec<u8>> {
    serde_json::to_vec(&serde_json::from_slice::<T>(message).ok()?).ok()
}

macro_rules! format_of {
    ($message:ty, $file:literal) => {
        Format {
            golden: include_str!(concat!("golden/", $file, ".jsonl")),
            rewrite: rewrite::<$message>,
        }
    };
}

/// All of them.
pub const FORMATS: &[Format] = &[
    format_of!(Question, "question"),
    format_of!(Partial<Ends>, "high_watermarks"),
    format_of!(Partial<NodeSummary>, "summary"),
    format_of!(Partial<ClientList>, "clients"),
    format_of!(NodeHistory, "history"),
    format_of!(NodeCores, "cores"),
    format_of!(Partial<TopicSums>, "topics"),
    format_of!(Partial<TopicReplicas>, "topic"),
    format_of!(messages::Question, "records_question"),
    format_of!(messages::Answer, "records"),
    format_of!(MarkedAnswer, "records"),
    format_of!(MarkedAnswer, "marked_records"),
    format_of!(DecodingQuestion, "records_question"),
    format_of!(DecodingQuestion, "decoding_question"),
    format_of!(MarkedAnswer, "decoded_records"),
];

/// Decodes the payload of a call as a request and as a response, and encodes each again.
#[must_use]
pub fn rewrite_payload(payload: &Bytes) -> [Option<Bytes>; 2] {
    [
        PartRequest::decode(payload.clone()).map(|request| request.encode()),
        Response::decode(payload.clone()).map(|response| response.encode()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_that_knows_no_marks_gets_the_records() {
        let marked = include_str!("golden/marked_records.jsonl").trim_end();
        let plain = include_str!("golden/records.jsonl").trim_end();
        assert_eq!(rewrite::<messages::Answer>(marked.as_bytes()), Some(plain.into()));
    }

    #[test]
    fn golden_messages_are_read_and_written_unchanged() {
        for format in FORMATS {
            assert!(!format.golden.is_empty());
            for line in format.golden.lines() {
                let written = (format.rewrite)(line.as_bytes()).map(String::from_utf8);
                assert_eq!(written, Some(Ok(line.to_owned())));
            }
        }
    }
}

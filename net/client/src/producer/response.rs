//! Reads the usual Produce response, in which every batch is acknowledged, without allocating.
//!
//! A producer that sends at once gets a response for each record. Anything else in a response, such
//! as an error or a tagged field, is left to the generated decoder.

use millrace_wire::kafka::messages::produce::PartitionProduceResponse;
use uuid::Uuid;

/// The first version with compact lengths, and the first that names topics by id.
const FLEXIBLE_FROM: i16 = 9;
pub(super) const TOPIC_IDS_FROM: i16 = 13;

/// How a response names a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TopicKey<'a> {
    Name(&'a [u8]),
    Id(Uuid),
}

/// Shows the partitions to `visit`, each with the place of its topic in the response, and returns the
/// throttle time in ms. `None` at the first unusual thing; earlier partitions have been shown then.
pub(super) fn read_acknowledgements<'a>(
    body: &'a [u8],
    version: i16,
    mut visit: impl FnMut(usize, TopicKey<'a>, &PartitionProduceResponse),
) -> Option<i32> {
    if version < FLEXIBLE_FROM {
        return None;
    }
    let mut rest = Rest(body);
    for place in 0..rest.compact_len()? {
        let topic = match version {
            TOPIC_IDS_FROM.. => TopicKey::Id(Uuid::from_bytes(rest.take()?)),
            _ => {
                let len = rest.compact_len()?;
                TopicKey::Name(rest.0.split_off(..len)?)
            }
        };
        for _ in 0..rest.compact_len()? {
            let partition = PartitionProduceResponse {
                index: i32::from_be_bytes(rest.take()?),
                error_code: i16::from_be_bytes(rest.take()?),
                base_offset: i64::from_be_bytes(rest.take()?),
                log_append_time_ms: i64::from_be_bytes(rest.take()?),
                log_start_offset: i64::from_be_bytes(rest.take()?),
                ..Default::default()
            };
            // No errors of records, a null message and no tagged fields.
            (partition.error_code == 0 && rest.take()? == [1, 0, 0]).then_some(())?;
            visit(place, topic, &partition);
        }
        (rest.take()? == [0]).then_some(())?;
    }
    rest.take().map(i32::from_be_bytes)
}

struct Rest<'a>(&'a [u8]);

impl Rest<'_> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    /// A length below 16,383 that is not null.
    fn compact_len(&mut self) -> Option<usize> {
        let plus_one = match self.take()? {
            [low @ ..0x80] => usize::from(low),
            [low] => {
                let [high @ ..0x80] = self.take()? else { return None };
                usize::from(high) << 7 | usize::from(low & 0x7f)
            }
        };
        plus_one.checked_sub(1)
    }
}

#[cfg(test)]
mod tests {
    use millrace_wire::kafka::{
        envelope,
        messages::{ProduceRequest, ProduceResponse, produce::TopicProduceResponse},
    };

    use super::*;

    fn response(partitions: i32) -> ProduceResponse {
        let partition = |index| PartitionProduceResponse {
            index,
            base_offset: 1000 * i64::from(index),
            log_append_time_ms: 5,
            log_start_offset: 6,
            ..Default::default()
        };
        let topic = |name: &str| TopicProduceResponse {
            name: name.into(),
            topic_id: Uuid::from_u128(name.len() as u128),
            partition_responses: (0..partitions).map(partition).collect(),
        };
        ProduceResponse {
            responses: vec![topic("a"), topic(&"b".repeat(200))],
            throttle_time_ms: 7,
            ..Default::default()
        }
    }

    /// Without the length, the correlation id and the header's tagged fields.
    fn body(response: &ProduceResponse, version: i16) -> Vec<u8> {
        envelope::encode::<ProduceRequest>(response, version, 1)
            .expect("valid")
            .bytes[9..]
            .to_vec()
    }

    #[test]
    fn it_reads_what_the_generated_encoder_writes() {
        for (version, partitions) in (FLEXIBLE_FROM..=13).zip([0, 1, 126, 127, 300]) {
            let (response, mut seen) = (response(partitions), Vec::new());
            let body = body(&response, version);
            let throttle = read_acknowledgements(&body, version, |place, key, it| seen.push((place, key, it.clone())));
            let expected = response.responses.iter().enumerate().flat_map(|(place, topic)| {
                let key = match version {
                    13 => TopicKey::Id(topic.topic_id),
                    _ => TopicKey::Name(topic.name.as_bytes()),
                };
                topic.partition_responses.iter().map(move |it| (place, key, it.clone()))
            });
            assert_eq!((throttle, seen), (Some(7), expected.collect()), "version {version}");
        }
    }

    #[test]
    fn errors_and_cut_responses_are_left_to_the_generated_decoder() {
        let mut response = response(2);
        let whole = body(&response, 13);
        for len in 0..whole.len() - 1 {
            assert_eq!(
                read_acknowledgements(&whole[..len], 13, |_, _, _| ()),
                None,
                "{len} bytes"
            );
        }
        response.responses[0].partition_responses[1].error_code = 6;
        let (body, mut seen) = (body(&response, 13), 0);
        assert_eq!(read_acknowledgements(&body, 13, |_, _, _| seen += 1), None);
        assert_eq!(seen, 1);
    }
}

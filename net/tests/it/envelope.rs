//! What of a request or response is refused, and that large records are not copied.

use bytes::Bytes;
use millrace_net::kafka::{
    apis::{self, Api},
    envelope::{Checked, DecodeError, PIECE_MIN, check, decode_response, encode, encode_pieces, encode_request},
    messages::{
        Body, FetchRequest, FetchResponse, FindCoordinatorRequest, HeartbeatRequest, HeartbeatResponse,
        MetadataRequest,
        fetch::{FetchableTopicResponse, PartitionData},
    },
    wire::{Continuations, ELEMENTS_MAX, ReadError, STRING_MAX, WriteError},
};
use proptest::prelude::*;

/// Checks a body behind a header of its API and version.
fn check_body(api: Api, version: i16, body: &[u8]) -> Result<usize, ReadError> {
    let mut frame = [(api as i16).to_be_bytes(), version.to_be_bytes()].concat();
    frame.extend_from_slice(&[0, 0, 0, 7, 0xff, 0xff]);
    if version >= apis::find(api as i16).expect("served").flexible_from {
        frame.push(0);
    }
    frame.extend_from_slice(body);
    match check(frame.into()) {
        Ok(checked) => Ok(checked.elements()),
        Err(DecodeError::Body { reason, .. }) => Err(reason),
        Err(other) => panic!("{other}"),
    }
}

#[test]
fn counts_beyond_the_bytes_are_refused() {
    // An array of two thousand million topics.
    let body = [0x7f, 0xff, 0xff, 0xff, 0, 1, b'a'];
    let checked = check_body(Api::Metadata, 1, &body);
    assert!(matches!(checked, Err(ReadError::Count { .. })));
    // The same, compact.
    let body = [0xff, 0xff, 0xff, 0xff, 0x0f, 0];
    let checked = check_body(Api::Metadata, 12, &body);
    assert!(matches!(checked, Err(ReadError::Count { .. })));
    // As many tagged fields.
    let checked = check_body(Api::ListGroups, 3, &[0xff, 0xff, 0xff, 0xff, 0x07]);
    assert_eq!(checked, Err(ReadError::Tags));
}

#[test]
fn strings_and_arrays_are_bounded_where_their_encoding_is_not() {
    let keys = |keys: &[usize]| {
        let request = FindCoordinatorRequest {
            coordinator_keys: keys.iter().map(|len| "k".repeat(*len).into()).collect(),
            ..Default::default()
        };
        let frame = encode_request(&request, 4, 7, "").expect("encodes").freeze();
        match check(frame.slice(4..)) {
            Ok(checked) => Ok(checked.elements()),
            Err(DecodeError::Body { reason, .. }) => Err(reason),
            Err(other) => panic!("{other}"),
        }
    };
    assert_eq!(keys(&[STRING_MAX, 0, STRING_MAX]), Ok(3));
    assert_eq!(
        keys(&[1, STRING_MAX + 1]),
        Err(ReadError::String { len: STRING_MAX + 1 })
    );
    assert_eq!(keys(&vec![0; ELEMENTS_MAX]), Ok(ELEMENTS_MAX));
    assert_eq!(keys(&vec![0; ELEMENTS_MAX + 1]), Err(ReadError::Elements));
}

#[test]
fn a_member_can_list_all_partitions_of_a_cluster() {
    use millrace_net::kafka::messages::{ConsumerGroupHeartbeatRequest, consumer_group_heartbeat::OwnedPartitions};
    let is_decoded = |names: usize, topics: usize| {
        let topic = OwnedPartitions {
            partitions: (0..10_000).collect(),
            ..Default::default()
        };
        let request = ConsumerGroupHeartbeatRequest {
            subscribed_topic_names: Some(vec!["t".into(); names]),
            topic_partitions: Some(vec![topic; topics]),
            ..Default::default()
        };
        let frame = encode_request(&request, 1, 7, "").expect("encodes").freeze();
        check(frame.slice(4..)).and_then(|checked| checked.decode()).is_ok()
    };
    assert!(is_decoded(ELEMENTS_MAX - 20, 20));
    assert!(!is_decoded(0, 30) && !is_decoded(ELEMENTS_MAX + 1, 0));
}

#[test]
fn a_request_that_ends_early_is_refused_and_what_is_behind_it_left_alone() {
    let request = MetadataRequest {
        topics: None,
        ..Default::default()
    };
    let frame = encode_request(&request, 12, 7, "client")
        .expect("encodes")
        .freeze()
        .slice(4..);
    for len in 0..frame.len() {
        assert!(check(frame.slice(..len)).is_err(), "{len} bytes of {}", frame.len());
    }
    let longer = [&frame[..], b"xyz"].concat();
    let decoded = check(longer.into()).and_then(Checked::decode).expect("decodes");
    assert_eq!(decoded.client_id.as_deref(), Some("client"));
    assert!(matches!(decoded.body, Body::Metadata(body) if body == request));
}

#[test]
fn unknown_tagged_fields_are_skipped() {
    // No error, then three tagged fields of which the first has two bytes.
    let frame = Bytes::from_static(&[0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 3, 9, 2, 1, 1, 10, 0, 11, 1, 0]);
    let (id, response) = decode_response::<HeartbeatRequest>(&frame, 4).expect("decodes");
    assert_eq!((id, response), (7, HeartbeatResponse::default()));
}

#[test]
fn what_a_version_cannot_say_is_refused() {
    let refused = |request: FetchRequest, version| encode_request(&request, version, 7, "").map_err(|e| e.reason).err();
    let with_replica = FetchRequest {
        replica_id: 3,
        ..Default::default()
    };
    assert_eq!(refused(with_replica.clone(), 14), None);
    assert_eq!(refused(with_replica, 15), Some(WriteError::Absent("replica_id")));
    assert_eq!(refused(FetchRequest::default(), 3), Some(WriteError::Version));
    let with_rack = FetchRequest {
        rack_id: "r".repeat(STRING_MAX + 1).into(),
        ..Default::default()
    };
    assert_eq!(refused(with_rack, 11), Some(WriteError::TooLong(STRING_MAX + 1)));
}

#[test]
fn errors_of_a_response_are_counted() {
    let mut response = FetchResponse::default();
    for codes in [&[6, 0, 6][..], &[1]] {
        let partition = |code: &i16| PartitionData {
            error_code: *code,
            ..Default::default()
        };
        response.responses.push(FetchableTopicResponse {
            partitions: codes.iter().map(partition).collect(),
            ..Default::default()
        });
    }
    assert_eq!(
        encode::<FetchRequest>(&response, 12, 7).expect("encodes").errors,
        [(6, 2), (1, 1)]
    );
}

proptest! {
    #[test]
    fn pieces_are_the_whole_and_what_is_large_is_not_copied(
        topics in prop::collection::vec(prop::collection::vec(PIECE_MIN - 2..PIECE_MIN + 2, 0..5), 0..4),
        version in 4_i16..=18,
    ) {
        let mut fill = 0_u8;
        let mut response = FetchResponse::default();
        for sizes in topics {
            let mut topic = FetchableTopicResponse::default();
            for size in sizes {
                fill = fill.wrapping_add(1);
                let records = Some(Bytes::from(vec![fill; size]));
                topic.partitions.push(PartitionData { records, ..Default::default() });
            }
            response.responses.push(topic);
        }
        let pieces = encode_pieces::<FetchRequest>(&response, Continuations::default(), version, 7).expect("encodes").bytes;
        prop_assert_eq!(pieces.concat(), encode::<FetchRequest>(&response, version, 7).expect("encodes").bytes);
        for records in response.responses.iter().flat_map(|t| &t.partitions).filter_map(|p| p.records.as_ref()) {
            let is_piece = pieces.iter().any(|p| std::ptr::eq(&p[..], &records[..]));
            prop_assert_eq!(is_piece, records.len() >= PIECE_MIN);
        }
        prop_assert!(pieces.iter().all(|p| !p.is_empty()));
    }
}

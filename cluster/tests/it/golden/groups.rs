//! Records of `__consumer_offsets`.

use bytes::{BufMut, Bytes};
use millrace_cluster::group::{
    classic::GroupState,
    offsets::Committed,
    records::{
        GroupRecord, decode, group_key, group_value, is_repeated_offset, offset_key, offset_value,
        repeated_offset_value,
    },
};
use millrace_engine::{LeaderEpoch, Offset};
use uuid::Uuid;

use super::{hex, stored};

const NOW_MS: i64 = 1_800_000_000_000;
const SINCE_MS: i64 = 1_700_000_000_000;

#[test]
fn positions_25() {
    use millrace_cluster::{
        group::positions::{Answer, PartitionExtent, Question},
        metadata::record,
    };
    let key = millrace_engine::PartitionKey {
        topic: Uuid::from_bytes(*b"id of this topic"),
        partition: 7,
    };
    let question = Question {
        logs: vec![PartitionExtent {
            key: key.into(),
            start: Offset(3),
            end: Offset(90),
        }],
        counts_consumers: true,
        wants_lags: false,
    };
    let answer = Answer {
        group_coordinators: vec![1, 4],
        share_coordinators: vec![2],
        lowest: vec![Offset(40), Offset::MAX],
        lags: vec![("billing of orders".into(), 50)],
    };
    let answers = [("answer", Some(answer)), ("none", None)];
    super::check(
        "positions-question-25",
        &[("question", question)],
        record::encode,
        record::decode,
    );
    super::check("positions-answer-25", &answers, record::encode, record::decode);
}

#[test]
fn committed_offset_1() {
    let committed = |topic_id| Committed {
        offset: Offset(1_000_001),
        leader_epoch: LeaderEpoch(11),
        metadata: "note".into(),
        commit_ms: SINCE_MS,
        topic_id,
    };
    let with_id = committed(Some(Uuid::from_bytes(*b"id of this topic")));
    let without_id = committed(None);
    let written = vec![
        ("key".to_owned(), offset_key("billing", "orders", 7).to_vec()),
        ("value".to_owned(), offset_value(&with_id).to_vec()),
        (
            "value without a topic id".to_owned(),
            offset_value(&without_id).to_vec(),
        ),
    ];
    let samples = stored("committed-offset-1", || written.clone());
    assert_eq!(written, samples);

    let value = |index: usize| Some(samples[index].1.as_slice());
    for (value, expected) in [(value(1), Some(with_id)), (value(2), Some(without_id)), (None, None)] {
        let Some(GroupRecord::Offset {
            group,
            topic,
            partition,
            committed,
        }) = decode(&samples[0].1, value, NOW_MS)
        else {
            panic!("{expected:?} is not read as an offset");
        };
        assert_eq!(
            (&*group, &*topic, partition, committed),
            ("billing", "orders", 7, expected)
        );
    }
}

#[test]
fn repeated_offset_1() {
    let offsets = [Some(Uuid::from_bytes(*b"id of this topic")), None].map(|topic_id| Committed {
        offset: Offset(1_000_001),
        leader_epoch: LeaderEpoch(11),
        metadata: "note".into(),
        commit_ms: SINCE_MS,
        topic_id,
    });
    let names = ["value", "value without a topic id"].map(str::to_owned);
    let values = offsets.iter().map(|offset| repeated_offset_value(offset).to_vec());
    let written: Vec<_> = names.into_iter().zip(values).collect();
    let samples = stored("repeated-offset-1", || written.clone());
    assert_eq!(written, samples);

    for ((_, value), offset) in samples.iter().zip(offsets) {
        assert!(is_repeated_offset(value) && !is_repeated_offset(&offset_value(&offset)));
        let read = decode(&offset_key("billing", "orders", 7), Some(value), NOW_MS);
        assert!(matches!(read, Some(GroupRecord::Offset { committed, .. }) if committed == Some(offset)));
    }
}

/// Kafka's GroupMetadataValue of version 3, with or without one static member. It is put together
/// here because only the coordinator can make a member.
fn kafkas_value(since_ms: i64, has_member: bool) -> Vec<u8> {
    fn string(out: &mut Vec<u8>, text: Option<&str>) {
        out.put_i16(text.map_or(-1, |text| i16::try_from(text.len()).expect("short")));
        out.put_slice(text.unwrap_or_default().as_bytes());
    }
    let mut out = Vec::new();
    out.put_i16(3);
    string(&mut out, Some("consumer"));
    out.put_i32(4);
    string(&mut out, has_member.then_some("range"));
    string(&mut out, has_member.then_some("member"));
    out.put_i64(since_ms);
    out.put_i32(has_member.into());
    if has_member {
        for text in ["member", "instance", "client", "/192.0.2.7"] {
            string(&mut out, Some(text));
        }
        out.put_i32(300_000);
        out.put_i32(45_000);
        out.put_slice(b"\0\0\0\x0csubscription\0\0\0\x0aassignment");
    }
    out
}

#[test]
fn group_1() {
    let samples = stored("group-1", || {
        vec![
            ("key".into(), group_key("billing").to_vec()),
            ("stable".into(), kafkas_value(SINCE_MS, true)),
            ("rebalancing".into(), kafkas_value(-1, true)),
            ("empty".into(), kafkas_value(SINCE_MS, false)),
        ]
    });
    let ((_, key), values) = samples.split_first().expect("a key");
    assert_eq!(group_key("billing"), key);
    let read = |value| match decode(key, value, NOW_MS) {
        Some(GroupRecord::Group { group, state }) if group == "billing" => state,
        other => panic!("{other:?}"),
    };
    assert!(read(None).is_none(), "no value removes the group");

    let states = [
        (GroupState::Stable, SINCE_MS),
        (GroupState::PreparingRebalance, NOW_MS),
        (GroupState::Empty, SINCE_MS),
    ];
    assert_eq!(values.len(), states.len());
    for ((name, value), (state, since_ms)) in values.iter().zip(states) {
        let group = read(Some(value)).expect("a group");
        assert_eq!(hex(&group_value(&group)), hex(value), "{name} is written differently");
        assert_eq!((group.state, group.state_since, group.generation), (state, since_ms, 4));
        assert_eq!(group.protocol_type.as_deref(), Some("consumer"));
        assert_eq!(group.members.len(), usize::from(state != GroupState::Empty));
        for member in group.members.iter() {
            assert_eq!(group.leader.as_deref(), Some("member"));
            assert_eq!(
                (&*member.id, member.instance_id.as_deref()),
                ("member", Some("instance"))
            );
            assert_eq!((&*member.client_id, &*member.client_host), ("client", "/192.0.2.7"));
            assert_eq!(
                (member.rebalance_timeout_ms, member.session_timeout_ms),
                (300_000, 45_000)
            );
            assert_eq!(member.protocols.subscription("range"), Bytes::from("subscription"));
            assert_eq!(member.assignment, "assignment");
        }
    }
}

#[test]
fn lag_25() {
    use millrace_cluster::{
        lag::calls::{AgedRecord, Answer, Locks, LogFacts, Question, QueueFacts, Request, ThrottledFetcher},
        metadata::record,
        position::Pace,
        share::partition::FirstJob,
    };
    let key = millrace_engine::PartitionKey {
        topic: Uuid::from_bytes(*b"id of this topic"),
        partition: 7,
    };
    let request = Request {
        questions: vec![
            Question::Log { key: key.into() },
            Question::record(key, 40),
            Question::share_start("workers of orders", key),
            Question::queue("w", key),
            Question::Throttled,
            Question::record_within(key, 9_000),
        ],
        patience_ms: 500,
    };
    let queue = |first_job| {
        Answer::Queue(QueueFacts {
            pace: Pace {
                idle_ms: 1,
                records: 2,
                span_ms: 3,
            },
            first_job,
            locked: 40,
            holders: vec![Locks {
                member: "worker".into(),
                jobs: 30,
            }],
        })
    };
    let mut answers = vec![
        Answer::Unknown,
        Answer::Log(LogFacts {
            start: 3,
            high_watermark: 90,
            last_stable_offset: 80,
            open_producer: Some(1_000),
            expiring_below: 20,
            waits_for_shares: true,
        }),
        Answer::Record(Some(AgedRecord { offset: 41, age_ms: 9 })),
        Answer::Record(None),
        Answer::ShareStart {
            offset: Some(5),
            finished: 2,
        },
        Answer::Throttled(vec![ThrottledFetcher {
            client_id: "app".into(),
            host: "10.0.0.7".into(),
            throttled_ms: 700,
        }]),
    ];
    answers.extend(
        [
            FirstJob::Available,
            FirstJob::Locked,
            FirstJob::InBackoff,
            FirstJob::AwaitsLetter,
        ]
        .map(queue),
    );
    super::check(
        "lag-request-25",
        &[("request", request)],
        record::encode,
        record::decode,
    );
    super::check(
        "lag-answers-25",
        &[("answers", answers)],
        record::encode,
        record::decode,
    );
}

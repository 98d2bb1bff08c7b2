//! Records of `__transaction_state`, and the payloads of the calls of transactions.

use millrace_cluster::{
    metadata::{
        Image, MetadataRecord, NodeId, PartitionImage, RECOVERY_LEVEL,
        record::{decode, encode},
    },
    transaction::{
        Partitions, Producer, Transaction, TransactionError, TransactionState,
        calls::{Enlist, Enlisted, Mark, Marked},
        records,
    },
};
use millrace_engine::{
    LeaderEpoch, PartitionKey,
    kafka_batch::{Marker, Outcome},
};
use uuid::Uuid;

use super::{check, stored};

const PRODUCER: Producer = Producer { id: 4_000, epoch: 3 };
const TOPIC: [u8; 16] = *b"id of this topic";

fn in_state(state: TransactionState) -> Transaction {
    let mut partitions = Partitions::default();
    if let TransactionState::Ongoing | TransactionState::Prepare(_) = state {
        for (name, id, partition) in [("orders", TOPIC, 0), ("orders", TOPIC, 7), ("bills", [9; 16], 1)] {
            let topic = Uuid::from_bytes(id);
            partitions.insert(name, PartitionKey { topic, partition });
        }
    }
    Transaction {
        producer: PRODUCER,
        previous: None,
        next_producer_id: None,
        timeout_ms: 60_000,
        state,
        partitions,
        started_ms: if state == TransactionState::Empty {
            -1
        } else {
            1_700_000_000_000
        },
        updated_ms: 1_700_000_000_999,
        bumps_epoch: false,
    }
}

#[test]
fn transaction_1() {
    let last_epoch = |epoch| Producer { epoch, ..PRODUCER };
    let rotating = Transaction {
        producer: last_epoch(i16::MAX),
        previous: Some(last_epoch(i16::MAX - 1)),
        next_producer_id: Some(5_000),
        bumps_epoch: true,
        ..in_state(TransactionState::Prepare(Outcome::Commit))
    };
    let rotated = Transaction {
        producer: Producer { id: 5_000, epoch: 0 },
        previous: rotating.previous,
        bumps_epoch: true,
        ..in_state(TransactionState::Complete(Outcome::Commit))
    };
    let mut values = Vec::from(TransactionState::ALL.map(|state| (state.name(), in_state(state))));
    values.extend([("epochs used up", rotating), ("new producer id", rotated)]);
    let mut written = vec![("key".to_owned(), records::key("billing-1").to_vec())];
    written.extend((values.iter()).map(|(name, value)| ((*name).to_owned(), records::value(value).to_vec())));
    let samples = stored("transaction-1", || written.clone());
    assert_eq!(written, samples);

    let key = &samples[0].1;
    assert_eq!(records::decode(key, None), Some(("billing-1", None)));
    for ((_, bytes), (name, value)) in samples[1..].iter().zip(values) {
        assert_eq!(
            records::decode(key, Some(bytes)),
            Some(("billing-1", Some(value))),
            "{name}"
        );
    }
}

#[test]
fn evictions_9() {
    let evicted_ms = 1_700_000_000_999;
    let written = vec![
        ("key".to_owned(), records::key(records::EVICTIONS_ID).to_vec()),
        ("value".to_owned(), records::evictions_value(evicted_ms).to_vec()),
    ];
    let samples = stored("evictions-9", || written.clone());
    assert_eq!(written, samples);
    let (id, state) = records::decode(&samples[0].1, Some(&samples[1].1)).expect("a record");
    assert_eq!((id, state.map(|state| state.updated_ms)), ("", Some(evicted_ms)));
}

#[test]
fn enlist_3() {
    let enlist = |adds| Enlist {
        transactional_id: "billing-1".into(),
        producer: PRODUCER,
        topic: "orders".into(),
        topic_id: TOPIC,
        partition: 7,
        adds,
    };
    check(
        "enlist-3",
        &[("add", enlist(true)), ("verify", enlist(false))],
        encode,
        decode,
    );
    let responses: &[(&str, Enlisted)] = &[
        ("enlisted", Ok(())),
        ("not coordinator", Err(TransactionError::NotCoordinator)),
        ("loading", Err(TransactionError::Loading)),
        ("concurrent", Err(TransactionError::Concurrent)),
        ("not enabled", Err(TransactionError::NotEnabled)),
        ("empty id", Err(TransactionError::EmptyId)),
        ("unknown producer", Err(TransactionError::UnknownProducer)),
        ("fenced", Err(TransactionError::Fenced)),
        ("not enlisted", Err(TransactionError::NotEnlisted)),
        ("no room", Err(TransactionError::NoRoom)),
        ("too many partitions", Err(TransactionError::TooManyPartitions)),
    ];
    check("enlisted-3", responses, encode, decode);
}

#[test]
fn mark_3() {
    let mark = |outcome, bumps_epoch| {
        Mark::from(Marker {
            producer_id: PRODUCER.id,
            producer_epoch: PRODUCER.epoch,
            coordinator_epoch: 11,
            outcome,
            bumps_epoch,
        })
    };
    let marks = [
        ("commit of version 1", mark(Outcome::Commit, false)),
        ("abort of version 2", mark(Outcome::Abort, true)),
    ];
    check("mark-3", &marks, encode, decode);
    let reason = "too few replicas are in sync".into();
    let responses = [
        ("written", Marked::Written),
        ("superseded", Marked::Superseded),
        ("failed", Marked::Failed(reason)),
    ];
    check("marked-3", &responses, encode, decode);
}

/// Makes a node the only replica in sync.
fn elect(partition: u32, node: i32, epoch: i32) -> MetadataRecord {
    let state = PartitionImage {
        leader_epoch: LeaderEpoch(epoch),
        ..PartitionImage::new(vec![NodeId(node)])
    };
    MetadataRecord::Partition {
        topic: TOPIC,
        partition,
        state,
    }
}

#[test]
fn transaction_9() {
    let (level, name) = (RECOVERY_LEVEL, "orders".to_owned());
    let image = Image::default().apply(&[
        MetadataRecord::FeatureLevel { level },
        MetadataRecord::Topic { id: TOPIC, name },
        elect(0, 1, 0),
        elect(1, 1, 0),
        elect(1, 2, 5),
    ]);
    let topic = Uuid::from_bytes(TOPIC);
    let keys = [0, 1].map(|partition| PartitionKey { topic, partition });
    let mut partitions = Partitions::default();
    keys.iter().for_each(|key| partitions.insert("orders", *key));
    let transaction = Transaction {
        producer: Producer { id: 4_000, epoch: 3 },
        previous: None,
        next_producer_id: None,
        timeout_ms: 60_000,
        state: TransactionState::Ongoing,
        partitions: partitions.with_unclean_elections(&image).expect("one has had one"),
        started_ms: 1,
        updated_ms: 2,
        bumps_epoch: false,
    };
    let written = vec![("Ongoing".to_owned(), records::value(&transaction).to_vec())];
    let samples = stored("transaction-9", || written.clone());
    assert_eq!(written, samples);

    let (_, read) = records::decode(&records::key("id"), Some(&samples[0].1)).expect("a record");
    assert_eq!(read.as_ref(), Some(&transaction));
    assert_eq!(transaction.partitions.find_unclean(&image), None);
    for key in keys {
        let later = image.apply(&[elect(key.partition, 3, 6)]);
        assert_eq!(transaction.partitions.find_unclean(&later), Some(key));
    }
}

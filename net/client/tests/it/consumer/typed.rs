//! Values that are read in place.

use bytes::Bytes;
use millrace_client::{
    Consumer, Error, Producer, ProducerConfig, Value,
    consumer::{Batch, ConsumeError, ConsumerConfig, Event, Seek},
    producer::Record,
    typed::{FINGERPRINT_HEADER, Fingerprint},
};
use millrace_records::writer::BatchWriter;
use rkyv::{
    Archive, Serialize,
    rancor::{self, Source},
    ser::Writer,
    validation::ArchiveContext,
};

use super::script::{SECOND, Script, key};
use crate::{allocations, broker::Cluster};

/// Needs no alignment, as every type does with rkyv's feature `unaligned`.
#[derive(Archive, Serialize)]
struct Packed {
    id: u8,
    payload: [u8; 1000],
}

/// Its list needs more alignment than its root.
#[derive(Archive, Serialize)]
struct Prices {
    symbol: String,
    cents: Vec<u64>,
}

#[derive(Archive, Serialize)]
#[rkyv(serialize_bounds(__S: Writer))]
#[rkyv(bytecheck(bounds(__C: ArchiveContext, __C::Error: Source)))]
struct Chain {
    #[rkyv(omit_bounds)]
    next: Option<Box<Chain>>,
}

impl Value for Packed {
    const NAME: &str = "test.Packed";
    const VERSION: u32 = 1;
}

impl Value for Prices {
    const NAME: &str = "test.Prices";
    const VERSION: u32 = 1;
}

impl Value for Chain {
    const NAME: &str = "test.Chain";
    const VERSION: u32 = 1;
}

fn prices(n: u64) -> Prices {
    Prices {
        symbol: format!("a symbol that is not inline, number {n}"),
        cents: vec![n; 3],
    }
}

/// The batch of records with these values and fingerprints, and keys of growing length.
fn fetched<T>(records: &[(Option<&[u8]>, Option<Fingerprint>)]) -> (Script, Batch<T>) {
    let mut batch = BatchWriter::new(0, 0);
    for (index, (value, fingerprint)) in records.iter().enumerate() {
        let header = |found: &Fingerprint| {
            (
                FINGERPRINT_HEADER.into(),
                Some(Bytes::copy_from_slice(found.as_bytes())),
            )
        };
        let headers: Vec<_> = fingerprint.iter().map(header).collect();
        batch.push(0, Some(&vec![0; index]), value.map(|value| [value]), &headers);
    }
    let mut script = Script::new(1, ConsumerConfig::new().max_depth(10));
    script.logs[0].append(&batch.finish((-1, -1, -1)));
    script
        .consumer
        .assign([(key(0), Seek::Offset(0))])
        .expect("a partition");
    let Some(Ok(Event::Data(batch))) = script.poll(SECOND) else {
        panic!("no batch");
    };
    (script, batch.typed())
}

#[test]
fn a_value_is_copied_only_where_its_address_does_not_fit() {
    let bytes = rkyv::to_bytes::<rancor::Error>(&prices(7)).expect("an archive");
    let (script, mut batch) = fetched::<Prices>(&[(Some(&bytes[..]), Some(Fingerprint::of::<Prices>())); 64]);
    let (mut unfit, before) = (0, allocations::count());
    while let Some(record) = batch.next_record() {
        let record = record.expect("a value");
        let (value, stored) = (record.value().expect("a value"), record.value_bytes().expect("a value"));
        assert_eq!(value.cents, [7, 7, 7]);
        let fits = stored.as_ptr().addr().is_multiple_of(align_of::<rkyv::Archived<u64>>());
        assert_eq!(stored.as_ptr_range().contains(&value.symbol.as_ptr()), fits);
        unfit += u64::from(!fits);
    }
    assert_eq!(allocations::count() - before, 1, "one buffer for all copies");
    assert!((1..64).contains(&unfit), "{unfit}");
    assert_eq!(script.consumer.stats().copied_values, unfit);
}

#[test]
fn a_wrong_record_is_an_error_with_its_offset_and_the_next_one_follows() {
    let chain = |links| {
        let chain = (0..links).fold(Chain { next: None }, |next, _| Chain {
            next: Some(next.into()),
        });
        rkyv::to_bytes::<rancor::Error>(&chain).expect("an archive")
    };
    let (short, long, own) = (chain(9), chain(10), Some(Fingerprint::of::<Chain>()));
    let (_script, mut batch) = fetched::<Chain>(&[
        (Some(&short), Some(Fingerprint::of::<Prices>())),
        (Some(&[0xff; 8]), own),
        (Some(&[]), None),
        (Some(&long), own),
        (None, None),
        (Some(&short), None),
        (Some(&short), own),
    ]);
    let mut read = Vec::new();
    while let Some(record) = batch.next_record() {
        read.push(match record {
            Ok(record) => {
                let links = std::iter::successors(record.value(), |chain| chain.next.as_deref());
                (record.offset(), format!("{} levels", links.count()))
            }
            Err(Error::Consume(error)) => {
                let kind = match &error {
                    ConsumeError::WrongType { .. } => "other type",
                    ConsumeError::InvalidValue { reason, .. } if reason.contains("depth") => "too deep",
                    _ => "invalid",
                };
                (error.skipped_offset().expect("an offset"), kind.to_owned())
            }
            Err(other) => panic!("{other}"),
        });
    }
    let expected = [
        "other type",
        "invalid",
        "invalid",
        "too deep",
        "0 levels",
        "10 levels",
        "10 levels",
    ];
    assert_eq!(read, (0..).zip(expected.map(String::from)).collect::<Vec<_>>());
}

#[test]
fn a_consumer_lends_values_without_an_allocation_or_a_copy() {
    const COUNT: u8 = 200;
    let cluster = Cluster::shared();
    let topic = cluster.topic(1);
    let producer = Producer::<Packed>::new(&cluster.config(), ProducerConfig::default()).expect("a producer");
    for id in 0..COUNT {
        let payload = [id; 1000];
        producer
            .send(Record::new(&topic, &Packed { id, payload }))
            .expect("room");
    }
    producer.flush().expect("written");
    let mut consumer = Consumer::<Packed>::new(&cluster.config(), ConsumerConfig::new()).expect("a consumer");
    consumer.subscribe([topic]).expect("a topic");
    // The first response has all records. Requests and responses do allocate, but records do not.
    assert_eq!(consumer.recv().expect("a record").offset(), 0);
    let before = allocations::count();
    for id in 1..COUNT {
        let record = consumer.recv().expect("a record");
        let (value, stored) = (record.value().expect("a value"), record.value_bytes().expect("a value"));
        assert_eq!((value.id, value.payload[999]), (id, id));
        assert!(std::ptr::eq(&value.id, stored.as_ptr()));
    }
    assert_eq!((allocations::count() - before, consumer.stats().copied_values), (0, 0));
}

#[test]
fn without_validation_values_are_still_aligned_and_their_type_is_checked() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1);
    let typed = Producer::<Prices>::new(&cluster.config(), ProducerConfig::default()).expect("a producer");
    for n in 0..32 {
        typed
            .send(Record::new(&topic, &prices(n)).key(&vec![0; n as usize]))
            .expect("room");
    }
    typed.flush().expect("written");
    let raw: Producer = Producer::new(&cluster.config(), ProducerConfig::default()).expect("a producer");
    raw.send(Record::new(&topic, &[0x7f; 16])).expect("room");
    raw.flush().expect("written");
    let mut consumer = Consumer::<Prices>::new(&cluster.config(), ConsumerConfig::new()).expect("a consumer");
    // SAFETY: the values with a fingerprint were written above, and need 8 bytes of alignment.
    unsafe { consumer.skip_validation() };
    consumer.subscribe([topic]).expect("a topic");
    for n in 0..32 {
        let record = consumer.recv().expect("a record");
        let cents = &record.value().expect("a value").cents;
        assert!(cents.as_ptr().is_aligned() && *cents == [n; 3]);
    }
    let foreign = consumer.recv();
    assert!(
        matches!(
            foreign,
            Err(Error::Consume(ConsumeError::InvalidValue { offset: 32, .. }))
        ),
        "{foreign:?}"
    );
}

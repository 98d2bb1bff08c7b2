//! Owned records, the stream, and the calls that users of other clients write.

use futures_lite::{StreamExt, future};
use millrace_client::{
    Consumer, ConsumerConfig, Error, Producer, ProducerConfig, Raw, Tokio, Value,
    consumer::{ConsumeError, Offsets, OwnedRecord},
    producer::Record,
};
use rkyv::{Archive, Serialize};

use crate::broker::{Cluster, PATIENCE, unique};

/// Its list needs more alignment than its root.
#[derive(Archive, Serialize, Value)]
struct Prices {
    cents: Vec<u64>,
}

#[derive(Archive, Serialize, Value)]
#[value(name = "Prices")]
struct OtherPrices {
    cents: Vec<f64>,
}

#[derive(Debug)]
struct Service {
    consumer: Consumer<Raw, Tokio>,
}

/// Spawning proves that the future is `Send`.
fn run(future: impl Future<Output = Result<(), Error>> + Send + 'static) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime");
    runtime
        .block_on(runtime.spawn(future))
        .expect("no panic")
        .expect("no error");
}

#[test]
fn a_stream_yields_records_that_outlive_the_consumer() {
    let cluster = Cluster::shared();
    let (config, topic) = (cluster.config(), cluster.topic(1));
    run(async move {
        let settings = ConsumerConfig::new().group(unique("stream"));
        let mut consumer = Consumer::<Prices, _>::with_runtime(&config, settings, Tokio)?;
        consumer.subscribe([&topic])?;
        assert!(future::poll_once(consumer.next()).await.is_none());

        // Keys of growing length put the values at all alignments.
        let producer = Producer::<Prices, _>::with_runtime(&config, ProducerConfig::new().linger(PATIENCE / 2), Tokio)?;
        for n in 0..64 {
            let (key, value) = (
                vec![1; n],
                Prices {
                    cents: vec![n as u64; 3],
                },
            );
            let record = Record::new(&topic, &value).key(&key).timestamp_ms(1_000);
            producer.send(record.headers(&[("name", Some(b"value"))])).await?;
        }
        producer.send(Record::tombstone(&topic, "gone")).await?;
        let other = OtherPrices { cents: vec![1.0] };
        producer.for_type().send(Record::new(&topic, &other)).await?;
        producer.close(PATIENCE).await?;

        let mut records: Vec<OwnedRecord<Prices>> = (&mut consumer).take(65).try_collect().await?;
        let Some(Err(Error::Consume(ConsumeError::OtherLayout(refused)))) = consumer.next().await else {
            panic!("the last record has another layout");
        };
        assert!(refused.reason.ends_with("field `cents[]` is f64, not u64"), "{refused}");
        let (partition, done) = (records[9].topic_partition(), records[9].position());
        consumer
            .commit_offsets(Offsets::from([(partition.clone(), done)]))
            .await?;
        assert!((1..64).contains(&consumer.stats().copied_values));
        consumer.close(PATIENCE).await?;

        let last = records.pop().expect("the tombstone");
        assert_eq!(
            (last.key(), last.value().is_none(), last.lag()),
            (Some(&b"gone"[..]), true, 1)
        );
        for (n, record) in records.iter().cloned().enumerate() {
            assert_eq!(record.value().expect("a value").cents, [n as u64; 3]);
            assert_eq!(
                (record.topic(), record.offset(), record.timestamp()),
                (&*topic, n as i64, 1_000)
            );
            assert_eq!(record.key(), Some(&vec![1; n][..]));
            assert_eq!(record.headers().next(), Some((&b"name"[..], Some(&b"value"[..]))));
        }
        Ok(())
    });
}

#[test]
fn records_are_forwarded_and_partitions_paused_with_the_usual_calls() {
    let cluster = Cluster::shared();
    let (config, topics) = (cluster.config(), vec![cluster.topic(1), cluster.topic(1)]);
    run(async move {
        let producer = Producer::with_runtime(&config, ProducerConfig::new(), Tokio)?;
        producer.send(Record::new(&topics[0], "keyless")).await?;
        producer.send(Record::tombstone(&topics[0], "key")).await?.await?;
        let consumer = Consumer::with_runtime(&config, ConsumerConfig::new(), Tokio)?;
        let mut service = Service { consumer };
        assert!(format!("{service:?}").contains("Consumer"));
        let consumer = &mut service.consumer;

        let names: &[String] = &topics[..1];
        consumer.subscribe(names)?;
        for _ in 0..2 {
            let record = consumer.recv().await?;
            producer
                .send(Record::nullable(&topics[1], record.value()).key(&record.key()))
                .await?;
        }
        producer.flush().await?;

        let names: &[&str] = &[&topics[1]];
        consumer.subscribe(names)?;
        let first = consumer.recv().await?.to_owned();
        consumer.pause(first.topic_partition())?;
        assert_eq!(consumer.high_watermark(first.topic_partition()), Some(2));
        assert_eq!((first.key(), first.value()), (None, Some(&b"keyless"[..])));
        consumer.resume(first.topic_partition())?;
        let second = consumer.recv().await?;
        assert_eq!(
            (second.key(), second.value(), second.lag()),
            (Some(&b"key"[..]), None, 0)
        );
        Ok(())
    });
}

//! Exactly-once pipelines against real brokers.

use std::{thread, time::Duration};

use millrace_client::{
    Config, Consumer, ConsumerConfig, Error, Producer, ProducerConfig, Raw, Runtime,
    consumer::Isolation,
    driver::Blocking,
    exactly_once::{Input, Outcome, Pipeline, PipelineError, TransformError},
    producer::Record,
};

use super::{producer, read_numbers};
use crate::broker::{Cluster, PATIENCE, eventually, unique};

const MOMENT: Duration = Duration::from_millis(20);

/// Two topics of two partitions, of which the first has numbers.
struct Topics {
    config: Config,
    input: String,
    output: String,
    group: String,
}

impl Topics {
    fn new(cluster: &Cluster, count: u32) -> Self {
        let topics = Self {
            config: cluster.config(),
            input: cluster.topic(2),
            output: cluster.topic_with(2, &[("max.message.bytes", "2000")]),
            group: unique("group"),
        };
        topics.fill(cluster, 0..count);
        topics
    }

    fn fill(&self, cluster: &Cluster, numbers: std::ops::Range<u32>) {
        let producer = producer(cluster, ProducerConfig::new());
        for number in numbers {
            let value = number.to_string();
            producer
                .send(Record::new(&self.input, &value).partition(number as i32 % 2))
                .expect("taken");
        }
        producer.close(PATIENCE).expect("acknowledged");
    }

    fn pipeline<R: Runtime + Copy>(&self, id: &str, runtime: R) -> Pipeline<Raw, Raw, R> {
        let reading = ConsumerConfig::new()
            .group(&*self.group)
            .isolation(Isolation::ReadCommitted);
        let mut consumer = Consumer::with_runtime(&self.config, reading.heartbeat_interval(5 * MOMENT), runtime)
            .expect("valid settings");
        consumer.subscribe([&*self.input]).expect("a valid name");
        let writing = ProducerConfig::new().transactional_id(format!("{}-{id}", self.group));
        let producer = Producer::with_runtime(&self.config, writing, runtime).expect("valid settings");
        Pipeline::new(consumer, producer).expect("valid settings")
    }

    /// Copies at most `limit` records.
    fn copy(&self, input: &mut Input, output: &Producer, limit: usize) -> Result<(), TransformError> {
        for _ in 0..limit {
            let Some(record) = input.next_record().transpose()? else {
                break;
            };
            output.send(Record::nullable(&self.output, record.value()).partition(record.partition()))?;
        }
        Ok(())
    }

    fn check(&self, cluster: &Cluster, count: u32) {
        // Anything that was written twice comes before these.
        let last = producer(cluster, ProducerConfig::new());
        for number in count..count + 2 {
            last.send(Record::new(&self.output, &number.to_string()).partition(number as i32 % 2))
                .expect("taken");
        }
        let expected = [0, 1].map(|partition| Vec::from_iter((partition..count + 2).step_by(2)));
        assert_eq!(read_numbers(cluster, &self.output, count as usize + 2), expected);
    }
}

/// Calls `process` until there is input.
fn next(mut process: impl FnMut() -> Result<Outcome, PipelineError>) -> Result<Outcome, PipelineError> {
    let mut result = Ok(Outcome::Idle);
    eventually("input", || {
        result = process();
        !matches!(result, Ok(Outcome::Idle))
    });
    result
}

fn committed(outcome: Result<Outcome, PipelineError>) -> u64 {
    match outcome.expect("no failure") {
        Outcome::Committed { records } => records,
        _ => 0,
    }
}

#[test]
fn input_comes_again_after_a_failure_and_if_it_was_not_taken() {
    let cluster = Cluster::shared();
    let topics = Topics::new(&cluster, 20);
    let mut pipeline = topics.pipeline("a", Blocking);
    let failed = next(|| {
        pipeline.process(MOMENT, |input, output| {
            topics.copy(input, output, 5)?;
            output.flush()?;
            Err("no luck".into())
        })
    });
    assert!(matches!(failed, Err(PipelineError::Transform(_))), "{failed:?}");
    // It would be refused again, so it is an error and no mere abort.
    let refused = next(|| {
        pipeline.process(MOMENT, |input, output| {
            topics.copy(input, output, 5)?;
            Ok(output.send(Record::new(&topics.output, &[b'1'; 3000])).map(drop)?)
        })
    });
    assert!(refused.expect_err("too large").to_string().contains("MessageTooLarge"));
    let mut count = 0;
    eventually("all are copied", || {
        count += committed(pipeline.process(MOMENT, |input, output| topics.copy(input, output, 7)));
        count >= 20
    });
    pipeline.close(PATIENCE).expect("closed");
    topics.check(&cluster, 20);
}

#[test]
fn a_successor_takes_over_from_a_pipeline_that_hangs_in_a_transaction() {
    let cluster = Cluster::shared();
    let topics = Topics::new(&cluster, 20);
    let mut old = topics.pipeline("a", Blocking);
    let mut count = committed(next(|| {
        old.process(MOMENT, |input, output| topics.copy(input, output, 3))
    }));
    let mut new = None;
    let fenced = next(|| {
        old.process(MOMENT, |input, output| {
            topics.copy(input, output, 5)?;
            output.flush()?;
            let successor = new.insert(topics.pipeline("a", Blocking)).producer();
            Ok(successor.begin().and_then(|()| successor.abort())?)
        })
    });
    assert!(fenced.expect_err("fenced").to_string().contains("taken over"));
    drop(old);
    let mut new = new.expect("it was created");
    eventually("all are copied", || {
        count += committed(new.process(MOMENT, |input, output| topics.copy(input, output, usize::MAX)));
        count >= 20
    });
    topics.check(&cluster, 20);
}

#[test]
fn members_that_join_and_leave_copy_each_record_once() {
    let cluster = Cluster::shared();
    let topics = Topics::new(&cluster, 0);
    let copy = |pipeline: &mut Pipeline| {
        committed(pipeline.process(MOMENT, |input, output| topics.copy(input, output, usize::MAX)))
    };
    let (mut first, mut sent, mut count) = (topics.pipeline("a", Blocking), 0, 0);
    let mut feed = |pipeline: &mut Pipeline| {
        topics.fill(&cluster, sent..sent + 10);
        sent += 10;
        copy(pipeline)
    };
    eventually("the first has copied some", || {
        count += feed(&mut first);
        count > 0
    });
    count += thread::scope(|scope| {
        let second = scope.spawn(|| {
            let (mut second, mut count) = (topics.pipeline("b", Blocking), 0);
            eventually("the second has copied some", || {
                count += copy(&mut second);
                count > 0
            });
            second.close(PATIENCE).expect("closed");
            count
        });
        let mut count = 0;
        while !second.is_finished() {
            count += feed(&mut first);
        }
        count + second.join().expect("no panic")
    });
    eventually("all are copied", || {
        count += copy(&mut first);
        count >= u64::from(sent)
    });
    topics.check(&cluster, sent);
}

#[cfg(feature = "tokio")]
#[test]
fn a_call_that_is_cancelled_at_any_point_loses_and_doubles_nothing() {
    use std::{
        future::{pending, poll_fn},
        pin::pin,
        sync::{
            Arc,
            atomic::{AtomicBool, Ordering::Relaxed},
        },
        task::Poll,
    };

    use millrace_client::Tokio;

    let cluster = Cluster::shared();
    let topics = Arc::new(Topics::new(&cluster, 20));
    let shared = Arc::clone(&topics);
    let copying = async move {
        let (mut pipeline, mut count, mut aborts) = (shared.pipeline("a", Tokio), 0, 0);
        // The first poll of a call may be all it gets, and every fifth call runs to its end. Until one
        // transaction was aborted, the transformation hangs after it has written, and is cancelled there.
        for call in 0.. {
            let (topic, hangs) = (shared.output.clone(), Arc::new(AtomicBool::new(false)));
            let is_hanging = Arc::clone(&hangs);
            let transform = async move |input: &mut Input, output: &Producer<Raw, Tokio>| {
                for _ in 0..4 {
                    let Some(record) = input.next_record().transpose()? else {
                        break;
                    };
                    output
                        .send(Record::nullable(&topic, record.value()).partition(record.partition()))
                        .await?;
                }
                if aborts == 0 {
                    output.flush().await?;
                    is_hanging.store(true, Relaxed);
                    pending::<()>().await;
                }
                Ok(())
            };
            let (mut process, mut polls) = (pin!(pipeline.process(PATIENCE, transform)), 0);
            let outcome = poll_fn(|context| {
                polls += 1;
                match process.as_mut().poll(context) {
                    Poll::Pending if hangs.load(Relaxed) || (call % 5 != 4 && polls > call % 5) => Poll::Ready(None),
                    polled => polled.map(Some),
                }
            });
            match outcome.await.transpose().expect("no failure") {
                Some(Outcome::Committed { records }) => count += records,
                Some(Outcome::Aborted { .. }) => aborts += 1,
                _ => {}
            }
            if count >= 20 {
                break;
            }
        }
        aborts
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    assert!(runtime.block_on(runtime.spawn(copying)).expect("no panic") > 0);
    topics.check(&cluster, 20);
}

#[test]
fn settings_that_would_break_the_promise_are_refused() {
    let cluster = Cluster::shared();
    let reading = || ConsumerConfig::new().group("group").isolation(Isolation::ReadCommitted);
    let writing = || ProducerConfig::new().transactional_id(unique("id"));
    for (reading, writing, expected) in [
        (
            ConsumerConfig::new().isolation(Isolation::ReadCommitted),
            writing(),
            "group",
        ),
        (reading().isolation(Isolation::ReadUncommitted), writing(), "isolation"),
        (reading().auto_commit(PATIENCE), writing(), "auto_commit"),
        (reading(), ProducerConfig::new(), "transactional_id"),
    ] {
        let consumer: Consumer = Consumer::new(&cluster.config(), reading).expect("valid settings");
        let refusal = Pipeline::new(consumer, producer(&cluster, writing)).err();
        assert!(
            matches!(refusal, Some(Error::Config { setting, .. }) if setting == expected),
            "{refusal:?}"
        );
    }
}

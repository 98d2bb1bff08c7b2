//! Writes the lines of `produce`, and follows them until they are acknowledged or one has failed.

use std::{
    collections::VecDeque,
    fmt::Display,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use millrace_broker::commands::{CommandError, Operation};
use millrace_cli_common::requests::{attempts::PAUSE, cluster::PATIENCE};
use millrace_client::{
    Config, Delivery, Error, ProduceError, Producer, ProducerConfig, ResponseError,
    producer::{Compression, Record},
    requests::{ClientError, Target, error::explain, tell},
};

use super::summary::Summary;
use crate::client_errors::explained;

/// Size at which a batch is full: half of the default `max.message.bytes`.
const BATCH_BYTES: usize = 512 << 10;
/// Above the longest line with its headers, so that the broker decides what is too large.
const RECORD_BYTES_MAX: usize = 128 << 20;
/// How long the first line of a batch waits for more.
const LINGER: Duration = Duration::from_millis(5);
/// Timeout after which the producer gives up on a silent broker and tries the next leader.
const SILENCE: Duration = Duration::from_secs(12);
/// Failures are reported only after this time, which is longer than an election.
const QUIET: Duration = Duration::from_secs(3);
/// Lines after the oldest one that is not acknowledged, at 32 bytes each.
const OPEN_LINES_MAX: usize = 1 << 20;

/// A producer that gives up once its oldest line has met failures for [`PATIENCE`].
pub(super) struct Writing {
    producer: Producer,
    /// The topics that are written to, in the order of [`Self::add_topic`].
    topics: Vec<ByteString>,
    /// The lines from the oldest unacknowledged one on, each with its number and its topic's
    /// number.
    open: VecDeque<(u64, usize, Delivery)>,
    /// The outcomes of all earlier lines.
    summary: Summary,
    /// When the oldest line first met a failure, and whether the user was told.
    failing: Option<(Instant, bool)>,
}

impl Writing {
    pub(super) fn new(target: &Target, compression: Compression) -> Result<Self, ClientError> {
        let config = Config::from(target)
            .request_timeout(SILENCE)
            .retry_backoff(PAUSE / 2, PAUSE * 2);
        let settings = ProducerConfig::new()
            .linger(LINGER)
            .compression(compression)
            .batch_bytes(BATCH_BYTES)
            .record_bytes_max(RECORD_BYTES_MAX)
            .create_topics(false)
            .stop_on_failure(true)
            .call_timeout(PAUSE)
            // A broker that throttles is slow without failing.
            .delivery_timeout(Duration::from_secs(24 * 3600));
        Ok(Self {
            producer: Producer::new(&config, settings).map_err(explained)?,
            topics: Vec::new(),
            open: VecDeque::new(),
            summary: Summary::default(),
            failing: None,
        })
    }

    /// Waits until the producer can write to a topic, and returns the number that stands for it.
    pub(super) fn add_topic(&mut self, topic: &ByteString) -> Result<usize, ClientError> {
        let (start, mut failing) = (Instant::now(), None);
        loop {
            match self.producer.partitions(topic) {
                Ok(_) => break,
                Err(error @ Error::TimedOut { cause: Some(_), .. }) => endure(&mut failing, worded(error))?,
                Err(Error::TimedOut { .. }) if start.elapsed() < PATIENCE => {}
                Err(error) => return Err(worded(error)),
            }
        }
        self.topics.push(topic.clone());
        Ok(self.topics.len() - 1)
    }

    pub(super) fn acknowledged(&self) -> u64 {
        self.summary.records
    }

    /// Takes the record of the next line.
    pub(super) fn write(&mut self, line: u64, topic: usize, record: Record<'_>) -> Result<(), ClientError> {
        if self.open.len() == OPEN_LINES_MAX {
            self.finish()?;
        }
        loop {
            match self.producer.send(record) {
                Ok(delivery) => {
                    self.open.push_back((line, topic, delivery));
                    return Ok(());
                }
                Err(Error::TimedOut { .. }) => self.check()?,
                Err(error) => return Err(self.refuse(line, worded(error))),
            }
        }
    }

    /// Waits for the lines before one that cannot be written. The error is about the first that
    /// fails.
    pub(super) fn refuse(&mut self, line: u64, reason: impl Display) -> ClientError {
        let refusal = || ClientError::Refused(format!("line {line} is refused: {reason}"));
        self.finish().err().unwrap_or_else(refusal)
    }

    /// What became of all lines. Those that were sent and not answered are uncertain.
    pub(super) fn into_summary(mut self) -> Summary {
        // A drop would go on sending. The deliveries have the failures.
        _ = self.producer.close(Duration::ZERO);
        for (line, topic, delivery) in self.open {
            match delivery.result() {
                Some(Ok(receipt)) => self.summary.note_written(line, (topic, &self.topics[topic]), receipt),
                Some(Err(Error::Produce(ProduceError::NotDelivered {
                    may_be_written: false, ..
                }))) => self.summary.note_unwritten(line),
                _ => self.summary.note_uncertain(line),
            }
        }
        self.summary
    }

    /// Fails if a line has failed or is taking too long. Does not wait otherwise.
    pub(super) fn check(&mut self) -> Result<(), ClientError> {
        self.forget_acknowledged();
        match self.open.front().and_then(|(.., delivery)| delivery.result()) {
            Some(Err(_)) => self.finish(),
            _ => self.check_patience(),
        }
    }

    /// Waits for all lines, so that the count is right, and fails with the first one that has failed.
    pub(super) fn finish(&mut self) -> Result<(), ClientError> {
        let mut waited = Ok(());
        while waited.is_ok() && matches!(self.producer.flush_timeout(PAUSE), Err(Error::TimedOut { .. })) {
            self.forget_acknowledged();
            waited = self.check_patience();
        }
        self.forget_acknowledged();
        match self.open.front().map(|(line, _, delivery)| (line, delivery.result())) {
            Some((line, Some(Err(error)))) => Err(failure_of(*line, error)),
            _ => waited,
        }
    }

    fn forget_acknowledged(&mut self) {
        while let Some((line, topic, delivery)) = self.open.front()
            && let Some(Ok(receipt)) = delivery.result()
        {
            (self.summary).note_written(*line, (*topic, &self.topics[*topic]), receipt);
            self.open.pop_front();
            self.failing = None;
        }
    }

    fn check_patience(&mut self) -> Result<(), ClientError> {
        let retrying = self.producer.status().retrying;
        retrying.map_or(Ok(()), |error| endure(&mut self.failing, worded(error)))
    }
}

/// Fails once failures have lasted too long, and warns the user once before that.
fn endure(failing: &mut Option<(Instant, bool)>, failure: ClientError) -> Result<(), ClientError> {
    let (since, is_told) = failing.get_or_insert_with(|| (Instant::now(), false));
    let Some(left) = PATIENCE.checked_sub(since.elapsed()) else {
        return Err(failure);
    };
    if since.elapsed() >= QUIET && !std::mem::replace(is_told, true) {
        tell(format_args!(
            "millrace: {failure}; trying again for {} s",
            left.as_secs() + 1
        ));
    }
    Ok(())
}

/// Names the line if a broker has refused it for its size, content or topic.
fn failure_of(line: u64, error: Error) -> ClientError {
    use ResponseError::{
        InvalidRecord, InvalidTimestamp, MessageTooLarge, RecordListTooLarge, TopicAuthorizationFailed,
    };
    let is_refused = matches!(&error, Error::Produce(ProduceError::NotDelivered { cause, .. })
        if matches!(cause.code(), Some(MessageTooLarge | RecordListTooLarge | InvalidRecord | InvalidTimestamp
            | TopicAuthorizationFailed)));
    match is_refused {
        true => ClientError::Refused(format!("line {line} is refused: {}", worded(error))),
        false => worded(error),
    }
}

const NO_WRITE: CommandError = CommandError::TopicDenied {
    wanted: Operation::Write,
};

/// Whoever may write to no topic is also denied a producer id, which is the cluster's.
fn is_denial(code: i16) -> bool {
    use ResponseError::{ClusterAuthorizationFailed, TopicAuthorizationFailed};
    matches!(
        ResponseError::from_code(code),
        Some(ClusterAuthorizationFailed | TopicAuthorizationFailed)
    )
}

/// Rewords the producer's errors for the command.
fn worded(error: Error) -> ClientError {
    use ProduceError as P;
    match error {
        Error::TimedOut { cause: Some(cause), .. } | Error::Produce(P::Fatal { cause }) => worded(*cause),
        Error::Broker { code, about, .. } if is_denial(code) => ClientError::Refused(format!("{about}: {NO_WRITE}")),
        Error::Produce(P::UnknownPartition {
            topic,
            partition,
            count,
        }) => ClientError::UnknownPartition {
            topic: topic.into(),
            partition,
            count,
        },
        Error::Produce(
            P::NotDelivered {
                topic,
                partition,
                cause,
                ..
            }
            | P::Delayed {
                topic,
                partition,
                cause,
            },
        ) => match *cause {
            Error::Broker { code, .. } if is_denial(code) => {
                ClientError::Refused(format!("partition {partition} of topic {topic}: {NO_WRITE}"))
            }
            Error::Broker { code, message, .. } => ClientError::Refused(format!(
                "partition {partition} of topic {topic}: {}",
                explain(code, message.map(Into::into).as_ref())
            )),
            Error::Produce(P::NoLeader) => ClientError::NoLeader {
                topic: topic.into(),
                partition,
            },
            other => worded(other),
        },
        other => explained(other),
    }
}

//! Writes the lines of `produce`, and follows them until they are acknowledged or one has failed.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use millrace_client::{
    Config, Delivery, Error, ProduceError, Producer, ProducerConfig, ResponseError,
    producer::Record,
    requests::{attempts::PAUSE, cluster::PATIENCE, error::explain},
};

use crate::{
    cli::command_line::client_errors::explained,
    client::{ClientError, Target, tell},
};

/// Size at which a batch is full: half of the default `max.message.bytes`.
const BATCH_BYTES: usize = 512 << 10;
/// Above the longest line with its headers, so that the broker decides what is too large.
const RECORD_BYTES_MAX: usize = 128 << 20;
/// How long the first line of a batch waits for more.
const LINGER: Duration = Duration::from_millis(5);
/// Time after which a silent broker is given up for the next leader.
const SILENCE: Duration = Duration::from_secs(12);
/// Failures for less time than this are not worth telling: longer than an election.
const QUIET: Duration = Duration::from_secs(3);
/// Lines after the oldest one that is not acknowledged, at 24 bytes each.
const OPEN_LINES_MAX: usize = 1 << 20;

/// A producer that gives up once its oldest line has met failures for [`PATIENCE`].
pub(super) struct Writing {
    producer: Producer,
    lines: u64,
    /// From the oldest line that is not acknowledged on, each with its number.
    open: VecDeque<(u64, Delivery)>,
    /// When the oldest line first met a failure, and whether the user was told.
    failing: Option<(Instant, bool)>,
}

impl Writing {
    pub(super) fn new(target: &Target, topic: &str) -> Result<Self, ClientError> {
        let config = Config::from(target)
            .request_timeout(SILENCE)
            .retry_backoff(PAUSE / 2, PAUSE * 2);
        let settings = ProducerConfig::new()
            .linger(LINGER)
            .batch_bytes(BATCH_BYTES)
            .record_bytes_max(RECORD_BYTES_MAX)
            .create_topics(false)
            .stop_on_failure(true)
            .call_timeout(PAUSE)
            // A broker that throttles is slow without failing.
            .delivery_timeout(Duration::from_secs(24 * 3600));
        let producer: Producer = Producer::new(&config, settings).map_err(explained)?;
        let (start, mut failing) = (Instant::now(), None);
        loop {
            match producer.partitions(topic) {
                Ok(_) => break,
                Err(error @ Error::TimedOut { cause: Some(_), .. }) => endure(&mut failing, worded(error))?,
                Err(Error::TimedOut { .. }) if start.elapsed() < PATIENCE => {}
                Err(error) => return Err(worded(error)),
            }
        }
        Ok(Self {
            producer,
            lines: 0,
            open: VecDeque::new(),
            failing: None,
        })
    }

    pub(super) fn acknowledged(&self) -> u64 {
        self.producer.status().acknowledged_records
    }

    /// Takes the record of the next line.
    pub(super) fn write(&mut self, record: Record<'_>) -> Result<(), ClientError> {
        if self.open.len() == OPEN_LINES_MAX {
            self.finish()?;
        }
        self.lines += 1;
        loop {
            match self.producer.send(record) {
                Ok(delivery) => self.open.push_back((self.lines, delivery)),
                // An earlier line of its partition has failed, which `check` reports.
                Err(Error::Produce(ProduceError::Stopped)) => {}
                Err(Error::TimedOut { .. }) => {
                    self.check()?;
                    continue;
                }
                Err(error) => return self.finish().and(Err(worded(error))),
            }
            return Ok(());
        }
    }

    /// Fails if a line has, or is taking too long. Does not wait otherwise.
    pub(super) fn check(&mut self) -> Result<(), ClientError> {
        self.forget_acknowledged();
        match self.open.front().and_then(|(_, delivery)| delivery.result()) {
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
        match self.open.front().map(|(line, delivery)| (line, delivery.result())) {
            Some((line, Some(Err(error)))) => Err(failure_of(*line, error)),
            _ => waited,
        }
    }

    fn forget_acknowledged(&mut self) {
        let is_acknowledged = |(_, delivery): &mut (u64, Delivery)| matches!(delivery.result(), Some(Ok(_)));
        while self.open.pop_front_if(is_acknowledged).is_some() {
            self.failing = None;
        }
    }

    fn check_patience(&mut self) -> Result<(), ClientError> {
        let retrying = self.producer.status().retrying;
        retrying.map_or(Ok(()), |error| endure(&mut self.failing, worded(error)))
    }
}

/// Fails once failures have lasted too long, and tells the user once before.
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

/// Names the line if a broker has refused just that one, for its size or content.
fn failure_of(line: u64, error: Error) -> ClientError {
    use ResponseError::{InvalidRecord, MessageTooLarge, RecordListTooLarge};
    let is_refused = matches!(&error, Error::Produce(ProduceError::NotDelivered { cause, .. })
        if matches!(cause.code(), Some(MessageTooLarge | RecordListTooLarge | InvalidRecord)));
    match is_refused {
        true => ClientError::Refused(format!("line {line} is refused: {}", worded(error))),
        false => worded(error),
    }
}

/// The producer's errors in the words of the commands.
fn worded(error: Error) -> ClientError {
    use ProduceError as P;
    match error {
        Error::TimedOut { cause: Some(cause), .. } | Error::Produce(P::Fatal { cause }) => worded(*cause),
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

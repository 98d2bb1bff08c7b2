//! Reads one partition at a time, from a chosen offset.

use std::time::Duration;

use millrace_client::{
    Config, Consumer, ConsumerConfig,
    consumer::{Isolation, OwnedRecord, Seek, TopicPartition},
    requests::ClientError,
};

use crate::client_errors::explained;

/// How long a read waits for a record before it checks whether its offsets have any.
const TICK: Duration = Duration::from_millis(100);
/// Time after which a partition that cannot be read ends the command.
const PATIENCE: Duration = Duration::from_secs(30);
/// Offsets that are cheaper to read past than to seek past.
const SKIPPED_MAX: i64 = 1_000;

pub(super) struct Cursor {
    consumer: Consumer,
    partition: Option<TopicPartition>,
    /// Records below this offset were returned or skipped.
    next_offset: i64,
    /// A record that was read, and lay beyond the offsets that were asked for.
    ahead: Option<OwnedRecord>,
}

impl Cursor {
    pub(super) fn new(config: &Config) -> Result<Self, ClientError> {
        // An open transaction must not hide the jobs behind it.
        let settings = ConsumerConfig::new().isolation(Isolation::ReadUncommitted);
        let settings = settings.stall_timeout(PATIENCE).prefetch_bytes(1 << 20);
        Ok(Self {
            consumer: Consumer::new(config, settings).map_err(explained)?,
            partition: None,
            next_offset: 0,
            ahead: None,
        })
    }

    /// The first record from `start` on and below `end`.
    pub(super) fn read(
        &mut self,
        partition: &TopicPartition,
        start: i64,
        end: i64,
    ) -> Result<Option<OwnedRecord>, ClientError> {
        if start >= end {
            return Ok(None);
        }
        if self.partition.as_ref() != Some(partition) || !(0..=SKIPPED_MAX).contains(&(start - self.next_offset)) {
            (self.consumer.assign([(partition.clone(), Seek::Nearest(start))])).map_err(explained)?;
            (self.consumer.seek(partition, Seek::Nearest(start))).map_err(explained)?;
            self.partition = Some(partition.clone());
            self.ahead = None;
        }
        self.next_offset = end;
        while let Some(record) = self.next_below(partition, end)? {
            if record.offset() >= start {
                self.next_offset = record.offset() + 1;
                return Ok(Some(record));
            }
        }
        Ok(None)
    }

    fn next_below(&mut self, partition: &TopicPartition, end: i64) -> Result<Option<OwnedRecord>, ClientError> {
        while self.ahead.is_none() {
            let received = self.consumer.recv_timeout(TICK).map_err(explained)?;
            self.ahead = received.map(|record| record.to_owned());
            if self.ahead.is_none() {
                let position = self.consumer.position(partition).map_err(explained)?;
                let log_end = self.consumer.high_watermark(partition).unwrap_or(i64::MAX);
                if position >= end.min(log_end) {
                    break;
                }
            }
        }
        Ok(self.ahead.take_if(|record| record.offset() < end))
    }
}

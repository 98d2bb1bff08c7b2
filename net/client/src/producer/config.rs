//! Settings of a producer.

use std::time::Duration;

use millrace_wire::kafka::compression::Level;

use crate::{error::Error, partitioner::Partitioner};

/// Batches of a producer that a Kafka broker remembers for each partition, to recognize retries.
const IN_FLIGHT_MAX: usize = 5;
/// Keeps a batch with one record of this size far below the 2 GiB that its length can state.
const BYTES_MAX: usize = 512 << 20;
/// The protocol states times in milliseconds, in 32 bits.
const TIME_MAX: Duration = Duration::from_millis(i32::MAX as u64);

/// When a record counts as acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Acks {
    /// Once all in-sync replicas have it.
    #[default]
    All,
    /// Once the leader has it. A change of leader can lose it.
    Leader,
    /// Once the socket has taken it. The producer learns neither its offset nor of its loss.
    None,
}

/// How batches are compressed. Each codec needs the crate's feature of the same name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Compression {
    /// Not at all.
    #[default]
    None,
    /// gzip at level 6.
    Gzip,
    /// Snappy.
    Snappy,
    /// LZ4's fast compressor.
    Lz4,
    /// Zstandard at level 3.
    Zstd,
}

impl Compression {
    /// Kafka's number of the codec, and its default level.
    pub(super) fn codec(self) -> Option<(i16, Level)> {
        match self {
            Self::None => None,
            Self::Gzip => Some((1, Level(-1))),
            Self::Snappy => Some((2, Level::DEFAULT)),
            Self::Lz4 => Some((3, Level(9))),
            Self::Zstd => Some((4, Level(3))),
        }
    }

    fn missing_feature(self) -> Option<&'static str> {
        let (feature, is_enabled) = match self {
            Self::None => return None,
            Self::Gzip => ("gzip", cfg!(feature = "gzip")),
            Self::Snappy => ("snappy", cfg!(feature = "snappy")),
            Self::Lz4 => ("lz4", cfg!(feature = "lz4")),
            Self::Zstd => ("zstd", cfg!(feature = "zstd")),
        };
        (!is_enabled).then_some(feature)
    }
}

/// Settings of a [`Producer`](super::Producer). They are checked when it is created. Times are at
/// most 24 days.
#[derive(Clone, Debug)]
#[must_use]
pub struct ProducerConfig {
    pub(super) acks: Acks,
    idempotence: Option<bool>,
    pub(super) linger: Duration,
    pub(super) batch_bytes: usize,
    pub(super) buffer_bytes: usize,
    pub(super) record_bytes_max: usize,
    pub(super) in_flight_max: usize,
    pub(super) compression: Compression,
    pub(super) partitioner: Partitioner,
    pub(super) delivery_timeout: Duration,
    pub(super) call_timeout: Duration,
    pub(super) unknown_topic_timeout: Duration,
    pub(super) create_topics: bool,
    pub(super) publish_descriptions: bool,
    pub(super) stop_on_failure: bool,
    pub(super) transactional_id: Option<String>,
    pub(super) transaction_timeout: Duration,
    pub(super) transaction_version_max: i16,
}

impl Default for ProducerConfig {
    fn default() -> Self {
        Self {
            acks: Acks::All,
            idempotence: None,
            linger: Duration::ZERO,
            batch_bytes: 256 << 10,
            buffer_bytes: 32 << 20,
            record_bytes_max: 1 << 20,
            in_flight_max: IN_FLIGHT_MAX,
            compression: Compression::None,
            partitioner: Partitioner::java(),
            delivery_timeout: Duration::from_secs(120),
            call_timeout: Duration::from_secs(60),
            unknown_topic_timeout: Duration::from_secs(5),
            create_topics: true,
            publish_descriptions: true,
            stop_on_failure: false,
            transactional_id: None,
            transaction_timeout: Duration::from_secs(60),
            transaction_version_max: 2,
        }
    }
}

impl ProducerConfig {
    /// The defaults: idempotent, acknowledged by all in-sync replicas, and sent at once.
    pub fn new() -> Self {
        Self::default()
    }

    /// When a record counts as acknowledged. Default: [`Acks::All`].
    pub fn acks(self, acks: Acks) -> Self {
        Self { acks, ..self }
    }

    /// Whether brokers recognize retries (KIP-98). Without it a retry can write a record twice, and
    /// each partition has one batch in flight, to keep the order. Default: on with [`Acks::All`].
    pub fn idempotence(mut self, is_on: bool) -> Self {
        self.idempotence = Some(is_on);
        self
    }

    /// How long a batch that is not full waits for more records. It saves CPU at the cost of latency.
    /// Default: 0, with which only records that find no room in flight are batched.
    pub fn linger(self, linger: Duration) -> Self {
        Self { linger, ..self }
    }

    /// Size at which a batch is full, before compression: 1 to 512 MiB. A batch that a topic does not
    /// take is split. Default: 256 KiB.
    pub fn batch_bytes(self, batch_bytes: usize) -> Self {
        Self { batch_bytes, ..self }
    }

    /// Memory for unacknowledged records. No record is taken while it is used up, so the last one
    /// may exceed it. Default: 32 MiB.
    pub fn buffer_bytes(self, buffer_bytes: usize) -> Self {
        Self { buffer_bytes, ..self }
    }

    /// Size of the largest record that is taken, with key and headers: 1 to 512 MiB. The topic's
    /// `max.message.bytes` applies, too. Default: 1 MiB.
    pub fn record_bytes_max(mut self, bytes: usize) -> Self {
        self.record_bytes_max = bytes;
        self
    }

    /// Requests that may await a response on each connection: 1 to 5. Default: 5.
    pub fn in_flight_max(self, in_flight_max: usize) -> Self {
        Self { in_flight_max, ..self }
    }

    /// The codec. A batch that it does not shrink is sent as it is. Default: none.
    pub fn compression(self, compression: Compression) -> Self {
        Self { compression, ..self }
    }

    /// How keys are mapped to partitions. Choose [`Partitioner::rdkafka`] for a topic that librdkafka
    /// has written to with its default, or most keys move. Default: [`Partitioner::java`].
    pub fn partitioner(self, partitioner: Partitioner) -> Self {
        Self { partitioner, ..self }
    }

    /// Time after which a record is no longer retried, and fails. An attempt that is in flight then
    /// may take up to the request timeout more. Default: 120 s.
    pub fn delivery_timeout(mut self, timeout: Duration) -> Self {
        self.delivery_timeout = timeout;
        self
    }

    /// How long `send`, `partitions`, `begin`, `commit` and `abort` wait. They can be called again
    /// after [`Error::TimedOut`]. Default: 60 s.
    pub fn call_timeout(self, call_timeout: Duration) -> Self {
        Self { call_timeout, ..self }
    }

    /// How long the first record for a topic waits for the topic to exist. Kafka's brokers learn of a
    /// new topic one after the other. Default: 5 s.
    pub fn unknown_topic_timeout(mut self, timeout: Duration) -> Self {
        self.unknown_topic_timeout = timeout;
        self
    }

    /// Whether brokers with `auto.create.topics.enable` create a topic that does not exist, also one
    /// that is deleted while the producer runs. Default: on, as in Java's client.
    pub fn create_topics(self, create_topics: bool) -> Self {
        Self { create_topics, ..self }
    }

    /// Whether the description of each derived [`Value`](trait@crate::Value) that is sent goes to the
    /// compacted topic `_rkyv_layouts`, which is created if it is missing. Tools need it to show values,
    /// and consumers to name a field that differs. A failure is only logged. Default: on.
    pub fn publish_descriptions(mut self, is_on: bool) -> Self {
        self.publish_descriptions = is_on;
        self
    }

    /// Whether a record that fails also fails all later ones of its partition, so that the partition
    /// has no gap in what was sent. Default: off.
    pub fn stop_on_failure(mut self, is_on: bool) -> Self {
        self.stop_on_failure = is_on;
        self
    }

    /// Makes the producer transactional. It fences earlier producers with this id and aborts their
    /// open transaction. Default: none.
    pub fn transactional_id(mut self, id: impl Into<String>) -> Self {
        self.transactional_id = Some(id.into());
        self
    }

    /// Time after which the coordinator aborts an open transaction. Default: 60 s.
    pub fn transaction_timeout(mut self, timeout: Duration) -> Self {
        self.transaction_timeout = timeout;
        self
    }

    /// The newest protocol for transactions that is used, if the cluster has it: 1, or 2 (KIP-890).
    /// Default: 2.
    pub fn transaction_version_max(mut self, version: i16) -> Self {
        self.transaction_version_max = version;
        self
    }

    pub(super) fn is_idempotent(&self) -> bool {
        self.idempotence.unwrap_or(self.acks == Acks::All)
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        let require = |is_met: bool, setting, reason: &str| match is_met {
            true => Ok(()),
            false => Err(Error::Config {
                setting,
                reason: reason.to_owned(),
            }),
        };
        if let Some(feature) = self.compression.missing_feature() {
            let needed_for = "compression";
            return Err(Error::MissingFeature { feature, needed_for });
        }
        let is_acked = !self.is_idempotent() || self.acks == Acks::All;
        require(is_acked, "idempotence", "it needs Acks::All")?;
        let is_in_window = (1..=IN_FLIGHT_MAX).contains(&self.in_flight_max);
        require(is_in_window, "in_flight_max", "it must be 1 to 5")?;
        require(self.buffer_bytes > 0, "buffer_bytes", "it must not be 0")?;
        for (setting, bytes) in [
            ("batch_bytes", self.batch_bytes),
            ("record_bytes_max", self.record_bytes_max),
        ] {
            require(
                (1..=BYTES_MAX).contains(&bytes),
                setting,
                "it must be 1 byte to 512 MiB",
            )?;
        }
        for (setting, time) in [
            ("delivery_timeout", self.delivery_timeout),
            ("call_timeout", self.call_timeout),
            ("unknown_topic_timeout", self.unknown_topic_timeout),
            ("transaction_timeout", self.transaction_timeout),
        ] {
            require(time <= TIME_MAX, setting, "it must be 24 days at most")?;
        }
        let is_sent_in_time = self.linger < self.delivery_timeout;
        require(is_sent_in_time, "delivery_timeout", "it must be longer than linger")?;
        let is_known = (1..=2).contains(&self.transaction_version_max);
        require(is_known, "transaction_version_max", "it must be 1 or 2")?;
        if let Some(id) = &self.transactional_id {
            let fits = (1..=i16::MAX as usize).contains(&id.len());
            require(fits, "transactional_id", "it must have 1 to 32,767 bytes")?;
            require(
                self.is_idempotent(),
                "transactional_id",
                "it needs idempotence and Acks::All",
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_setting_is_named() {
        let new = ProducerConfig::new;
        assert!(new().check().is_ok() && new().acks(Acks::None).check().is_ok());
        for (config, expected) in [
            (new().acks(Acks::Leader).idempotence(true), "idempotence"),
            (new().in_flight_max(6), "in_flight_max"),
            (new().buffer_bytes(0), "buffer_bytes"),
            (new().batch_bytes(0), "batch_bytes"),
            (new().record_bytes_max(usize::MAX), "record_bytes_max"),
            (new().call_timeout(Duration::MAX), "call_timeout"),
            (new().linger(Duration::MAX), "delivery_timeout"),
            (new().transaction_version_max(3), "transaction_version_max"),
            (new().transactional_id(""), "transactional_id"),
            (new().transactional_id("t").acks(Acks::Leader), "transactional_id"),
        ] {
            let error = config.check().expect_err(expected);
            assert!(
                matches!(error, Error::Config { setting, .. } if setting == expected),
                "{error}"
            );
        }
    }
}

//! The settings of a share consumer.

use std::time::Duration;

use bytestring::ByteString;

use crate::{
    consumer::config::{ConsumerConfig, check_name, check_number, check_time},
    error::Error,
};

/// The settings of a share consumer. They are checked when the consumer is created.
///
/// Where a new group starts, how long locks last, how often a record is delivered and where dead
/// letters go are settings of the group: see [`Admin::set_group_settings`](crate::Admin).
#[derive(Clone, Debug)]
#[must_use]
pub struct ShareConfig {
    pub(super) group: ByteString,
    pub(super) rack: Option<ByteString>,
    pub(super) max_records: usize,
    pub(super) work_ahead: Duration,
    /// Has the settings that mean the same for both kinds of consumer.
    pub(super) reading: ConsumerConfig,
}

impl ShareConfig {
    /// The defaults, for a member of this group.
    pub fn new(group: impl Into<ByteString>) -> Self {
        Self {
            group: group.into(),
            rack: None,
            max_records: 500,
            work_ahead: Duration::from_secs(2),
            reading: ConsumerConfig::new(),
        }
    }

    /// Maximum number of records that are acquired before the application asks for them, from all
    /// leaders together. Kafka before 4.2 rounds it up to whole batches. Default: 500.
    pub fn max_records(mut self, max_records: usize) -> Self {
        self.max_records = max_records;
        self
    }

    /// A fetch asks for about as many records as the application handles in this time, judging by
    /// the last ones, so that a slow worker leaves the rest to others. The first asks for one. Keep
    /// it well above the time that a batch takes whatever its size. Default: 2 s.
    pub fn work_ahead(mut self, work_ahead: Duration) -> Self {
        self.work_ahead = work_ahead;
        self
    }

    /// The member's rack, for the assignor. Default: none.
    pub fn rack(mut self, rack: impl Into<ByteString>) -> Self {
        self.rack = Some(rack.into());
        self
    }

    /// Time without a call for records or a use of a lease, after which the member leaves its
    /// partitions to others until the next call. Default: 5 minutes.
    pub fn max_poll_interval(mut self, max_poll_interval: Duration) -> Self {
        self.reading.max_poll_interval = max_poll_interval;
        self
    }

    /// How long a broker holds a fetch that finds nothing. A close may wait as long. Default: 500
    /// ms.
    pub fn fetch_wait(mut self, fetch_wait: Duration) -> Self {
        self.reading.fetch_wait = fetch_wait;
        self
    }

    /// Maximum bytes in one response; a larger batch comes alone. Default: 16 MiB.
    pub fn fetch_max_bytes(mut self, fetch_max_bytes: usize) -> Self {
        self.reading.fetch_max_bytes = fetch_max_bytes;
        self
    }

    /// As [`ConsumerConfig::decompressed_max_bytes`].
    pub fn decompressed_max_bytes(mut self, decompressed_max_bytes: usize) -> Self {
        self.reading.decompressed_max_bytes = decompressed_max_bytes;
        self
    }

    /// As [`ConsumerConfig::check_crcs`].
    pub fn check_crcs(mut self, check_crcs: bool) -> Self {
        self.reading.check_crcs = check_crcs;
        self
    }

    /// As [`ConsumerConfig::max_depth`].
    pub fn max_depth(mut self, max_depth: usize) -> Self {
        self.reading.max_depth = max_depth;
        self
    }

    /// As [`ConsumerConfig::stall_timeout`].
    pub fn stall_timeout(mut self, stall_timeout: Duration) -> Self {
        self.reading.stall_timeout = stall_timeout;
        self
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        check_name("group", Some(&self.group))?;
        check_name("rack", self.rack.as_deref())?;
        check_number("max_records", self.max_records)?;
        check_time("work_ahead", Some(self.work_ahead))?;
        self.reading.check()
    }
}

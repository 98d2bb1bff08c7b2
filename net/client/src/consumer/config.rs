//! The settings of a consumer.

use std::time::Duration;

use bytestring::ByteString;

use super::position::Seek;
use crate::{assignors::Assignor, error::Error, isolation::Isolation};

/// The longest time that the protocol can express, about 24 days.
const DURATION_MAX: Duration = Duration::from_millis(i32::MAX as u64);

/// What a consumer does when the log does not have its position.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Reset {
    /// Goes to the start if the position is before it, and to the end if it is beyond it.
    Nearest,
    /// Goes to the start.
    Start,
    /// Goes to the end.
    End,
    /// Returns an error, and waits for a seek. Only this policy also stops when the log was
    /// truncated; the others continue where the logs differ.
    Fail,
}

/// How the members of a group agree on their partitions. A group may have members of both kinds
/// while it migrates.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum GroupProtocol {
    /// All members join in each rebalance, and one of them assigns. Every broker has it.
    Classic,
    /// The coordinator assigns, and only partitions that move are interrupted (KIP-848).
    Consumer,
}

/// The settings of a consumer. They are checked when the consumer is created.
#[derive(Clone, Debug)]
#[must_use]
pub struct ConsumerConfig {
    pub(crate) group: Option<ByteString>,
    pub(crate) protocol: GroupProtocol,
    pub(crate) server_assignor: Option<ByteString>,
    pub(crate) rack: Option<ByteString>,
    pub(crate) instance_id: Option<ByteString>,
    pub(crate) assignors: Vec<Assignor>,
    pub(crate) isolation: Isolation,
    pub(crate) start_at: Seek,
    pub(crate) reset: Reset,
    pub(crate) auto_commit: Option<Duration>,
    pub(crate) session_timeout: Duration,
    pub(crate) heartbeat_interval: Duration,
    pub(crate) max_poll_interval: Duration,
    pub(crate) rebalance_timeout: Option<Duration>,
    pub(crate) fetch_wait: Duration,
    pub(crate) fetch_min_bytes: usize,
    pub(crate) fetch_max_bytes: usize,
    pub(crate) partition_max_bytes: usize,
    pub(crate) prefetch_bytes: usize,
    pub(crate) decompressed_max_bytes: usize,
    pub(crate) check_crcs: bool,
    pub(crate) max_depth: usize,
    pub(crate) stall_timeout: Duration,
    pub(crate) push: bool,
}

impl Default for ConsumerConfig {
    fn default() -> Self {
        Self {
            group: None,
            protocol: GroupProtocol::Classic,
            server_assignor: None,
            rack: None,
            instance_id: None,
            assignors: Assignor::ALL.into(),
            isolation: Isolation::ReadCommitted,
            start_at: Seek::Start,
            reset: Reset::Nearest,
            auto_commit: None,
            session_timeout: Duration::from_secs(45),
            heartbeat_interval: Duration::from_secs(1),
            max_poll_interval: Duration::from_secs(300),
            rebalance_timeout: None,
            fetch_wait: Duration::from_millis(500),
            fetch_min_bytes: 1,
            fetch_max_bytes: 16 << 20,
            partition_max_bytes: 1 << 20,
            prefetch_bytes: 8 << 20,
            decompressed_max_bytes: 128 << 20,
            check_crcs: true,
            max_depth: 128,
            stall_timeout: Duration::from_secs(30),
            push: true,
        }
    }
}

impl ConsumerConfig {
    /// The defaults.
    pub fn new() -> Self {
        Self::default()
    }

    /// The group in which `subscribe` shares partitions and offsets are committed. Default: none.
    pub fn group(mut self, group: impl Into<ByteString>) -> Self {
        self.group = Some(group.into());
        self
    }

    /// The group's protocol. Default: `Classic`.
    pub fn protocol(mut self, protocol: GroupProtocol) -> Self {
        self.protocol = protocol;
        self
    }

    /// With `GroupProtocol::Consumer`, the coordinator's assignor that this member prefers, such as
    /// `uniform` or `range`. Default: the coordinator's choice.
    pub fn server_assignor(mut self, name: impl Into<ByteString>) -> Self {
        self.server_assignor = Some(name.into());
        self
    }

    /// The consumer's rack. Brokers with a `replica.selector.class` then send it to a follower in that
    /// rack (KIP-392), and are asked again after `Config::metadata_max_age`. If a follower fails, the
    /// leader is read. With `GroupProtocol::Consumer` the assignor is told, too. Default: none.
    pub fn rack(mut self, rack: impl Into<ByteString>) -> Self {
        self.rack = Some(rack.into());
        self
    }

    /// Makes the member static (KIP-345): it does not leave when it closes, and gets its partitions
    /// back without a rebalance if it returns within the session timeout. With
    /// `GroupProtocol::Consumer`, the successor of a member that did not close is refused with
    /// `UnreleasedInstanceId` until that session ends. Default: none.
    pub fn instance_id(mut self, instance_id: impl Into<ByteString>) -> Self {
        self.instance_id = Some(instance_id.into());
        self
    }

    /// The assignors that a classic member offers, preferred first. It keeps its partitions during
    /// a rebalance only if `CooperativeSticky` is the only one. Default: `Range`,
    /// `CooperativeSticky`.
    pub fn assignors(mut self, assignors: impl IntoIterator<Item = Assignor>) -> Self {
        self.assignors = assignors.into_iter().collect();
        self
    }

    /// Which records of transactions are read. Default: `ReadCommitted`, as in librdkafka.
    pub fn isolation(mut self, isolation: Isolation) -> Self {
        self.isolation = isolation;
        self
    }

    /// Where a partition without a committed offset starts; `Seek::Committed` makes that an error.
    /// Partitions that appear while the consumer runs are read from their start. Default: `Start`.
    pub fn start_at(mut self, start_at: Seek) -> Self {
        self.start_at = start_at;
        self
    }

    /// What happens when the log does not have the position. Default: `Nearest`.
    pub fn reset(mut self, reset: Reset) -> Self {
        self.reset = reset;
        self
    }

    /// Commits at this interval, before partitions are given up, and at `close`. A record counts
    /// only once the application has asked for the next one, or closes. Default: off.
    pub fn auto_commit(mut self, interval: Duration) -> Self {
        self.auto_commit = Some(interval);
        self
    }

    /// Time without a heartbeat after which the group removes this member. With
    /// `GroupProtocol::Consumer` the group has its own, which this one must not exceed: the member
    /// counts its partitions as lost after it. Default: 45 s.
    pub fn session_timeout(mut self, session_timeout: Duration) -> Self {
        self.session_timeout = session_timeout;
        self
    }

    /// Time between heartbeats, which is also how soon a rebalance is noticed. With
    /// `GroupProtocol::Consumer` the coordinator decides instead. Default: 1 s.
    pub fn heartbeat_interval(mut self, heartbeat_interval: Duration) -> Self {
        self.heartbeat_interval = heartbeat_interval;
        self
    }

    /// Time without a poll after which the member leaves its group, until the next poll. Default: 5
    /// minutes.
    pub fn max_poll_interval(mut self, max_poll_interval: Duration) -> Self {
        self.max_poll_interval = max_poll_interval;
        self
    }

    /// How long a rebalance waits for this member. Default: `max_poll_interval`.
    pub fn rebalance_timeout(mut self, rebalance_timeout: Duration) -> Self {
        self.rebalance_timeout = Some(rebalance_timeout);
        self
    }

    /// How long a broker holds a fetch that finds too little. Default: 500 ms.
    pub fn fetch_wait(mut self, fetch_wait: Duration) -> Self {
        self.fetch_wait = fetch_wait;
        self
    }

    /// Bytes that a fetch waits for. Default: 1.
    pub fn fetch_min_bytes(mut self, fetch_min_bytes: usize) -> Self {
        self.fetch_min_bytes = fetch_min_bytes;
        self
    }

    /// Maximum bytes in one response; a larger batch comes alone. Default: 16 MiB.
    pub fn fetch_max_bytes(mut self, fetch_max_bytes: usize) -> Self {
        self.fetch_max_bytes = fetch_max_bytes;
        self
    }

    /// Maximum bytes of one partition in a response; a larger batch comes alone. Default: 1 MiB.
    pub fn partition_max_bytes(mut self, partition_max_bytes: usize) -> Self {
        self.partition_max_bytes = partition_max_bytes;
        self
    }

    /// No fetch starts while this many bytes wait for the application. One response from each
    /// leader can come on top. Leaders that push share the rest as their credit, so up to twice as
    /// much can wait. Default: 8 MiB.
    pub fn prefetch_bytes(mut self, prefetch_bytes: usize) -> Self {
        self.prefetch_bytes = prefetch_bytes;
        self
    }

    /// Maximum decompressed size of a batch; a larger one is an error. Default: 128 MiB.
    pub fn decompressed_max_bytes(mut self, decompressed_max_bytes: usize) -> Self {
        self.decompressed_max_bytes = decompressed_max_bytes;
        self
    }

    /// Whether the checksum of each batch is verified. Default: true.
    pub fn check_crcs(mut self, check_crcs: bool) -> Self {
        self.check_crcs = check_crcs;
        self
    }

    /// Maximum levels of pointers in a typed value, its root included. Validation recurses once for
    /// each. Default: 128.
    pub fn max_depth(mut self, max_depth: usize) -> Self {
        self.max_depth = max_depth;
        self
    }

    /// Time without a response from a leader or coordinator after which a poll returns a retriable
    /// error. The consumer keeps trying. Default: 30 s.
    pub fn stall_timeout(mut self, stall_timeout: Duration) -> Self {
        self.stall_timeout = stall_timeout;
        self
    }

    /// Whether brokers that offer it push records, instead of being asked for them. It has no
    /// effect with [`Self::fetch_min_bytes`] above 1. Default: true.
    pub fn push(mut self, push: bool) -> Self {
        self.push = push;
        self
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        for (setting, name) in [
            ("group", &self.group),
            ("instance_id", &self.instance_id),
            ("server_assignor", &self.server_assignor),
            ("rack", &self.rack),
        ] {
            check_name(setting, name.as_deref())?;
        }
        let is_classic = self.protocol == GroupProtocol::Classic;
        let has_assignor = self.server_assignor.is_some();
        require(
            "server_assignor",
            !has_assignor || !is_classic,
            "it needs GroupProtocol::Consumer",
        )?;
        for (setting, is_set) in [
            ("protocol", !is_classic),
            ("instance_id", self.instance_id.is_some()),
            ("auto_commit", self.auto_commit.is_some()),
        ] {
            require(setting, !is_set || self.group.is_some(), "it needs a group")?;
        }
        for (setting, time) in [
            ("auto_commit", self.auto_commit),
            ("session_timeout", Some(self.session_timeout)),
            ("heartbeat_interval", Some(self.heartbeat_interval)),
            ("max_poll_interval", Some(self.max_poll_interval)),
            ("rebalance_timeout", self.rebalance_timeout),
            ("fetch_wait", Some(self.fetch_wait)),
            ("stall_timeout", Some(self.stall_timeout)),
        ] {
            check_time(setting, time)?;
        }
        for (setting, number) in [
            ("fetch_min_bytes", self.fetch_min_bytes),
            ("fetch_max_bytes", self.fetch_max_bytes),
            ("partition_max_bytes", self.partition_max_bytes),
            ("prefetch_bytes", self.prefetch_bytes),
            ("decompressed_max_bytes", self.decompressed_max_bytes),
            ("max_depth", self.max_depth),
        ] {
            check_number(setting, number)?;
        }
        require("assignors", !self.assignors.is_empty(), "name at least one")?;
        let is_frequent = !is_classic || self.heartbeat_interval < self.session_timeout;
        require("heartbeat_interval", is_frequent, "it must be below session_timeout")?;
        let is_offset = !matches!(self.start_at, Seek::Offset(..0));
        require("start_at", is_offset, "an offset cannot be negative")
    }
}

fn require(setting: &'static str, holds: bool, reason: &str) -> Result<(), Error> {
    match holds {
        true => Ok(()),
        false => Err(Error::Config {
            setting,
            reason: reason.to_owned(),
        }),
    }
}

pub(super) fn check_name(setting: &'static str, name: Option<&str>) -> Result<(), Error> {
    let fits = name.is_none_or(|name| (1..=i16::MAX as usize).contains(&name.len()));
    require(setting, fits, "it must have 1 to 32,767 bytes")
}

pub(super) fn check_time(setting: &'static str, time: Option<Duration>) -> Result<(), Error> {
    let fits = time.is_none_or(|time| (Duration::from_millis(1)..=DURATION_MAX).contains(&time));
    require(setting, fits, "it must be between 1 ms and 24 days")
}

pub(super) fn check_number(setting: &'static str, number: usize) -> Result<(), Error> {
    let fits = (1..=i32::MAX as usize).contains(&number);
    require(setting, fits, "it must be between 1 and 2,147,483,647")
}

/// Converts a duration to milliseconds for a request.
pub(super) fn as_ms(time: Duration) -> i32 {
    i32::try_from(time.as_millis()).unwrap_or(i32::MAX)
}

/// Converts a size for a request.
pub(super) fn as_size(bytes: usize) -> i32 {
    i32::try_from(bytes).unwrap_or(i32::MAX)
}

//! The effective settings of one consumer, share or streams group: the broker's defaults, and the
//! group's own from the metadata. Fields are named after Kafka's settings, and `Default` has
//! the broker's values.

use std::sync::Arc;

use super::assignors::Assignor;
use crate::share::partition::Waits;

/// Settings of a group. Those of its current type apply.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct GroupSettings {
    /// For a consumer group (KIP-848).
    pub consumer: ConsumerSettings,
    /// For a share group (KIP-932).
    pub share: ShareSettings,
    /// How long the records of a share group wait for a delivery.
    pub waits: Waits,
    /// For a streams group (KIP-1071).
    pub streams: Arc<StreamsSettings>,
}

/// Settings of a consumer group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerSettings {
    /// Silence after which a member is removed.
    pub session_timeout_ms: i32,
    /// Time between the heartbeats of a member; less than the session timeout.
    pub heartbeat_interval_ms: i32,
    /// Minimum time between two target assignments.
    pub assignment_interval_ms: i32,
    /// Maximum number of members.
    pub max_size: usize,
    /// The assignors that members may ask for. There is at least one, and the first is the default.
    pub assignors: Vec<Assignor>,
    /// The directions in which a group with members may change its protocol.
    pub migration_policy: MigrationPolicy,
    /// Time after which patterns are resolved again.
    pub regex_refresh_interval_ms: i32,
}

impl Default for ConsumerSettings {
    fn default() -> Self {
        Self {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            assignment_interval_ms: 1_000,
            max_size: i32::MAX as usize,
            assignors: vec![Assignor::Uniform, Assignor::Range],
            migration_policy: MigrationPolicy::Bidirectional,
            regex_refresh_interval_ms: 600_000,
        }
    }
}

/// The directions in which a group with members may change its protocol. An empty group always may.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MigrationPolicy {
    /// Neither.
    Disabled,
    /// From classic to consumer.
    Upgrade,
    /// From consumer to classic.
    Downgrade,
    /// Both.
    Bidirectional,
}

impl MigrationPolicy {
    /// Whether a classic group may become a consumer group.
    #[must_use]
    pub(crate) fn allows_upgrade(self) -> bool {
        matches!(self, Self::Upgrade | Self::Bidirectional)
    }

    /// Whether a consumer group may become a classic group.
    #[must_use]
    pub(crate) fn allows_downgrade(self) -> bool {
        matches!(self, Self::Downgrade | Self::Bidirectional)
    }
}

/// Settings of a share group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareSettings {
    /// Silence after which a member is removed.
    pub session_timeout_ms: i32,
    /// Time between the heartbeats of a member; less than the session timeout.
    pub heartbeat_interval_ms: i32,
    /// Minimum time between two target assignments.
    pub assignment_interval_ms: i32,
    /// Maximum number of members, at most 1,000.
    pub max_size: usize,
    /// Time for which a member holds a record that it has acquired.
    pub record_lock_duration_ms: i32,
    /// Deliveries after which a record is archived, 2 to 25.
    pub delivery_count_limit: i16,
    /// Maximum number of records in flight in one partition, 100 to 10,000.
    pub partition_max_record_locks: usize,
    /// Where the group begins to read a partition.
    pub auto_offset_reset: OffsetReset,
    /// Whether records of open and aborted transactions are delivered.
    pub isolation_level: IsolationLevel,
    /// Whether members may renew their locks (KIP-1222).
    pub renew_acknowledge_enable: bool,
    /// Where rejected and undeliverable records are reported (KIP-1191). `None` stands for the own dead-letter topic
    /// of each record's topic.
    pub dead_letters: Option<DeadLetterSettings>,
}

impl ShareSettings {
    /// Whether all records of a partition that the group has not begun are still to be done.
    #[must_use]
    pub fn begins_at_start(&self) -> bool {
        self.auto_offset_reset == OffsetReset::Earliest
    }
}

impl Default for ShareSettings {
    fn default() -> Self {
        Self {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            assignment_interval_ms: 1_000,
            max_size: 200,
            record_lock_duration_ms: 30_000,
            delivery_count_limit: 5,
            partition_max_record_locks: 2_000,
            auto_offset_reset: OffsetReset::Earliest,
            isolation_level: IsolationLevel::ReadCommitted,
            renew_acknowledge_enable: true,
            dead_letters: None,
        }
    }
}

/// Settings of a streams group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamsSettings {
    /// Silence after which a member is removed.
    pub session_timeout_ms: i32,
    /// Time between the heartbeats of a member; less than the session timeout.
    pub heartbeat_interval_ms: i32,
    /// Minimum time between two target assignments.
    pub assignment_interval_ms: i32,
    /// Time from a join to an empty group until its first target assignment.
    pub initial_delay_ms: i32,
    /// Maximum number of members.
    pub max_size: usize,
    /// Standby tasks for each task that has a changelog.
    pub standbys: usize,
    /// A member without these client tags is warned.
    pub required_tags: Vec<String>,
    /// Time between a member's reports of its tasks' offsets.
    pub task_offset_interval_ms: i32,
    /// The lag up to which a member takes the state of a task for current, records.
    pub acceptable_recovery_lag: i64,
}

impl Default for StreamsSettings {
    fn default() -> Self {
        Self {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            assignment_interval_ms: 1_000,
            initial_delay_ms: 3_000,
            max_size: i32::MAX as usize,
            standbys: 0,
            required_tags: Vec::new(),
            task_offset_interval_ms: 60_000,
            acceptable_recovery_lag: 10_000,
        }
    }
}

/// Where a share group begins to read a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetReset {
    /// At the end.
    Latest,
    /// At the log start offset.
    Earliest,
    /// At the first record of at most this age.
    ByDuration {
        /// The age; not negative.
        ms: i64,
    },
}

impl OffsetReset {
    /// Reads `latest`, `earliest` or `by_duration:PnDTnHnMn.nS` (KIP-1106).
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "latest" => Some(Self::Latest),
            "earliest" => Some(Self::Earliest),
            _ => duration_ms(text.strip_prefix("by_duration:")?).map(|ms| Self::ByDuration { ms }),
        }
    }
}

/// Reads an ISO 8601 duration of days, hours, minutes and seconds, without signs.
fn duration_ms(text: &str) -> Option<i64> {
    let is_number = |digits: &str| digits.bytes().all(|b| b.is_ascii_digit());
    let text = text.to_ascii_uppercase();
    let mut rest = text.strip_prefix('P').filter(|r| !r.is_empty() && !r.ends_with('T'))?;
    let mut total: i64 = 0;
    for (unit, unit_ms) in [('D', 86_400_000), ('H', 3_600_000), ('M', 60_000), ('S', 1_000)] {
        if unit == 'H' && !rest.is_empty() {
            rest = rest.strip_prefix('T')?;
        }
        let Some((number, after)) = rest.split_once(unit) else {
            continue;
        };
        let with_fraction = number.split_once(['.', ',']).filter(|_| unit == 'S');
        let (whole, fraction) = with_fraction.unwrap_or((number, ""));
        if !is_number(whole) || !is_number(fraction) || fraction.len() > 9 {
            return None;
        }
        let fraction_ms: i64 = format!("{fraction:0<3}")[..3].parse().ok()?;
        let whole_ms = whole.parse::<i64>().ok()?.checked_mul(unit_ms)?;
        total = total.checked_add(whole_ms)?.checked_add(fraction_ms)?;
        rest = after;
    }
    rest.is_empty().then_some(total)
}

/// Which records of transactions a share group gets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IsolationLevel {
    /// All, up to the high watermark.
    ReadUncommitted,
    /// Those of committed transactions, up to the last stable offset.
    ReadCommitted,
}

/// The dead-letter topic that a share group names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeadLetterSettings {
    /// Its name. It is valid, and does not begin with `__`.
    pub topic: String,
    /// Whether dead letters have the record's key and value, or only headers.
    pub copy_record: bool,
    /// Whether the topic is created if it is missing.
    pub auto_create_topic: bool,
    /// Nothing may be written to a topic whose name does not begin with this.
    pub topic_prefix: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_those_of_iso_8601() {
        for (text, ms) in [
            ("P2D", Some(172_800_000)),
            ("PT1H", Some(3_600_000)),
            ("p1dt2h3m4.5s", Some(93_784_500)),
            ("PT0,0019S", Some(1)),
            ("PT0S", Some(0)),
            ("P", None),
            ("PT", None),
            ("P1DT", None),
            ("P1H", None),
            ("P1M", None),
            ("PT1D", None),
            ("PT1S1M", None),
            ("PT1.5H", None),
            ("PT.5S", None),
            ("PT-1S", None),
            ("PT1.éS", None),
            ("PT1", None),
            ("1H", None),
            ("P999999999999999D", None),
        ] {
            let read = OffsetReset::parse(&format!("by_duration:{text}"));
            assert_eq!(read, ms.map(|ms| OffsetReset::ByDuration { ms }), "{text}");
        }
        assert_eq!(OffsetReset::parse("earliest"), Some(OffsetReset::Earliest));
        assert_eq!(OffsetReset::parse("none"), None);
    }
}

//! The table of the settings that a group can have.

use millrace_cluster::{
    access::letter_topics::CopiedTopics, controller::topics::check_name, group::settings::OffsetReset,
};

use super::{
    entries::INT,
    tables::{Scope, SettingRow, optional},
    value::ValueKind::{Bool, Int, List, Long, OneOf, Text},
};

/// The group setting that names its dead-letter topic.
pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
/// The group setting with which dead letters have their records' keys and values.
pub const DEAD_LETTER_COPY: &str = "errors.deadletterqueue.copy.record.enable";
/// The group setting that lists the topics whose records are copied even without [`DEAD_LETTER_COPY`].
pub const DEAD_LETTER_SOURCES: &str = "errors.deadletterqueue.copy.topics";
pub(super) const OFFSET_RESET: &str = "share.auto.offset.reset";
pub(super) const STANDBYS: &str = "streams.num.standby.replicas";
/// The broker setting with the maximum of [`STANDBYS`].
pub(super) const STANDBYS_MAX: &str = "group.streams.max.standby.replicas";
/// The longest delay or backoff: 30 days.
const WAIT_MS_MAX: i64 = 30 * 24 * 3_600_000;

/// Each row has a description, name, type and default, and at its end the broker setting that can
/// replace the default.
macro_rules! entries {
    ($($group:literal {$(
        $(#[doc = $doc:literal])+
        $name:literal, $kind:expr, $default:literal $(, default in $broker:literal)?;
    )+})+) => {
        &[$($(SettingRow {
            name: $name,
            kind: $kind,
            default: $default,
            scope: Scope::Group { broker: optional!($($broker)?) },
            group: $group,
            doc: concat!($($doc),+).trim_ascii(),
        },)+)+]
    };
}

pub(super) const GROUP: &[SettingRow] = entries! {
    "Consumer protocol" {
        /// A member that sends no heartbeat for this long is removed.
        "consumer.session.timeout.ms", Int(1, INT), "45000", default in "group.consumer.session.timeout.ms";
        /// Time between heartbeats. It must be less than the session timeout. While the group
        /// changes, members are told to send them more often.
        "consumer.heartbeat.interval.ms", Int(1, INT), "5000", default in "group.consumer.heartbeat.interval.ms";
        /// Minimum time between two assignments of the group. Changes in between are assigned
        /// together.
        "consumer.assignment.interval.ms", Int(0, INT), "1000", default in "group.consumer.assignment.interval.ms";
    }
    "Share groups" {
        /// Where the group begins to read a topic: `earliest`, `latest`, or an age such as
        /// `by_duration:P1DT12H` (ISO 8601). Kafka's default is `latest`.
        "share.auto.offset.reset", Text, "earliest";
        /// With `read_committed`, records of open and aborted transactions are not delivered.
        /// Kafka's default is `read_uncommitted`.
        "share.isolation.level", OneOf(&["read_committed", "read_uncommitted"]), "read_committed";
        /// Time that a member has to acknowledge a record. Then the record is delivered again.
        "share.record.lock.duration.ms", Int(1_000, INT), "30000", default in "group.share.record.lock.duration.ms";
        /// Allows members to renew the locks of their records.
        "share.renew.acknowledge.enable", Bool, "true";
        /// Maximum number of deliveries of a record. Then it becomes a dead letter.
        "share.delivery.count.limit", Int(2, INT), "5", default in "group.share.delivery.count.limit";
        /// Maximum number of unfinished records of one partition. At the limit, no new ones are
        /// delivered.
        "share.partition.max.record.locks", Int(100, INT), "2000", default in "group.share.partition.max.record.locks";
        /// Topic that gets a dead letter for each record that is rejected or reaches the delivery
        /// limit. If empty, the letters of a topic `T` go to `__dead_letters.T`. The topic needs
        /// `errors.deadletterqueue.group.enable`, and its name the broker's
        /// `errors.deadletterqueue.topic.name.prefix`. Setting it needs Write on the topic, and Create
        /// if it does not exist.
        "errors.deadletterqueue.topic.name", Text, "";
        /// Copies the record's key and value into its dead letter in the topic that the group names.
        /// Setting it needs Read on all topics, because the group may read any of them.
        "errors.deadletterqueue.copy.record.enable", Bool, "false";
        /// Copies only the records of these topics: names, or prefixes that end with `*`, separated
        /// by commas. Setting it needs Read on these topics only. It has no effect while
        /// `errors.deadletterqueue.copy.record.enable` copies all.
        "errors.deadletterqueue.copy.topics", Text, "";
        /// A member that sends no heartbeat for this long is removed.
        "share.session.timeout.ms", Int(1, INT), "45000", default in "group.share.session.timeout.ms";
        /// Time between heartbeats. It must be less than the session timeout. While the group
        /// changes, members are told to send them more often.
        "share.heartbeat.interval.ms", Int(1, INT), "5000", default in "group.share.heartbeat.interval.ms";
        /// Minimum time between two assignments of the group. Changes in between are assigned
        /// together.
        "share.assignment.interval.ms", Int(0, INT), "1000", default in "group.share.assignment.interval.ms";
    }
    "Retries and delays of share groups" {
        /// Time that a record waits after its first failed delivery. The wait doubles with each
        /// further failure. With 0, a record is delivered again at once.
        "share.retry.backoff.ms", Long(0, WAIT_MS_MAX), "0";
        /// The wait between deliveries does not grow beyond this time. It is never shorter than
        /// `share.retry.backoff.ms`.
        "share.retry.backoff.max.ms", Long(0, WAIT_MS_MAX), "300000";
        /// Time from a record's timestamp to its first delivery. Keep it well below the retention
        /// of the group's topics.
        "share.delivery.delay.ms", Long(0, WAIT_MS_MAX), "0";
    }
    "Streams groups" {
        /// Standby tasks for each task that has state, up to the broker's
        /// `group.streams.max.standby.replicas`. Each needs another instance of the application.
        "streams.num.standby.replicas", Int(0, INT), "0", default in "group.streams.num.standby.replicas";
        /// Time from a join to an empty group until its first assignment, so that other members can
        /// join first.
        "streams.initial.rebalance.delay.ms", Int(0, INT), "3000",
            default in "group.streams.initial.rebalance.delay.ms";
        /// A member that sends no heartbeat for this long is removed.
        "streams.session.timeout.ms", Int(1, INT), "45000", default in "group.streams.session.timeout.ms";
        /// Time between heartbeats. It must be less than the session timeout. While the group
        /// changes, members are told to send them more often.
        "streams.heartbeat.interval.ms", Int(1, INT), "5000", default in "group.streams.heartbeat.interval.ms";
        /// Minimum time between two assignments of the group. Changes in between are assigned
        /// together.
        "streams.assignment.interval.ms", Int(0, INT), "1000", default in "group.streams.assignment.interval.ms";
        /// A member that lacks one of these client tags is warned. As in Kafka 4.4, tags do not
        /// affect the assignment.
        "streams.rack.aware.assignment.tags", List, "", default in "group.streams.rack.aware.assignment.tags";
        /// The assignor of tasks. There is only one.
        "streams.assignor.name", OneOf(&["sticky"]), "sticky";
        /// Time between a member's reports of how far its local state is.
        "streams.task.offset.interval.ms", Int(1, INT), "60000";
        /// The lag, in records, up to which a member takes the state of a task for current.
        "streams.acceptable.recovery.lag", Long(0, i64::MAX), "10000";
        /// Accepted without effect. As in Kafka 4.4, there are no warm-up tasks.
        "streams.num.warmup.replicas", Int(0, INT), "2";
        /// Accepted without effect. Large assignments always run on a helper thread.
        "streams.assignor.offload.enable", Bool, "true";
    }
};

/// The broker settings with the minimum and the maximum of a group setting, if it has them.
pub(super) fn bounds_of(entry: &SettingRow) -> Option<[String; 2]> {
    let Scope::Group { broker: Some(_) } = entry.scope else {
        return None;
    };
    let (group_type, rest) = entry.name.split_once('.')?;
    let has_bounds = group_type != "streams" || rest.ends_with("timeout.ms") || rest.ends_with("interval.ms");
    has_bounds.then(|| ["min", "max"].map(|bound| format!("group.{group_type}.{bound}.{rest}")))
}

fn check_copied(topics: CopiedTopics<'_>) -> Result<(), String> {
    match topics {
        CopiedTopics::Prefixed("") => Ok(()),
        CopiedTopics::Named(text) | CopiedTopics::Prefixed(text) if text.starts_with("__") => {
            Err("names that begin with __ are for internal topics".into())
        }
        CopiedTopics::Named(text) | CopiedTopics::Prefixed(text) => check_name(text).map_err(|error| error.to_string()),
    }
}

/// Fails with what is expected if a value breaks a rule that the setting's type cannot express.
pub(super) fn check_text(name: &str, value: &str) -> Result<(), String> {
    match name {
        OFFSET_RESET if OffsetReset::parse(value).is_none() => {
            Err("expected latest, earliest or by_duration:PnDTnHnMn.nS".into())
        }
        DEAD_LETTER_TOPIC if value.starts_with("__") => Err("names that begin with __ are for internal topics".into()),
        DEAD_LETTER_TOPIC if !value.is_empty() => check_name(value).map_err(|error| error.to_string()),
        DEAD_LETTER_SOURCES => CopiedTopics::all_in(value).try_for_each(check_copied),
        "group.consumer.assignors" if value.is_empty() => Err("at least one assignor is needed".into()),
        _ => Ok(()),
    }
}

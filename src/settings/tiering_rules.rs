//! The rules that the settings of a tiered topic must keep together: those of Kafka's `LogConfig`.
//!
//! Topics that are not tiered may have any values.

use millrace_cluster::{
    controller::{ControllerError, size},
    metadata::{ConfigResource, Image, MetadataRecord, NodeId, PartitionOf},
};

use super::{
    choices::CleanupPolicy,
    kafka_names::elements,
    object_store::URL,
    static_settings::StaticSettings,
    tiering::{AS_TOTAL, BACKUP, DEFAULT_BACKUP, ENABLE, backs_up, is_tiered},
};

const POLICY: &str = "cleanup.policy";
const DEFAULT_POLICY: &str = "log.cleanup.policy";
const COPY_DISABLE: &str = "remote.log.copy.disable";
const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
/// The usual size of a partition's catalog.
const CATALOG_BYTES: usize = 650;
/// Total retention, local retention and copy lag, by time and by size.
const LIMITS: [[&str; 3]; 2] = [
    ["retention.ms", "local.retention.ms", "remote.copy.lag.ms"],
    ["retention.bytes", "local.retention.bytes", "remote.copy.lag.bytes"],
];

fn refuse(reason: String) -> Result<(), ControllerError> {
    Err(ControllerError::InvalidConfig { reason })
}

/// The settings that records set or remove.
fn changes(records: &[MetadataRecord]) -> impl Iterator<Item = (&str, Option<&str>)> {
    records.iter().filter_map(|record| match record {
        MetadataRecord::Config { name, value, .. } => Some((name.as_str(), value.as_deref())),
        _ => None,
    })
}

fn settings_in(records: &[MetadataRecord]) -> Vec<MetadataRecord> {
    let is_setting = |record: &&MetadataRecord| matches!(record, MetadataRecord::Config { .. });
    records.iter().filter(is_setting).cloned().collect()
}

fn compacts(policy: &str) -> bool {
    elements(policy).any(|policy| policy == "compact")
}

fn refuse_compaction(topic: &str) -> Result<(), ControllerError> {
    refuse(format!(
        "{topic} cannot have both {ENABLE}=true and {POLICY}=compact: tiered storage needs {POLICY}=delete. \
         Compacted topics are backed up to the store without it"
    ))
}

/// Checks the records that create a topic or change its settings. `given` and `node` stand in for all brokers.
///
/// # Errors
/// [`ControllerError::InvalidConfig`], or that of [`size::check_room_for_rows`].
pub fn check_topic(
    given: &StaticSettings,
    node: NodeId,
    image: &Image,
    topic: &str,
    is_internal: bool,
    records: &[MetadataRecord],
) -> Result<(), ControllerError> {
    let has_store = || given.broker(|_| None).remote_storage_url.is_some();
    check_backup(image, topic, is_internal, records, has_store)?;
    let was_tiered = is_tiered(image, topic);
    let is_enabled = changes(records).any(|change| change == (ENABLE, Some("true")));
    // A new default may have broken a rule. That must not block other changes, such as the throttles of a move.
    let has_rule = |name| [ENABLE, POLICY, COPY_DISABLE].contains(&name) || LIMITS.as_flattened().contains(&name);
    if !(was_tiered || is_enabled) || !changes(records).any(|(name, _)| has_rule(name)) {
        return Ok(());
    }
    let (after, resource) = (image.apply(records), ConfigResource::Topic(topic.into()));
    let settings = given.topic_defaults(&after, node).with_own(after.configs(&resource));
    if !settings.remote_storage_enable {
        return match settings.remote_log_delete_on_disable {
            true => Ok(()),
            false => refuse(format!(
                "Turning off {ENABLE} deletes the records of {topic} from the store: to confirm, also set \
                 {DELETE_ON_DISABLE}=true. To keep them and only stop uploads, set {COPY_DISABLE}=true instead"
            )),
        };
    }
    if is_internal {
        return refuse(format!("The internal topic {topic} cannot have {ENABLE}=true"));
    }
    if !was_tiered && !has_store() {
        return refuse(format!(
            "Tiered storage needs an object store: set {URL} on all brokers, and restart them"
        ));
    }
    if !was_tiered {
        size::check_room_for_rows(image)?;
    }
    if settings.cleanup_policy.contains(&CleanupPolicy::Compact) {
        return refuse_compaction(topic);
    }
    let [total_ms, total_bytes] = settings.total_retention();
    let values = [
        [total_ms, settings.local_retention_ms, settings.remote_copy_lag_ms],
        [
            total_bytes,
            settings.local_retention_bytes,
            settings.remote_copy_lag_bytes,
        ],
    ];
    (LIMITS.into_iter().zip(values))
        .try_for_each(|(names, row)| check_limits(names, row, settings.remote_log_copy_disable))
}

/// Checks that a topic can get the backup that the records ask for.
fn check_backup(
    image: &Image,
    topic: &str,
    is_internal: bool,
    records: &[MetadataRecord],
    has_store: impl Fn() -> bool,
) -> Result<(), ControllerError> {
    let resource = ConfigResource::Topic(topic.into());
    let is_backed_up = |image: &Image| backs_up(image, topic, image.config(&resource, POLICY).is_some_and(compacts));
    let is_demanded = changes(records).any(|change| change == (BACKUP, Some("true")));
    if is_demanded && is_internal {
        return refuse(format!("The internal topic {topic} cannot have {BACKUP}=true"));
    }
    if is_demanded && !has_store() {
        return refuse(format!(
            "{BACKUP}=true needs an object store: set {URL} on all brokers, and restart them"
        ));
    }
    // A backup has a catalog, too.
    let was_backed_up = image.topic(topic).is_some() && is_backed_up(image);
    match !was_backed_up && !is_internal && has_store() && is_backed_up(&image.apply(&settings_in(records))) {
        true => size::check_room_for_rows(image),
        false => Ok(()),
    }
}

/// Checks one row of [`LIMITS`]. Negative values are no limit, but for [`AS_TOTAL`].
fn check_limits(names: [&str; 3], values: [i64; 3], is_copy_disabled: bool) -> Result<(), ControllerError> {
    let ([total_name, local_name, lag_name], [total, local, lag]) = (names, values);
    let local = if local == AS_TOTAL { total } else { local };
    if total >= 0 && !(0..=total).contains(&local) {
        return refuse(format!(
            "{local_name} ({local}) must be between 0 and {total_name} ({total}), or -2 for the same limit"
        ));
    }
    if local >= 0 && lag > local {
        return refuse(format!(
            "{lag_name} ({lag}) must not be more than the effective {local_name} ({local})"
        ));
    }
    if is_copy_disabled && local != total {
        return refuse(format!(
            "With {COPY_DISABLE}=true, {local_name} ({local}) must be -2 or equal to {total_name} ({total}), because \
             no more records are uploaded"
        ));
    }
    Ok(())
}

/// Checks the records with which a mirror sets a topic's settings. It always names the cleanup policy, and follows
/// the source's retention whatever the local one is.
///
/// # Errors
/// [`ControllerError::InvalidConfig`].
pub fn check_mirrored(image: &Image, topic: &str, records: &[MetadataRecord]) -> Result<(), ControllerError> {
    let is_compacted = changes(records).any(|(name, value)| name == POLICY && value.is_some_and(compacts));
    match is_compacted && is_tiered(image, topic) {
        true => refuse_compaction(topic),
        false => Ok(()),
    }
}

/// Checks that the cluster can back up all topics, if a change of broker settings asks for that.
pub(super) fn check_default_backup(
    given: &StaticSettings,
    image: &Image,
    records: &[MetadataRecord],
) -> Result<(), ControllerError> {
    if !changes(records).any(|change| change == (DEFAULT_BACKUP, Some("true"))) {
        return Ok(());
    }
    if given.broker(|_| None).remote_storage_url.is_none() {
        return refuse(format!(
            "{DEFAULT_BACKUP}=true needs an object store: set {URL} on all brokers, and restart them"
        ));
    }
    let is_new = |(topic, index, _): &PartitionOf<'_>| image.catalogs().get(&topic.key(*index)).is_none();
    let count = image.partitions().filter(is_new).count();
    let room = size::ROWS_BYTES_MAX.saturating_sub(image.row_bytes()) / CATALOG_BYTES;
    if count > room {
        return refuse(format!(
            "The metadata has room for the backups of {room} more partitions, not of {count}: set {BACKUP} on topics"
        ));
    }
    Ok(())
}

/// Checks that a change of broker settings makes no tiered topic compacted.
///
/// # Errors
/// [`ControllerError::InvalidConfig`].
pub(super) fn check_default_policy(
    given: &StaticSettings,
    image: &Image,
    records: &[MetadataRecord],
) -> Result<(), ControllerError> {
    // It cannot be set for a single broker.
    let Some((_, policy)) = changes(records).find(|(name, _)| *name == DEFAULT_POLICY) else {
        return Ok(());
    };
    if !compacts(policy.unwrap_or_else(|| given.get(DEFAULT_POLICY))) {
        return Ok(());
    }
    let has_own = |topic: &str| image.config(&ConfigResource::Topic(topic.into()), POLICY).is_some();
    match image
        .topics()
        .find(|topic| is_tiered(image, &topic.name) && !has_own(&topic.name))
    {
        Some(topic) => refuse(format!(
            "{DEFAULT_POLICY} would compact the tiered topic {}: first set {POLICY}=delete on each tiered topic",
            topic.name
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use millrace_cluster::metadata::rows;

    use super::*;
    use crate::Sources;

    const TIERED: &str = "remote.storage.enable=true";

    /// Records for `NAME=VALUE`, and for `NAME` to remove one. Names with `log.` are defaults of the cluster.
    fn records(entries: &str) -> Vec<MetadataRecord> {
        let record = |entry: &str| {
            let (name, value) = entry
                .split_once('=')
                .map_or((entry, None), |(n, v)| (n, Some(v.into())));
            let resource = match name.starts_with("log.") {
                true => ConfigResource::Broker(None),
                false => ConfigResource::Topic("t".into()),
            };
            let name = name.into();
            MetadataRecord::Config { resource, name, value }
        };
        entries.split_whitespace().map(record).collect()
    }

    fn image(entries: &str) -> Image {
        let (id, name) = ([7; 16], "t".into());
        Image::default()
            .apply(&[MetadataRecord::Topic { id, name }])
            .apply(&records(entries))
    }

    fn with_store(policy: &str) -> StaticSettings {
        let mut sources = Sources::default();
        for (name, value) in [
            (URL, "file:///store"),
            (DEFAULT_POLICY, policy),
            ("log.retention.ms", "100"),
        ] {
            sources.set("--set", name, value).expect("a setting");
        }
        sources.finish().expect("valid")
    }

    /// `expected` is a part of the error, or empty for none.
    #[track_caller]
    fn check(result: Result<(), ControllerError>, expected: &str, case: &str) {
        let error = result.err().map(|error| error.to_string()).unwrap_or_default();
        assert!(
            error.contains(expected) && error.is_empty() == expected.is_empty(),
            "{case}: {error:?}"
        );
    }

    #[test]
    fn a_tiered_topic_keeps_the_rules_of_kafka() {
        let given = with_store("delete");
        for (before, change, expected) in [
            ("", TIERED, ""),
            (
                "",
                "local.retention.ms=101 remote.log.copy.disable=true cleanup.policy=compact",
                "",
            ),
            ("cleanup.policy=compact", TIERED, "cannot have both"),
            ("log.cleanup.policy=compact", TIERED, "cannot have both"),
            (TIERED, "cleanup.policy=delete,compact", "cannot have both"),
            (TIERED, "cleanup.policy=", ""),
            (
                "remote.storage.enable=true cleanup.policy=delete log.cleanup.policy=compact",
                POLICY,
                "cannot have both",
            ),
            (TIERED, "local.retention.ms=100 local.retention.bytes=5", ""),
            (TIERED, "local.retention.ms=101", "between 0 and retention.ms (100)"),
            (TIERED, "local.retention.ms=-1", "between 0 and retention.ms (100)"),
            (TIERED, "local.retention.ms=-1 retention.ms=-1", ""),
            ("log.local.retention.ms=101", TIERED, "local.retention.ms (101)"),
            (
                "remote.storage.enable=true local.retention.bytes=9",
                "retention.bytes=8",
                "retention.bytes (8)",
            ),
            ("remote.storage.enable=true local.retention.ms=101", "segment.ms=5", ""),
            (TIERED, "remote.copy.lag.ms=100 remote.copy.lag.bytes=7", ""),
            (TIERED, "remote.copy.lag.ms=101", "effective local.retention.ms (100)"),
            (TIERED, "remote.log.copy.disable=true local.retention.ms=100", ""),
            (
                TIERED,
                "remote.log.copy.disable=true local.retention.bytes=5",
                "no more records are uploaded",
            ),
            (TIERED, "remote.storage.enable=false", "to confirm"),
            (TIERED, ENABLE, "to confirm"),
            (
                TIERED,
                "remote.storage.enable remote.log.delete.on.disable=true cleanup.policy=compact",
                "",
            ),
            ("", "remote.storage.enable=false", ""),
        ] {
            let result = check_topic(&given, NodeId(1), &image(before), "t", false, &records(change));
            check(result, expected, &format!("{before}, then {change}"));
        }
    }

    #[test]
    fn tiering_begins_only_with_a_store_and_not_on_internal_topics() {
        let (none, store) = (StaticSettings::default(), with_store("delete"));
        for (given, before, is_internal, expected) in [
            (&none, "", false, "set remote.storage.url"),
            (&none, TIERED, false, ""),
            (&store, "", true, "internal topic"),
        ] {
            let result = check_topic(given, NodeId(1), &image(before), "t", is_internal, &records(TIERED));
            check(result, expected, before);
        }
    }

    #[test]
    fn at_the_limit_of_rows_no_further_topic_gets_catalogs() {
        const COMPACTED: &str = "cleanup.policy=compact";
        let filling = [rows::CLAIM.set("x".repeat(size::ROWS_BYTES_MAX))];
        for (before, change, expected) in [
            ("", TIERED, "No further topic can be tiered"),
            (TIERED, TIERED, ""),
            ("", COMPACTED, "No further topic can be tiered"),
            (COMPACTED, COMPACTED, ""),
            ("", "remote.storage.backup=true", "No further topic can be tiered"),
            ("remote.storage.backup=false", COMPACTED, ""),
        ] {
            let (given, full) = (with_store("delete"), image(before).apply(&filling));
            check(
                check_topic(&given, NodeId(1), &full, "t", false, &records(change)),
                expected,
                before,
            );
        }
    }

    #[test]
    fn neither_a_default_nor_a_mirror_makes_a_tiered_topic_compacted() {
        for (of_file, before, change, expected) in [
            ("delete", TIERED, "log.cleanup.policy=compact", "tiered topic t"),
            ("delete", "", "log.cleanup.policy=compact", ""),
            (
                "delete",
                "remote.storage.enable=true cleanup.policy=delete",
                "log.cleanup.policy=compact",
                "",
            ),
            ("delete", TIERED, DEFAULT_POLICY, ""),
            ("compact", TIERED, DEFAULT_POLICY, "tiered topic t"),
        ] {
            let result = check_default_policy(&with_store(of_file), &image(before), &records(change));
            check(result, expected, &format!("{before}, then {change}"));
        }
        for (before, expected) in [(TIERED, "cannot have both"), ("", "")] {
            check(
                check_mirrored(&image(before), "t", &records("cleanup.policy=compact")),
                expected,
                before,
            );
        }
    }
}

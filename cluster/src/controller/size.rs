//! How large one change of the metadata may be. It is one entry of the quorum's log: it is sent,
//! flushed, applied and handed to every shard as a whole, and meanwhile nothing else is.

use super::ControllerError;
use crate::access::quota::QuotaName;
use crate::metadata::{
    ConfigResource, Image, MetadataRecord, NodeId, PartitionImage, delegation_token, entry_bytes, rows,
};

/// Records of one change. Kafka's bound for what one request may change.
pub const RECORDS_MAX: usize = 10_000;
/// Bytes of one change, about.
pub(crate) const BYTES_MAX: usize = 4 << 20;
/// Bytes of all settings, about.
pub const CONFIGS_BYTES_MAX: usize = 64 << 20;
/// Bytes of all [`rows`], about, from which no further topic is tiered, backed up or mirrored.
pub const ROWS_BYTES_MAX: usize = 64 << 20;
/// Bytes of a configuration value. Kafka's bound.
pub(crate) const CONFIG_VALUE_MAX: usize = i16::MAX as usize;

/// What stands beside strings and lists in a record, at the most.
const FIXED: usize = 128;

/// Bytes of a record in the log, about.
fn bytes(record: &MetadataRecord) -> usize {
    let replicas = |p: &PartitionImage| {
        [&p.replicas, &p.isr, &p.elr, &p.adding, &p.removing]
            .iter()
            .map(|list| list.len() * size_of::<NodeId>())
            .sum()
    };
    let beside = match record {
        MetadataRecord::Topic { name, .. } => name.len(),
        MetadataRecord::Partition { state, .. } => replicas(state),
        MetadataRecord::Config { resource, name, value } => {
            let of = match resource {
                ConfigResource::Topic(name) | ConfigResource::Group(name) => name.len(),
                ConfigResource::Broker(_) => 0,
            };
            of + name.len() + value.as_ref().map_or(0, String::len)
        }
        MetadataRecord::Broker(r) => (r.clients.iter().chain(&r.peers)).map(|a| a.host.len() + FIXED).sum(),
        MetadataRecord::Acl(acl) | MetadataRecord::RemoveAcl(acl) => {
            acl.name.len() + acl.principal.len() + acl.host.len()
        }
        MetadataRecord::Listeners { listeners, .. } => {
            let addresses = listeners.iter().flat_map(|l| &l.addresses);
            addresses.map(|a| a.host.len() + FIXED).sum()
        }
        MetadataRecord::Quota { entity, .. } => {
            let names = [&entity.user, &entity.client_id].into_iter().flatten();
            names
                .map(|name| if let QuotaName::Is(name) = name { name.len() } else { 0 })
                .sum()
        }
        MetadataRecord::Credential { user, credential, .. } => {
            user.len() + credential.as_ref().map_or(0, |c| c.salt.len() + FIXED)
        }
        _ => 0,
    };
    FIXED + beside
}

/// The room that one change has left.
pub struct Room {
    records: usize,
    bytes: usize,
}

impl Default for Room {
    fn default() -> Self {
        Self {
            records: RECORDS_MAX,
            bytes: BYTES_MAX,
        }
    }
}

impl Room {
    /// Takes room for these records; false, and nothing is taken, if there is too little.
    pub fn take(&mut self, records: &[MetadataRecord]) -> bool {
        let after = records
            .iter()
            .try_fold(self.bytes, |left, r| left.checked_sub(bytes(r)));
        // A password ends in one change with its user's tokens, which may be all of the cluster. Their bytes fit.
        let counted = records.iter().filter(|record| !delegation_token::is_removal(record));
        match (self.records.checked_sub(counted.count()), after) {
            (Some(records), Some(bytes)) => {
                *self = Self { records, bytes };
                true
            }
            _ => false,
        }
    }
}

/// Refuses what is too much for one change, and a row that would stop the quorum because it does not parse.
///
/// # Errors
/// [`ControllerError::PolicyViolation`], as Kafka does; [`ControllerError::InvalidRequest`] for such a row.
pub fn check(records: &[MetadataRecord]) -> Result<(), ControllerError> {
    if Room::default().take(records) {
        let checked = rows::check(records).map_err(|error| error.to_string());
        return checked.map_err(|reason| ControllerError::InvalidRequest { reason });
    }
    Err(ControllerError::PolicyViolation {
        reason: format!(
            "Unable to perform excessively large batch operation: at most {RECORDS_MAX} records, and {BYTES_MAX} bytes \
             of them, change at once, one for each topic, partition and configuration entry. Ask for less at a time."
        ),
    })
}

/// Refuses further settings when all together have become too many: each node has them
/// in memory several times, and sends them in one frame.
///
/// # Errors
/// [`ControllerError::PolicyViolation`].
pub(crate) fn check_configs(image: &Image, records: &[MetadataRecord]) -> Result<(), ControllerError> {
    let (mut more, mut less) = (0, 0);
    for record in records {
        if let MetadataRecord::Config { resource, name, value } = record {
            let bytes = |value: &str| entry_bytes(name, value) + resource.bytes_per_entry();
            more += value.as_deref().map_or(0, bytes);
            less += image.config(resource, name).map_or(0, bytes);
        }
    }
    if more <= less || image.config_bytes() + more - less <= CONFIGS_BYTES_MAX {
        return Ok(());
    }
    Err(ControllerError::PolicyViolation {
        reason: format!(
            "The settings of all topics, brokers and groups would take more than {CONFIGS_BYTES_MAX} bytes: first \
             remove those of unused groups, or long ones such as those for throttled replicas."
        ),
    })
}

/// Refuses one more topic with catalogs or a mirror once the rows are at their limit. No change of a row is refused:
/// ISRs, uploads and promotions must go on, and what one partition can have is bounded.
///
/// # Errors
/// [`ControllerError::PolicyViolation`].
pub fn check_room_for_rows(image: &Image) -> Result<(), ControllerError> {
    if image.row_bytes() < ROWS_BYTES_MAX {
        return Ok(());
    }
    Err(ControllerError::PolicyViolation {
        reason: format!(
            "No further topic can be tiered, mirrored or backed up, because the state of topics takes {} bytes of the \
             metadata, and the limit is {ROWS_BYTES_MAX}: delete unused mirrors or topics, or give topics \
             remote.storage.backup=false.",
            image.row_bytes()
        ),
    })
}

/// Leaves as many records as one change takes, and at least one; returns whether that are not all.
#[must_use]
pub fn take_part(records: &mut Vec<MetadataRecord>) -> bool {
    let mut room = Room::default();
    let part = records.iter().take_while(|r| room.take(std::slice::from_ref(r)));
    let part = part.count().max(1);
    let is_part = part < records.len();
    records.truncate(part);
    is_part
}

/// Refuses a configuration value that is too long.
///
/// # Errors
/// [`ControllerError::InvalidConfig`], as Kafka does.
pub(crate) fn check_value(name: &str, value: &str) -> Result<(), ControllerError> {
    if value.len() <= CONFIG_VALUE_MAX {
        return Ok(());
    }
    Err(ControllerError::InvalidConfig {
        reason: format!(
            "The configuration value cannot be added because it exceeds the maximum value size of {CONFIG_VALUE_MAX} \
             bytes: {name} was given {}.",
            value.len()
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::record;

    #[test]
    fn the_ids_of_groups_count_as_settings() {
        let of_group = |n: usize, value: Option<&str>| MetadataRecord::Config {
            resource: ConfigResource::Group(format!("{n:032000}")),
            name: "a".into(),
            value: value.map(Into::into),
        };
        let (mut image, mut count) = (Image::default(), 0);
        while count < 3_000 && check_configs(&image, &[of_group(count, Some("b"))]).is_ok() {
            image.extend(&[of_group(count, Some("b"))]);
            count += 1;
        }
        assert!((2_000..=CONFIGS_BYTES_MAX / 32_000).contains(&count), "{count}");
        (0..count).for_each(|n| image.extend(&[of_group(n, None)]));
        assert_eq!(image, Image::default());
    }

    #[test]
    fn rows_have_a_limit_of_their_own_which_refuses_no_change_of_a_row() {
        let topic = uuid::Uuid::nil();
        let failed = |n: u32| rows::FAILED.of(topic).at(n).set("x".repeat(1 << 20));
        let mut image = Image::default();
        for n in 0..64 {
            assert_eq!(check_room_for_rows(&image), Ok(()));
            image.extend(&[failed(n)]);
        }
        let refusal = check_room_for_rows(&image);
        assert!(matches!(refusal, Err(ControllerError::PolicyViolation { .. })));
        assert_eq!((image.config_bytes(), check_configs(&image, &[config(9)])), (0, Ok(())));
        assert_eq!(check(&[rows::SLACK.of(topic).at(0_u32).set(1), failed(64)]), Ok(()));
        image.extend(&image.removals(&rows::FAILED.of(topic)));
        assert_eq!(image, Image::default());
    }

    fn partition(n: u32) -> MetadataRecord {
        MetadataRecord::Partition {
            topic: [0; 16],
            partition: n,
            state: PartitionImage::new(vec![NodeId(1), NodeId(2), NodeId(3)]),
        }
    }

    fn config(len: usize) -> MetadataRecord {
        MetadataRecord::Config {
            resource: ConfigResource::Topic("t".into()),
            name: "retention.ms".into(),
            value: Some("0".repeat(len)),
        }
    }

    #[test]
    fn a_change_is_bounded_in_records_and_in_bytes() {
        let many: Vec<_> = (0..RECORDS_MAX as u32 + 1).map(partition).collect();
        assert!(check(&many[1..]).is_ok());
        assert!(matches!(check(&many), Err(ControllerError::PolicyViolation { .. })));
        let large = vec![config(CONFIG_VALUE_MAX); BYTES_MAX / CONFIG_VALUE_MAX];
        assert!(matches!(check(&large), Err(ControllerError::PolicyViolation { .. })));
        assert!(check(&large[..large.len() / 2]).is_ok());
    }

    #[test]
    fn no_record_is_longer_than_it_counts() {
        let address = crate::metadata::Address {
            host: "x".repeat(300),
            port: 1,
        };
        for record in [
            partition(7),
            config(5_000),
            MetadataRecord::Topic {
                id: [1; 16],
                name: "x".repeat(249),
            },
            MetadataRecord::Broker(crate::metadata::Registration {
                clients: vec![address.clone(); 8],
                peers: vec![address; 8],
                ..crate::metadata::Registration::for_test(NodeId(1))
            }),
        ] {
            let one = record::encode(&vec![record.clone()]).len();
            let all = record::encode(&vec![record.clone(); 100]).len();
            let each = (all - one) / 99;
            assert!(each <= bytes(&record), "{each} of {}: {record:?}", bytes(&record));
        }
    }

    #[test]
    fn what_is_too_much_for_one_change_is_made_in_parts() {
        let mut left: Vec<_> = (0..25_000).map(partition).collect();
        let all = left.clone();
        let mut made = Vec::new();
        let mut is_part = true;
        while is_part {
            let mut part = left.clone();
            is_part = take_part(&mut part);
            assert!(check(&part).is_ok());
            left.drain(..part.len());
            made.extend(part);
        }
        assert_eq!(made, all);
    }

    #[test]
    fn all_settings_together_are_bounded_until_some_are_removed() {
        let mut image = Image::default();
        let set = |topic: usize, len: usize| MetadataRecord::Config {
            resource: ConfigResource::Topic(topic.to_string()),
            name: "leader.replication.throttled.replicas".into(),
            value: (len > 0).then(|| "0".repeat(len)),
        };
        let mut topics = 0;
        while check_configs(&image, &[set(topics, CONFIG_VALUE_MAX)]).is_ok() {
            image.extend(&[set(topics, CONFIG_VALUE_MAX)]);
            topics += 1;
        }
        assert_eq!(
            topics,
            CONFIGS_BYTES_MAX / entry_bytes(&"x".repeat(37), &"0".repeat(CONFIG_VALUE_MAX))
        );
        assert!(check_configs(&image, &[set(0, 10)]).is_ok());
        image.extend(&[set(0, 10), set(1, 0)]);
        assert!(check_configs(&image, &[set(topics, CONFIG_VALUE_MAX)]).is_ok());
        image.extend(&(0..topics).map(|topic| set(topic, 0)).collect::<Vec<_>>());
        assert_eq!(image.config_bytes(), 0);
    }

    #[test]
    fn a_value_is_as_long_as_kafka_lets_it_be() {
        assert!(check_value("x", &"v".repeat(32_767)).is_ok());
        assert!(matches!(
            check_value("x", &"v".repeat(32_768)),
            Err(ControllerError::InvalidConfig { .. })
        ));
    }
}

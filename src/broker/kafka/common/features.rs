//! The cluster's feature level, as ApiVersions and UpdateFeatures name it (KIP-584), and Kafka's
//! features that follow from it. Clients choose their protocols by those.

use millrace_cluster::metadata::{CONSUMER_GROUPS_LEVEL, SHARE_GROUPS_LEVEL, STREAMS_LEVEL, TRANSACTIONS_LEVEL};

/// Name of the feature.
pub const LEVEL: &str = "millrace.version";

/// Kafka's feature for share groups. Version 2 adds dead letters to version 1.
const SHARE_VERSION: &str = "share.version";

/// A feature of Kafka that goes from 0 to one version at a feature level.
#[derive(Debug)]
pub struct Derived {
    /// Kafka's name.
    pub name: &'static str,
    /// Its version from `level` on.
    pub version: i16,
    /// The feature level that enables it.
    pub level: u16,
}

/// All of Kafka's features that Millrace has.
pub const DERIVED: &[Derived] = &[
    Derived {
        name: "transaction.version",
        version: 2,
        level: TRANSACTIONS_LEVEL,
    },
    Derived {
        name: "group.version",
        version: 1,
        level: CONSUMER_GROUPS_LEVEL,
    },
    Derived {
        name: SHARE_VERSION,
        version: 2,
        level: SHARE_GROUPS_LEVEL,
    },
    Derived {
        name: "streams.version",
        version: 1,
        level: STREAMS_LEVEL,
    },
];

/// The feature level that gives `feature` this `version`, in a cluster of level `current`.
///
/// # Errors
/// A message for users, if the feature is unknown or cannot have that version.
pub fn level_for(feature: &str, version: i16, current: u16) -> Result<u16, String> {
    if feature == LEVEL {
        return Ok(u16::try_from(version).unwrap_or(0));
    }
    let Some(derived) = DERIVED.iter().find(|d| d.name == feature) else {
        let names: Vec<&str> = DERIVED.iter().map(|d| d.name).collect();
        return Err(format!("the only features are {LEVEL} and {}", names.join(", ")));
    };
    match version {
        _ if version == derived.version => Ok(current.max(derived.level)),
        1 if feature == SHARE_VERSION => Ok(current.max(derived.level)),
        0 if current < derived.level => Ok(current),
        _ => Err(format!(
            "{feature} is 0 below {LEVEL} {}, and {} from there on; it does not go down",
            derived.level, derived.version
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feature_of_kafka_raises_the_level_as_far_as_it_needs() {
        for (feature, version, current, level) in [
            (LEVEL, 4, 2, Some(4)),
            ("transaction.version", 2, 2, Some(3)),
            ("transaction.version", 2, 4, Some(4)),
            ("transaction.version", 0, 2, Some(2)),
            ("transaction.version", 0, 3, None),
            ("transaction.version", 1, 2, None),
            ("transaction.version", 3, 2, None),
            ("group.version", 1, 2, Some(6)),
            ("group.version", 0, 6, None),
            ("share.version", 1, 6, Some(7)),
            ("share.version", 2, 2, Some(7)),
            ("streams.version", 1, 19, Some(22)),
            ("metadata.version", 2, 2, None),
        ] {
            let found = level_for(feature, version, current).ok();
            assert_eq!(found, level, "{feature}={version} at level {current}");
        }
    }
}

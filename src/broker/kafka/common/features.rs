//! The cluster's feature level, as ApiVersions and UpdateFeatures name it (KIP-584), and Kafka's
//! features. Clients choose their protocols by those.

/// Name of the feature.
pub const LEVEL: &str = "millrace.version";

/// Kafka's feature for share groups. Version 2 adds dead letters to version 1.
const SHARE_VERSION: &str = "share.version";

/// A feature of Kafka that has one version in every cluster.
#[derive(Debug)]
pub struct Derived {
    /// Kafka's name.
    pub name: &'static str,
    /// Its version.
    pub version: i16,
}

/// All of Kafka's features that Millrace has.
pub(crate) const DERIVED: &[Derived] = &[
    Derived {
        name: "transaction.version",
        version: 2,
    },
    Derived {
        name: "group.version",
        version: 1,
    },
    Derived {
        name: SHARE_VERSION,
        version: 2,
    },
    Derived {
        name: "streams.version",
        version: 1,
    },
];

/// The feature level that gives `feature` this `version`, in a cluster of level `current`.
///
/// # Errors
/// A message for users, if the feature is unknown or cannot have that version.
pub(crate) fn level_for(feature: &str, version: i16, current: u16) -> Result<u16, String> {
    if feature == LEVEL {
        return Ok(u16::try_from(version).unwrap_or(0));
    }
    let Some(derived) = DERIVED.iter().find(|d| d.name == feature) else {
        let names: Vec<&str> = DERIVED.iter().map(|d| d.name).collect();
        return Err(format!("the only features are {LEVEL} and {}", names.join(", ")));
    };
    match version {
        _ if version == derived.version => Ok(current),
        1 if feature == SHARE_VERSION => Ok(current),
        _ => Err(format!("{feature} is {}, and does not go down or up", derived.version)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feature_of_kafka_has_one_version_and_leaves_the_level_alone() {
        for (feature, version, current, level) in [
            (LEVEL, 25, 24, Some(25)),
            ("transaction.version", 2, 24, Some(24)),
            ("transaction.version", 0, 24, None),
            ("transaction.version", 1, 24, None),
            ("transaction.version", 3, 24, None),
            ("group.version", 1, 24, Some(24)),
            ("group.version", 0, 24, None),
            ("share.version", 1, 24, Some(24)),
            ("share.version", 2, 25, Some(25)),
            ("streams.version", 1, 24, Some(24)),
            ("metadata.version", 2, 24, None),
        ] {
            let found = level_for(feature, version, current).ok();
            assert_eq!(found, level, "{feature}={version} at level {current}");
        }
    }
}

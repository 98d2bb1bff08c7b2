//! What each feature level enables, in words for operators.

use millrace_cluster::metadata::{
    ACCESS_LEVEL, CLUSTER_WIDE_LEVEL, COMPACTION_LEVEL, CONSUMER_GROUPS_LEVEL, DELEGATION_LEVEL, DURABILITY_LEVEL,
    HELD_NAMES_LEVEL, LARGE_SHARE_STATE_LEVEL, MAJORITY_LEVEL, MIRROR_LEVEL, PINS_LEVEL, POINTS_LEVEL,
    PRESUMPTION_LEVEL, PROOF_LEVEL, RECOVERY_LEVEL, REGISTRY_LEVEL, RUNS_LEVEL, SAFE_DEFAULTS_LEVEL,
    SHARE_GROUPS_LEVEL, STAGES_LEVEL, STREAMS_LEVEL, TIERING_LEVEL, TRANSACTIONS_LEVEL, UPKEEP_LEVEL,
};

/// Each level above the first, with what it enables.
const CAPABILITIES: &[(u16, &str)] = &[
    (ACCESS_LEVEL, "users, ACLs and quotas"),
    (TRANSACTIONS_LEVEL, "transactions"),
    (COMPACTION_LEVEL, "compaction"),
    (DURABILITY_LEVEL, "the topic setting durability"),
    (CONSUMER_GROUPS_LEVEL, "the consumer group protocol"),
    (SHARE_GROUPS_LEVEL, "share groups"),
    (CLUSTER_WIDE_LEVEL, "cluster-wide defaults"),
    (RECOVERY_LEVEL, "checks for lost records"),
    (MAJORITY_LEVEL, "commits at a majority"),
    (MIRROR_LEVEL, "mirrors"),
    (TIERING_LEVEL, "tiered storage"),
    (PROOF_LEVEL, "proofs before deletions"),
    (PRESUMPTION_LEVEL, "checks for two bad disks and lost metadata"),
    (PINS_LEVEL, "topics with cores to themselves"),
    (POINTS_LEVEL, "restore points"),
    (STAGES_LEVEL, "mirrors in stages"),
    (RUNS_LEVEL, "single writes of small batches"),
    (
        UPKEEP_LEVEL,
        "automatic voters and balancing, and waits in share groups",
    ),
    (
        HELD_NAMES_LEVEL,
        "safe reuse of topic names, fixed placements, and restores of very wide topics",
    ),
    (REGISTRY_LEVEL, "the schema registry"),
    (STREAMS_LEVEL, "streams groups"),
    (DELEGATION_LEVEL, "delegation tokens"),
    (LARGE_SHARE_STATE_LEVEL, "more jobs in backoff"),
    (SAFE_DEFAULTS_LEVEL, "defaults that lose and skip nothing"),
];

/// Maximum number of topics that a message names.
const NAMED_MAX: usize = 20;

/// The levels above `from`, up to and including `to`, with what they enable.
pub fn enabled_between(from: u16, to: u16) -> impl Iterator<Item = (u16, &'static str)> {
    (CAPABILITIES.iter().copied()).filter(move |(level, _)| from < *level && *level <= to)
}

/// A list such as "transactions (level 3), compaction (level 4)".
#[must_use]
pub fn describe(from: u16, to: u16) -> String {
    let each = enabled_between(from, to).map(|(level, what)| format!("{what} (level {level})"));
    each.collect::<Vec<_>>().join(", ")
}

/// The first names of a list of topics, and the number of the others.
#[must_use]
pub fn name_topics(topics: &[String]) -> String {
    match topics.split_at_checked(NAMED_MAX) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => topics.join(", "),
    }
}

/// Says that these `compact` topics will lose records, and how to prevent that.
#[must_use]
pub fn compaction_warning(topics: &[String]) -> String {
    format!(
        "from level {COMPACTION_LEVEL} on, these topics keep only the latest record of each key: {}. To keep all \
         records of one, first remove `compact` from its policy: `millrace config set topic NAME cleanup.policy=`, or \
         `cleanup.policy=delete` if it has retention",
        name_topics(topics)
    )
}

#[cfg(test)]
mod tests {
    use millrace_cluster::metadata::FEATURE_LEVELS;

    use super::*;

    #[test]
    fn every_level_is_described() {
        let (lowest, highest) = FEATURE_LEVELS;
        let levels: Vec<u16> = enabled_between(lowest, highest).map(|(level, _)| level).collect();
        assert_eq!(levels, (lowest + 1..=highest).collect::<Vec<_>>());
        assert_eq!(describe(2, 3), "transactions (level 3)");
    }

    #[test]
    fn topics_that_are_not_named_are_counted() {
        let topics: Vec<String> = (1..=22).map(|n| format!("t{n}")).collect();
        assert!(name_topics(&topics).ends_with("t19, t20 and 2 more"));
        assert!(name_topics(&topics[..20]).ends_with("t19, t20"));
    }
}

//! What each feature level enables, in words for operators.

use std::iter;

use millrace_cluster::metadata::{COMPACTION_LEVEL, FEATURE_LEVELS, SAFE_DEFAULTS_LEVEL};

/// Each level above the lowest of this build, with what it enables.
const CAPABILITIES: &[(u16, &str)] = &[(SAFE_DEFAULTS_LEVEL, "defaults that lose and skip nothing")];

/// Maximum number of topics that a message names.
const NAMED_MAX: usize = 20;

/// The levels above `from`, up to and including `to`, with what they enable.
pub fn enabled_between(from: u16, to: u16) -> impl Iterator<Item = (u16, &'static str)> {
    // Commands also talk to the previous release, whose clusters may be at any lower level.
    let earlier = (to.min(FEATURE_LEVELS.0), "features of earlier releases");
    (iter::once(earlier).chain(CAPABILITIES.iter().copied())).filter(move |(level, _)| from < *level && *level <= to)
}

/// A list such as "defaults that lose and skip nothing (level 25)".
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

    use super::*;

    #[test]
    fn every_level_is_described() {
        let (lowest, highest) = FEATURE_LEVELS;
        let levels: Vec<u16> = enabled_between(lowest, highest).map(|(level, _)| level).collect();
        assert_eq!(levels, (lowest + 1..=highest).collect::<Vec<_>>());
        assert_eq!(describe(2, 3), "features of earlier releases (level 3)");
    }

    #[test]
    fn topics_that_are_not_named_are_counted() {
        let topics: Vec<String> = (1..=22).map(|n| format!("t{n}")).collect();
        assert!(name_topics(&topics).ends_with("t19, t20 and 2 more"));
        assert!(name_topics(&topics[..20]).ends_with("t19, t20"));
    }
}

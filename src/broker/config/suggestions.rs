//! The name that a misspelled one may stand for.

use super::{
    kafka_names::{ALIASES, IGNORED, LISTENERS},
    registry::{Scope, broker_settings, find_topic_setting, group_settings, topic_settings},
};

/// A broker setting, or one of Kafka's, with a name similar to this unknown one.
pub(super) fn for_broker(name: &str) -> Option<&'static str> {
    // A topic setting in a broker's configuration: its default was meant.
    if let Some(entry) = find_topic_setting(name)
        && let Scope::Topic { broker: Some(broker) } = entry.scope
    {
        return Some(broker);
    }
    let of_kafka = ALIASES
        .iter()
        .map(|a| a.name)
        .chain(LISTENERS.iter().map(|(listener, _)| *listener));
    let known = broker_settings()
        .map(|e| e.name)
        .chain(of_kafka)
        .chain(IGNORED.iter().copied());
    nearest(name, known)
}

/// A topic setting with a name similar to this unknown one.
pub(super) fn for_topic(name: &str) -> Option<&'static str> {
    nearest(name, topic_settings().map(|e| e.name))
}

/// A group setting with a name similar to this unknown one.
pub(super) fn for_group(name: &str) -> Option<&'static str> {
    nearest(name, group_settings().map(|e| e.name))
}

/// The known name with the smallest edit distance, if at most a fifth of the letters differ.
/// Separators and case do not count.
fn nearest(name: &str, known: impl Iterator<Item = &'static str>) -> Option<&'static str> {
    let letters = |name: &str| name.replace(['.', '_', '-'], "").to_ascii_lowercase();
    let given = letters(name);
    known
        .map(|known| (strsim::osa_distance(&letters(known), &given), known))
        .min()
        .filter(|(distance, known)| *distance <= known.len().min(name.len()) / 5)
        .map(|(_, known)| known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelled_names_bring_the_one_that_was_meant() {
        for (name, meant) in [
            ("num.partitons", Some("num.partitions")),
            ("num.partitoins", Some("num.partitions")),
            ("log_retention_ms", Some("log.retention.ms")),
            ("retention.ms", Some("log.retention.ms")),
            ("advertised.listener", Some("advertised.listeners")),
            ("num.io.thread", Some("num.io.threads")),
            ("something.else", None),
            ("x", None),
        ] {
            assert_eq!(for_broker(name), meant, "{name}");
        }
        assert_eq!(for_topic("retention.sm"), Some("retention.ms"));
        assert_eq!(for_topic("num.partitions"), None);
    }
}

//! The name that a misspelled one may stand for.

use super::{
    kafka_names::{ALIASES, IGNORED, LISTENERS},
    tables::{Scope, broker_settings, find_topic_setting, group_settings, topic_settings},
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
    // Names are often copied from a broker's file, where they are the defaults of topic settings.
    let of_default =
        topic_settings().find(|e| matches!(e.scope, Scope::Topic { broker: Some(broker) } if broker == name));
    of_default
        .map(|e| e.name)
        .or_else(|| nearest(name, topic_settings().map(|e| e.name)))
        .or_else(|| with_same_stem(name.strip_prefix("log.").unwrap_or(name)))
}

/// The topic setting for a name whose end is missing or is another unit, which is too far off for [`nearest`].
fn with_same_stem(name: &str) -> Option<&'static str> {
    let prefix = match name.rsplit_once('.') {
        Some((stem, "seconds" | "minutes" | "hours" | "days" | "time")) => format!("{stem}.ms"),
        Some((stem, "size" | "kb" | "mb" | "gb")) => format!("{stem}.bytes"),
        _ => format!("{name}."),
    };
    topic_settings()
        .map(|e| e.name)
        .filter(|known| known.starts_with(&prefix))
        .min_by_key(|known| known.len())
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

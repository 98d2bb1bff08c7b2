//! The configuration reference: printed by `millrace settings`, and as Markdown in
//! `docs/reference/configuration.md`.

use std::fmt::Write;

use serde_json::{Value, json};
use textwrap::Options;

use super::{
    alterable::CLUSTER_WIDE,
    group_entries::bounds_of,
    kafka_names,
    tables::{Scope, SettingRow, broker_settings, group_settings, topic_settings},
    value::{ByteSize, Unit, ValueKind},
};

/// Columns of the text.
const COLUMNS: usize = 100;

/// The reference for a terminal.
#[must_use]
pub fn for_terminal() -> String {
    let mut out = String::new();
    for (title, entries) in sections() {
        _ = writeln!(out, "# {title}");
        let mut group = "";
        for entry in entries {
            if entry.group != group {
                group = entry.group;
                _ = writeln!(out, "\n## {group}\n");
            }
            _ = writeln!(out, "{}", format!("{} = {}", entry.name, entry.default).trim_end());
            let facts: Vec<String> = facts(entry).map(|(label, fact)| format!("{label}: {fact}")).collect();
            let indented = Options::new(COLUMNS).initial_indent("    ").subsequent_indent("    ");
            _ = writeln!(out, "{}", textwrap::fill(entry.doc, &indented));
            if !facts.is_empty() {
                _ = writeln!(out, "{}", textwrap::fill(&facts.join(". "), indented));
            }
        }
        out += "\n";
    }
    out
}

/// The reference for scripts: a list with an object for each setting.
#[must_use]
pub fn as_json() -> Value {
    let object = |entry: &SettingRow| {
        let scope = match entry.scope {
            Scope::Broker { .. } => "broker",
            Scope::Topic { .. } => "topic",
            Scope::Group { .. } => "group",
        };
        json!({
            "name": entry.name,
            "scope": scope,
            "default": entry.default,
            "type": type_of(entry),
            "dynamic": scope != "broker" || facts(entry).any(|(label, _)| label == "Dynamic"),
            "description": entry.doc,
        })
    };
    (sections().into_iter().flat_map(|(_, entries)| entries).map(object)).collect()
}

/// A configuration file with all broker settings. Each has its default and is commented out.
#[must_use]
pub fn as_toml() -> String {
    let mut out = "# Settings of a Millrace broker, with their defaults.\n".to_owned();
    let mut group = "";
    for entry in broker_settings() {
        if entry.group != group {
            group = entry.group;
            _ = writeln!(out, "\n## {group}");
        }
        let comment = Options::new(COLUMNS).initial_indent("# ").subsequent_indent("# ");
        _ = writeln!(out, "\n{}", textwrap::fill(entry.doc, comment));
        let is_plain = matches!(
            entry.kind,
            ValueKind::Int(..) | ValueKind::Long(..) | ValueKind::IntOr(..) | ValueKind::Bool
        );
        let quote = if is_plain { "" } else { "\"" };
        // TOML does not take `a = 1` with `a.b = 2`, but with `"a.b" = 2`.
        let extends_another = broker_settings().any(|other| {
            let rest = entry.name.strip_prefix(other.name);
            rest.is_some_and(|rest| rest.starts_with('.'))
        });
        let name_quote = if extends_another { "\"" } else { "" };
        let name = entry.name;
        _ = writeln!(out, "#{name_quote}{name}{name_quote} = {quote}{}{quote}", entry.default);
    }
    out
}

/// The reference as Markdown.
#[cfg(test)]
fn as_markdown() -> String {
    let mut out = "<!-- @generated from src/settings/entries.rs by `cargo test configuration_reference`. -->\n\n\
                   # Configuration reference\n\n"
        .to_owned();
    let introduction = "Settings have Kafka's names where Kafka has them. \
                        [Operations](../start/operations.md#settings) says \
                        where broker settings are given; topic settings are set with the topic, or later with Kafka's \
                        admin tools. Group settings are set with `millrace config set group`, also before the group \
                        exists, and stay when it is deleted. Times and sizes may have \
                        [units](command-line.md#units), such as `7d` or `1GiB`. \
                        Kafka's other broker settings are accepted without effect, and a broker logs \
                        their names when it starts; a value that would restrict or identify clients stops the start.";
    _ = writeln!(out, "{}", textwrap::fill(introduction, COLUMNS));
    for (title, entries) in sections() {
        _ = writeln!(out, "\n## {}{}", title[..1].to_uppercase(), &title[1..]);
        let mut group = "";
        for entry in entries {
            if entry.group != group {
                group = entry.group;
                _ = writeln!(out, "\n### {group}");
            }
            _ = writeln!(out, "\n#### {}\n\n{}\n", entry.name, textwrap::fill(entry.doc, COLUMNS));
            let default = match (entry.default, explained(entry)) {
                ("", _) => "empty".to_owned(),
                (default, None) => format!("`{default}`"),
                (default, Some(explained)) => format!("`{default}` ({explained})"),
            };
            let facts = facts(entry).filter(|(label, _)| *label != DEFAULT);
            for (label, fact) in facts.chain([(DEFAULT, default)]) {
                let item = Options::new(COLUMNS).initial_indent("- ").subsequent_indent("  ");
                _ = writeln!(out, "{}", textwrap::fill(&format!("{label}: {fact}"), item));
            }
        }
    }
    out
}

fn sections() -> [(&'static str, Vec<&'static SettingRow>); 3] {
    [
        ("broker settings", broker_settings().collect()),
        ("topic settings", topic_settings().collect()),
        ("group settings", group_settings().collect()),
    ]
}

const DEFAULT: &str = "Default";

/// What the registry knows of a setting beside its description, each with a label.
fn facts(entry: &SettingRow) -> impl Iterator<Item = (&'static str, String)> {
    let (is_dynamic, of_topics, of_groups) = match entry.scope {
        Scope::Broker { dynamic } => (dynamic, None, None),
        Scope::Topic { broker } => (false, broker, None),
        Scope::Group { broker } => (false, None, broker),
    };
    let aliases: Vec<&str> = match entry.scope {
        Scope::Broker { .. } => kafka_names::aliases_of(entry.name).collect(),
        Scope::Topic { .. } | Scope::Group { .. } => Vec::new(),
    };
    let dynamic = match CLUSTER_WIDE.contains(&entry.name) {
        true => "can change while the broker runs, but only for all brokers at once",
        false => "can change while the broker runs",
    };
    [
        ("Type", type_of(entry)),
        (DEFAULT, explained(entry)),
        ("For all topics", of_topics.map(Into::into)),
        ("For all groups", of_groups.map(Into::into)),
        ("Bounds", bounds_of(entry).map(|names| names.join(", "))),
        ("Other names", (!aliases.is_empty()).then(|| aliases.join(", "))),
        ("Dynamic", is_dynamic.then(|| dynamic.into())),
    ]
    .into_iter()
    .filter_map(|(label, fact)| Some((label, fact?)))
}

/// Unit and range; `None` for any text.
fn type_of(entry: &SettingRow) -> Option<String> {
    let number = Unit::of(entry.name).map_or("integer", Unit::name);
    Some(match entry.kind {
        ValueKind::Int(i64::MIN, _) | ValueKind::Long(i64::MIN, _) => number.into(),
        ValueKind::Int(min, max) | ValueKind::Long(min, max) if max < i64::from(i32::MAX) => {
            format!("{number}, {min} to {max}")
        }
        ValueKind::Int(min, _) | ValueKind::Long(min, _) => format!("{number}, at least {min}"),
        ValueKind::IntOr(other, min, max) => format!("{number}, {min} to {max} or {other}"),
        ValueKind::Bool => "true or false".into(),
        ValueKind::Text => return None,
        ValueKind::Password => "text that is never shown".into(),
        ValueKind::Size(min) => format!("size such as 512MiB or 2GiB, at least {}", ByteSize(min)),
        ValueKind::Ratio => "number from 0 to 1".into(),
        ValueKind::Positive => "number above 0".into(),
        ValueKind::List => "comma-separated list".into(),
        ValueKind::OneOf(["", words @ ..]) => format!("empty or {}", words.join(", ")),
        ValueKind::OneOf(words) => words.join(", "),
        ValueKind::ListOf(words) => format!("comma-separated list of {}", words.join(", ")),
        ValueKind::Replicas => "comma-separated list of PARTITION:BROKER, or *".into(),
        ValueKind::Levels => "level, or levels by module".into(),
    })
}

/// A default that is hard to read, in other words: 604800000 ms are 7 days.
fn explained(entry: &SettingRow) -> Option<String> {
    if entry.default.parse() == Ok(f64::MAX) {
        return Some("no limit".into());
    }
    let number: u64 = entry.default.parse().ok()?;
    if number == i64::MAX as u64 || number == i32::MAX as u64 {
        return Some("no limit".into());
    }
    let unit = Unit::of(entry.name)?;
    let Some(seconds) = unit.duration(number).map(|time| time.as_secs()) else {
        return (number > 0 && number.is_multiple_of(1024)).then(|| ByteSize(number).to_string());
    };
    let (length, name) = [(86_400, "day"), (3600, "hour"), (60, "minute"), (1, "second")]
        .into_iter()
        .find(|(length, _)| seconds > 0 && seconds.is_multiple_of(*length))?;
    let count = seconds / length;
    let plural = if count == 1 { "" } else { "s" };
    (count != number).then(|| format!("{count} {name}{plural}"))
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::{super::Sources, *};

    #[test]
    fn configuration_reference_is_up_to_date() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/configuration.md");
        let expected = as_markdown();
        if fs::read_to_string(&path).unwrap_or_default() != expected {
            fs::write(&path, expected).expect("docs can be written");
            panic!("docs/reference/configuration.md was out of date and has been written again: commit it");
        }
    }

    #[test]
    fn the_reference_fits_a_terminal_of_100_columns() {
        for text in [for_terminal(), as_markdown()] {
            for line in text.lines().filter(|l| !l.starts_with("<!--")) {
                assert!(line.chars().count() <= COLUMNS, "{line}");
            }
        }
    }

    #[test]
    fn the_configuration_file_can_be_used_as_it_is_and_without_its_comment_signs() {
        let file = as_toml();
        let settings = file.lines().filter_map(|line| line.strip_prefix('#'));
        let settings: String = settings
            .filter(|line| !line.starts_with([' ', '#']))
            .map(|line| format!("{line}\n"))
            .collect();
        assert_eq!(settings.lines().count(), broker_settings().count());
        for text in [file, settings] {
            let folder = tempfile::tempdir().expect("a folder");
            let path = folder.path().join("millrace.toml");
            fs::write(&path, text).expect("written");
            let mut sources = Sources::default();
            sources.load_file(&path).unwrap_or_else(|e| panic!("{e}"));
            sources.finish().unwrap_or_else(|e| panic!("{e}"));
        }
    }

    #[test]
    fn every_default_is_valid_and_in_canonical_form() {
        for entry in broker_settings().chain(topic_settings()).chain(group_settings()) {
            assert_eq!(
                entry.check(entry.default).as_deref(),
                Ok(entry.default),
                "{}",
                entry.name
            );
        }
    }

    #[test]
    fn defaults_are_explained_where_numbers_are_hard_to_read() {
        for (name, expected) in [
            ("log.retention.ms", Some("7 days")),
            ("offsets.retention.minutes", None),
            ("producer.id.expiration.ms", Some("1 day")),
            ("controller.quorum.election.timeout.ms", None),
            ("core.imbalance.check.interval.seconds", None),
            ("log.segment.bytes", Some("1GiB")),
            ("message.max.bytes", None),
            ("log.flush.interval.ms", Some("no limit")),
            ("num.partitions", None),
        ] {
            let entry = broker_settings().find(|e| e.name == name).expect(name);
            assert_eq!(explained(entry).as_deref(), expected, "{name}");
        }
    }
}

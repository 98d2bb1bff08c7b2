//! Settings in files: TOML, or Java properties as in Kafka's `server.properties`.

use std::path::Path;

use millrace_net::{
    settings::properties::{self, Line},
    text,
};
use toml::de::{DeTable, DeValue};

use super::{errors::ConfigError, kafka_names::of_listener, tables::find_broker_setting, value::ValueKind};

/// What to do about two names of which TOML takes one only.
const NAME_HINT: &str = "Remove the line if the setting is there twice. If the name continues that of another \
                         setting, put it in quotes: \"max.connections.per.ip\" = 100";
/// The hint for a file that is not valid TOML, although some lines look like it.
const FORMAT_HINT: &str = "If the file has Java properties, call it ….properties";
const QUOTES: [char; 2] = ['"', '\''];

fn failed(path: &Path, reason: impl ToString) -> ConfigError {
    ConfigError::File {
        path: path.to_owned(),
        reason: reason.to_string(),
    }
}

fn read_text(path: &Path) -> Result<String, ConfigError> {
    text::read(path).map_err(|e| failed(path, e))
}

/// Reads a file as TOML, where `[log] retention.ms` is `log.retention.ms`, or as Java properties.
///
/// The content decides the format. The extension counts only where both readings are possible:
/// quotes belong to the value in `….properties`, and a name must not be there twice in `….toml`.
pub(super) fn read(path: &Path) -> Result<Vec<Line>, ConfigError> {
    let text = read_text(path)?;
    let is_called = |extension| path.extension().is_some_and(|e| e.eq_ignore_ascii_case(extension));
    let as_properties = properties::read(&text);
    let has = |sign: fn(&Line) -> bool| as_properties.as_ref().is_ok_and(|lines| lines.iter().any(sign));
    match DeTable::parse(&text) {
        Ok(_) if is_called("properties") && !has(has_structure) => {}
        Ok(table) => {
            let mut lines = Vec::new();
            flatten("", table.get_ref(), &text, &mut lines).map_err(|reason| failed(path, reason))?;
            return Ok(lines);
        }
        Err(_) if is_called("properties") => {}
        Err(error) => {
            let is_about_names = ["dotted key", "duplicate key"].map(|part| error.message().contains(part));
            let is_about_names = is_about_names.contains(&true);
            // As properties, TOML with a mistake would give values with quotes or comments in them.
            if has(has_structure) || has(has_quote_or_comment) || is_about_names && is_called("toml") {
                // The error's own text shows the line, which may have a password.
                let line = line_at(&text, error.span().map_or(0, |span| span.start));
                let hint = if is_about_names { NAME_HINT } else { FORMAT_HINT };
                let reason = format!("TOML parse error at line {line}: {}. {hint}", error.message());
                return Err(failed(path, reason));
            }
        }
    }
    as_properties.map_err(|e| failed(path, e))
}

/// Whether a line, read as properties, is a table, a quoted name or an array of TOML.
fn has_structure(line: &Line) -> bool {
    // An IPv6 address begins with a bracket, too.
    let is_array = line.value.starts_with('[') && !line.value.contains("]:");
    let is_array_of_texts = (line.value.strip_prefix('[')).is_some_and(|rest| rest.trim_start().starts_with(QUOTES));
    line.name.starts_with('[') || line.name.starts_with(QUOTES) || is_array || is_array_of_texts
}

fn has_quote_or_comment(line: &Line) -> bool {
    line.value.starts_with(QUOTES) || line.value.contains(" #")
}

fn line_at(text: &str, position: usize) -> usize {
    text.bytes().take(position).filter(|byte| *byte == b'\n').count() + 1
}

fn flatten(prefix: &str, table: &DeTable<'_>, text: &str, lines: &mut Vec<Line>) -> Result<(), String> {
    for (key, value) in table {
        let name = match prefix {
            "" => key.get_ref().to_string(),
            _ => format!("{prefix}.{}", key.get_ref()),
        };
        if let DeValue::Table(inner) = value.get_ref() {
            flatten(&name, inner, text, lines)?;
            continue;
        }
        let number = line_at(text, key.span().start);
        let value = to_text(value.get_ref(), separator(&name));
        let value = value.ok_or_else(|| format!("line {number}: {name} does not take this array: give one value"))?;
        lines.push(Line { number, name, value });
    }
    Ok(())
}

/// The separator of a list setting's elements; `None` if the setting takes one value.
fn separator(name: &str) -> Option<&'static str> {
    let name = of_listener(name).map_or(name, |(_, setting)| setting);
    match (name, find_broker_setting(name).map(|entry| entry.kind)) {
        ("super.users", _) => Some(";"),
        ("ssl.keystore.certificate.chain" | "ssl.truststore.certificates", _) => Some("\n"),
        ("ssl.principal.mapping.rules", _) | (_, None | Some(ValueKind::Levels)) => Some(","),
        (_, Some(kind)) => kind.is_list().then_some(","),
    }
}

/// A value as it is written in properties; `None` for an array that cannot be.
fn to_text(value: &DeValue<'_>, separator: Option<&str>) -> Option<String> {
    Some(match value {
        DeValue::String(text) => text.to_string(),
        DeValue::Integer(integer) => match i64::from_str_radix(integer.as_str(), integer.radix()) {
            Ok(number) => number.to_string(),
            Err(_) => integer.to_string(),
        },
        DeValue::Float(float) => float.to_string(),
        DeValue::Boolean(boolean) => boolean.to_string(),
        DeValue::Datetime(time) => time.to_string(),
        DeValue::Array(list) if separator.is_some() || list.len() <= 1 => {
            let elements = list.iter().map(|element| to_text(element.get_ref(), separator));
            elements
                .collect::<Option<Vec<_>>>()?
                .join(separator.unwrap_or_default())
        }
        DeValue::Array(_) | DeValue::Table(_) => return None,
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn read_as(name: &str, text: &str) -> Result<Vec<(usize, String, String)>, ConfigError> {
        let dir = tempfile::tempdir().expect("temporary folder");
        let path = dir.path().join(name);
        fs::write(&path, text).expect("written");
        let mut lines: Vec<_> = read(&path)?.into_iter().map(|l| (l.number, l.name, l.value)).collect();
        lines.sort();
        Ok(lines)
    }

    fn line(number: usize, name: &str, value: &str) -> (usize, String, String) {
        (number, name.into(), value.into())
    }

    #[test]
    fn tables_of_toml_are_parts_of_names() {
        let text = "# comment\nnum.partitions = 0x10\npeers = [\"1@a:1\", \"2@b:2\"]\n\n[log]\nretention.ms = 5\n\
                    [auto.create.topics]\nenable = true\n";
        let expected = [
            line(2, "num.partitions", "16"),
            line(3, "peers", "1@a:1,2@b:2"),
            line(6, "log.retention.ms", "5"),
            line(8, "auto.create.topics.enable", "true"),
        ];
        assert_eq!(read_as("millrace.toml", text).expect("valid"), expected);
    }

    #[test]
    fn the_content_says_which_format_a_file_has() {
        for name in ["a.properties", "A.PROPERTIES", "a.toml", "a.conf", "a"] {
            for text in [
                "\nlog.retention.ms 5",
                "\nlog.retention.ms=5",
                "[log]\nretention.ms = '5'",
            ] {
                let expected = [line(2, "log.retention.ms", "5")];
                assert_eq!(read_as(name, text).expect(text), expected, "{name}");
            }
            let expected = [line(1, "advertise", "[::1]:9092")];
            assert_eq!(read_as(name, "advertise=[::1]:9092").expect(name), expected);
        }
        for (name, value) in [("a.properties", "\"b\""), ("a.conf", "b")] {
            assert_eq!(read_as(name, "a=\"b\"").expect(name), [line(1, "a", value)]);
        }
    }

    #[test]
    fn toml_with_a_mistake_is_refused_without_its_text() {
        for text in [
            "\nssl.key.password = \"secret",
            "data.dir = 'a'\nssl.key.password = secret",
            "[ssl]\nkey.password = secret",
            "\nssl.key.password = secret # a comment",
        ] {
            let refused = read_as("server.conf", text).expect_err(text).to_string();
            assert!(refused.contains("server.conf: TOML parse error at line 2"), "{refused}");
            assert!(!refused.contains("secret"), "{refused}");
        }
    }

    #[test]
    fn an_array_is_the_list_of_its_setting() {
        for (name, value) in [
            ("super.users", Some("a;b")),
            ("ssl.cipher.suites", Some("a,b")),
            ("listeners", Some("a,b")),
            ("listener.name.x.ssl.truststore.certificates", Some("a\nb")),
            ("data.dir", None),
        ] {
            let read = read_as("millrace.toml", &format!("{name} = ['a', 'b']"));
            assert_eq!(read.ok(), value.map(|value| vec![line(1, name, value)]), "{name}");
        }
    }

    #[test]
    fn a_name_that_continues_another_is_given_in_quotes() {
        for text in ["a.b = 1\na.b.c = 2", "a.b.c = 2\na.b = 1"] {
            let refused = read_as("millrace.toml", text).expect_err("refused").to_string();
            assert!(refused.contains("put it in quotes"), "{refused}");
        }
        let quoted = read_as("millrace.toml", "a.b = 1\n\"a.b.c\" = 2").expect("valid");
        assert_eq!(quoted, [line(1, "a.b", "1"), line(2, "a.b.c", "2")]);
    }

    #[test]
    fn a_file_that_is_not_there_is_named() {
        let refused = read(Path::new("/no/such.toml")).expect_err("not there").to_string();
        assert!(refused.starts_with("/no/such.toml: "), "{refused}");
    }
}

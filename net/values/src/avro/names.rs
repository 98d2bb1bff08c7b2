//! Names that break Avro's rule, such as Debezium's `db-server.public`. Confluent's serializers read
//! them, and the library refuses them unless a setting for the whole process says otherwise. So the
//! library gets each other character as `_0x2d_`.

const ESCAPE: &str = "_0x";

/// The name of a field or symbol, or one part of a dotted name.
pub(super) fn escape(name: &str) -> String {
    if name.is_empty() {
        return format!("{ESCAPE}_");
    }
    let mut escaped = String::with_capacity(name.len());
    for (position, c) in name.char_indices() {
        let is_allowed = c == '_' || c.is_ascii_alphabetic() || c.is_ascii_digit() && position > 0;
        match is_allowed && !name[position..].starts_with(ESCAPE) {
            true => escaped.push(c),
            false => escaped += &format!("{ESCAPE}{:x}_", u32::from(c)),
        }
    }
    escaped
}

/// A namespace or the name of a type. An empty namespace stays, also before a dot.
pub(super) fn escape_dotted(name: &str) -> String {
    match name.rsplit_once('.') {
        _ if name.is_empty() => String::new(),
        Some(("", last)) => format!(".{}", escape(last)),
        _ => name.split('.').map(escape).collect::<Vec<_>>().join("."),
    }
}

/// Restores a name, or the names in a message of the library.
pub(super) fn unescape(mut text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    while let Some((before, rest)) = text.split_once(ESCAPE)
        && let Some((code, after)) = rest.split_once('_')
    {
        plain += before;
        plain.extend(u32::from_str_radix(code, 16).ok().and_then(char::from_u32));
        text = after;
    }
    plain + text
}

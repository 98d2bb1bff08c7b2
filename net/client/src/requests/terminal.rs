//! What commands print for people. Any client can choose the name of a group or its client id, and
//! a terminal obeys the control characters in it, so these are shown as escapes. The escapes are
//! those of JSON, which keeps its meaning with them.

use std::{
    borrow::Cow,
    fmt::Display,
    io::{self, IsTerminal, Write},
};

/// Tells the user on standard error what is no failure of the command. If nobody can read it, the
/// command goes on.
pub fn tell(what: impl Display) {
    _ = write(io::stderr(), &format!("{what}\n"));
}

/// Writes lines and flushes them. A terminal gets no control characters but line feeds and tabs.
///
/// # Errors
/// The errors of writing to `stream`.
pub fn write(mut stream: impl Write + IsTerminal, lines: &str) -> io::Result<()> {
    let lines = match stream.is_terminal() {
        true => escaped_lines(lines),
        false => lines.into(),
    };
    stream.write_all(lines.as_bytes())?;
    stream.flush()
}

/// A name or a message from elsewhere, as part of one line.
#[must_use]
pub fn escaped(text: &str) -> Cow<'_, str> {
    escape(text, &[])
}

/// Text that may reach a terminal later, with no control characters but line feeds and tabs.
#[must_use]
pub fn escaped_lines(text: &str) -> Cow<'_, str> {
    escape(text, &['\n', '\t'])
}

fn escape<'a>(text: &'a str, kept: &[char]) -> Cow<'a, str> {
    // Beside the controls: Unicode's line separators, and what reverses the order of the text.
    let acts = |c: char| c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let is_escaped = |c: char| acts(c) && !kept.contains(&c);
    if !text.contains(is_escaped) {
        return text.into();
    }
    let mut shown = String::new();
    for c in text.chars() {
        match c {
            _ if !is_escaped(c) => shown.push(c),
            '\n' | '\r' | '\t' => shown.extend(c.escape_default()),
            _ => shown += &format!("\\u{:04x}", u32::from(c)),
        }
    }
    shown.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_become_the_escapes_of_json() {
        let name = "größer\x1b[2J\r\n\t\x7f\u{9b}\u{202e}";
        let shown = escaped(name);
        assert_eq!(shown, r"größer\u001b[2J\r\n\t\u007f\u009b\u202e");
        let read: String = serde_json::from_str(&format!("\"{shown}\"")).expect("JSON");
        assert_eq!(read, name);
    }
}

//! Splits a credentials file into names and values: INI, shell variables, JSON, CSV and Azure's connection string.

use regex_lite::Regex;

/// A name with its value. Text of another form has no name.
pub(super) struct KeyField {
    /// In lower case, and without separators.
    pub(super) name: String,
    /// `None` if its quotes or the cells of its row do not match.
    pub(super) value: Option<String>,
    pub(super) line: usize,
}

impl KeyField {
    fn new(name: &str, value: Option<&str>, line: usize) -> Self {
        let value = value.map(|value| value.trim().to_owned());
        let name = plain(name);
        Self { name, value, line }
    }
}

/// The entries below a heading, or those before the first one.
#[derive(Default)]
pub(super) struct Section {
    pub(super) profile: Option<String>,
    pub(super) entries: Vec<KeyField>,
}

fn plain(name: &str) -> String {
    let letters = name.chars().filter(char::is_ascii_alphanumeric);
    letters.map(|c| c.to_ascii_lowercase()).collect()
}

fn has_content(line: &str) -> bool {
    line.contains(char::is_alphanumeric)
}

fn is_comment(line: &str) -> bool {
    line.trim_start().starts_with(['#', ';'])
}

/// Reads one of AWS's forms. A line with a column that `is_secret` begins a CSV table. The error is the number of a
/// line that is cut off.
pub(super) fn sections(text: &str, is_secret: impl Fn(&str) -> bool) -> Result<Vec<Section>, usize> {
    let first = text
        .lines()
        .map(str::trim)
        .find(|line| !line.is_empty() && !is_comment(line));
    let is_json = |line: &str| {
        line.trim_start_matches(['[', ' '])
            .chars()
            .next()
            .is_none_or(|c| c == '{')
    };
    if first.is_some_and(is_json) {
        let (profile, entries) = (None, of_json(text)?);
        return Ok(vec![Section { profile, entries }]);
    }
    let (mut all, mut section, mut table) = (Vec::new(), Section::default(), None::<Table>);
    for (text, line) in text.lines().zip(1..) {
        let is_row = table.as_ref().is_some_and(|table| text.starts_with(table.delimiter));
        if let Some(rest) = text.trim_start().strip_prefix('[') {
            let (heading, _) = rest.split_once(']').ok_or(line)?;
            all.push(std::mem::take(&mut section));
            section.profile = Some(heading.trim().trim_start_matches("profile ").trim().to_owned());
        } else if has_content(text) && (is_row || !is_comment(text)) {
            if let Some(table) = &table {
                section.entries.extend(table.row(text, line));
            } else {
                table = Table::of_header(text, &is_secret);
                if table.is_none() {
                    section.entries.extend(assignments(text, line));
                }
            }
        }
    }
    all.push(section);
    Ok(all)
}

/// The members of all objects. Unlike a JSON parser, it keeps their lines, and both members of one name.
fn of_json(text: &str) -> Result<Vec<KeyField>, usize> {
    let string = r#""(?:[^"\\]|\\.)*""#;
    let member = Regex::new(&format!(r#"({string})(?:\s*:\s*({string}|[\w.+-]+))?"#)).expect("a valid pattern");
    let lines = text.lines().map(|line| if is_comment(line) { "" } else { line });
    let text = Vec::from_iter(lines).join("\n");
    let outside_strings = member.replace_all(&text, "");
    if outside_strings.contains('"') || outside_strings.matches('{').count() != outside_strings.matches('}').count() {
        return Err(text.trim_end().lines().count());
    }
    let (mut entries, mut line, mut counted) = (Vec::new(), 1, 0);
    for found in member.captures_iter(&text) {
        let Some(value) = found.get(2).filter(|value| value.as_str() != "null") else {
            continue;
        };
        line += text[counted..value.start()].matches('\n').count();
        counted = value.start();
        let value = match value.as_str().starts_with('"') {
            true => serde_json::from_str(value.as_str()).ok(),
            false => Some(value.as_str().to_owned()),
        };
        // The name in the responses of AWS's credential endpoints. In other files it may be any program's token.
        let name = if &found[1] == "\"Token\"" {
            "SessionToken"
        } else {
            &found[1]
        };
        entries.push(KeyField::new(name, value.as_deref(), line));
    }
    Ok(entries)
}

/// A line of `NAME=VALUE` or `NAME: VALUE`. A shell's line may have several.
fn assignments(text: &str, line: usize) -> Vec<KeyField> {
    let (mut entries, mut rest, mut is_shell) = (Vec::new(), text.trim(), false);
    while has_content(rest) && !rest.starts_with('#') {
        for command in ["export ", "$env:", "set "] {
            if rest
                .get(..command.len())
                .is_some_and(|start| start.eq_ignore_ascii_case(command))
            {
                // The value of Windows's `set` is the rest of the line.
                (rest, is_shell) = (&rest[command.len()..], command != "set ");
            }
        }
        let Some((name, after)) = rest.split_once(['=', ':']) else {
            entries.push(KeyField::new("", Some(rest), line));
            break;
        };
        let split = split_value(name, after.trim_start(), is_shell);
        entries.push(KeyField::new(name, split.map(|(value, _)| value), line));
        rest = split.map_or("", |(_, tail)| tail.trim_start());
        if rest.starts_with(';') && !is_shell {
            break;
        }
        rest = rest.trim_start_matches([' ', '\t', ';', ',', '&']);
    }
    entries
}

/// A value without its quotes, and the text after it.
fn split_value<'a>(name: &str, text: &'a str, is_shell: bool) -> Option<(&'a str, &'a str)> {
    let is_separate = |(_, tail): &(&str, &str)| tail.is_empty() || tail.starts_with([' ', '\t', ';', ',', '#']);
    // Windows has `set "NAME=VALUE"`.
    if name.matches('"').count() == 1 {
        return text.split_once('"').filter(is_separate);
    }
    if let Some(quote) = text.chars().next().filter(|c| ['"', '\''].contains(c)) {
        return text[1..].split_once(quote).filter(is_separate);
    }
    let ends: &[&str] = if is_shell {
        &[" ", "\t", ";"]
    } else {
        &[" #", "\t#", " ;", "\t;"]
    };
    let end = ends.iter().filter_map(|end| text.find(end)).min();
    let (value, tail) = text.split_at(end.unwrap_or(text.len()));
    let is_variable = name.starts_with("AWS_");
    Some((value.strip_suffix(';').filter(|_| is_variable).unwrap_or(value), tail))
}

/// The header of a CSV file.
struct Table {
    delimiter: char,
    columns: Vec<String>,
}

impl Table {
    fn of_header(text: &str, is_secret: impl Fn(&str) -> bool) -> Option<Self> {
        [',', ';', '\t'].into_iter().find_map(|delimiter| {
            let mut columns = Vec::from_iter(cells(text, delimiter)?.iter().map(|cell| plain(cell)));
            while columns.pop_if(|last| last.is_empty()).is_some() {}
            let is_header = columns.len() > 1 && !text.contains(['=', ':']) && columns.iter().any(|c| is_secret(c));
            is_header.then_some(Self { delimiter, columns })
        })
    }

    fn row(&self, text: &str, line: usize) -> Vec<KeyField> {
        let cells = cells(text, self.delimiter).unwrap_or_default();
        if cells.iter().skip(1).all(|cell| cell.trim().is_empty()) && !cells.is_empty() {
            return vec![KeyField::new("", Some(text), line)];
        }
        // With another number of cells, the keys may be in other columns.
        let fits = (cells.get(self.columns.len()..)).is_some_and(|more| more.iter().all(|c| c.trim().is_empty()));
        let value = |index: usize| fits.then(|| cells[index].as_str());
        let columns = self.columns.iter().enumerate();
        columns
            .map(|(index, name)| KeyField::new(name, value(index), line))
            .collect()
    }
}

/// The cells of a row, as in RFC 4180; `None` if a quote is not closed.
fn cells(text: &str, delimiter: char) -> Option<Vec<String>> {
    let (mut cells, mut cell, mut is_quoted) = (Vec::new(), String::new(), false);
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '"' if is_quoted && chars.next_if_eq(&'"').is_some() => cell.push('"'),
            '"' if is_quoted || cell.trim().is_empty() => is_quoted = !is_quoted,
            _ if c == delimiter && !is_quoted => cells.push(std::mem::take(&mut cell)),
            _ => cell.push(c),
        }
    }
    cells.push(cell);
    (!is_quoted).then_some(cells)
}

/// The parts of Azure's connection string. They may be on lines of their own.
pub(super) fn connection_string(text: &str) -> Vec<KeyField> {
    // A shell's command, and the variable or JSON member that holds the string.
    let lead = r#"(?i)^\s*(export |set |\$env:)?([^=;]*connection_?string"?\s*[=:])?"#;
    let lead = Regex::new(lead).expect("a valid pattern");
    let mut entries = Vec::new();
    for (text, line) in text.lines().zip(1..).filter(|(text, _)| !is_comment(text)) {
        let text = lead.replace(text.split(" #").next().unwrap_or_default(), "");
        for part in text.split(';').filter(|part| has_content(part)) {
            let (name, value) = part.split_once('=').unwrap_or(("", part));
            let value = value.trim_start().trim_start_matches(['"', '\'']);
            entries.push(KeyField::new(name, value.split(['"', '\'']).next(), line));
        }
    }
    entries
}

//! Tables for people, JSON for scripts.

use clap::ValueEnum;
use millrace_client::requests::terminal::escaped;
use serde::Serialize;
use unicode_width::UnicodeWidthStr;

/// Form of what a command prints.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, ValueEnum)]
pub enum Output {
    /// For people.
    #[default]
    Text,
    /// For scripts. The guide to the command line describes the fields.
    Json,
}

/// The text of something that a command shows.
pub fn show<T: Serialize>(output: Output, shown: &T, as_text: impl FnOnce(&T) -> String) -> String {
    match output {
        Output::Text => as_text(shown),
        Output::Json => {
            let json = serde_json::to_string_pretty(shown);
            json.expect("names are texts, and numbers are finite") + "\n"
        }
    }
}

/// Reports a command's result: `facts` for scripts, `text` for people.
pub fn report(output: Output, facts: &impl Serialize, text: String) -> String {
    show(output, facts, |_| text)
}

/// A table with a header, and a line for each row whatever its cells hold. Columns of numbers are
/// aligned to the right.
pub fn table<const N: usize>(head: [&str; N], rows: &[[String; N]]) -> String {
    let rows: Vec<_> = (rows.iter())
        .map(|row| row.each_ref().map(|cell| escaped(cell)))
        .collect();
    let width = |column: usize| {
        let cells = rows.iter().map(|row| row[column].width());
        cells.max().unwrap_or(0).max(head[column].width())
    };
    let is_number = |column: usize| {
        rows.iter()
            .all(|row| row[column].parse::<f64>().is_ok() || row[column] == "-")
    };
    let columns: [(usize, bool); N] = std::array::from_fn(|column| (width(column), is_number(column)));
    let line = |cells: [&str; N]| {
        let cells = cells.iter().zip(columns).map(|(cell, (width, is_number))| {
            let padding = " ".repeat(width - cell.width());
            if is_number {
                format!("{padding}{cell}")
            } else {
                format!("{cell}{padding}")
            }
        });
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned() + "\n"
    };
    let rows = rows.iter().map(|row| line(row.each_ref().map(AsRef::as_ref)));
    line(head) + &rows.collect::<String>()
}

/// A number or another thing that may be missing.
pub fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |v| v.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_aligned_to_the_right() {
        let row = |name: &str, count: &str| [name.to_owned(), count.to_owned()];
        assert_eq!(
            table(["topic", "n"], &[row("a", "10"), row("größer", "-")]),
            "topic    n\na       10\ngrößer   -\n"
        );
    }

    #[test]
    fn a_cell_is_as_wide_as_a_terminal_shows_it() {
        let row = |name: &str| [name.to_owned(), "1".to_owned()];
        assert_eq!(
            table(["user", "n"], &[row("注文者"), row("e\u{301}")]),
            "user    n\n注文者  1\ne\u{301}       1\n"
        );
    }
}

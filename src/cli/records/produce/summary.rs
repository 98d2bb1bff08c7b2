//! What became of the lines of `produce`.

use std::{collections::BTreeMap, fmt};

use bytestring::ByteString;
use millrace_client::producer::Receipt;
use serde::{Serialize, Serializer};

/// Ranges of lines that a message lists. The JSON has all.
const RANGES_SHOWN: usize = 10;

/// Takes the outcome of each record, in the order of their lines.
#[derive(Default, Serialize)]
pub(super) struct Summary {
    /// Records that were acknowledged.
    pub(super) records: u64,
    written_lines: Vec<LineRange>,
    /// Lines that were sent without a response, so the log may have them.
    uncertain_lines: Vec<LineRange>,
    #[serde(serialize_with = "values")]
    partitions: BTreeMap<(usize, i32), ProducedPartition>,
    pub(super) error: Option<String>,
    /// The last line that was noted.
    #[serde(skip)]
    line: u64,
}

/// An inclusive range of lines. Blank lines in it or just before it belong to it.
#[derive(Serialize)]
struct LineRange {
    first: u64,
    last: u64,
}

#[derive(Serialize)]
struct ProducedPartition {
    topic: String,
    partition: i32,
    records: u64,
    first_offset: Option<i64>,
    last_offset: Option<i64>,
}

fn values<S: Serializer>(map: &BTreeMap<(usize, i32), ProducedPartition>, out: S) -> Result<S::Ok, S::Error> {
    out.collect_seq(map.values())
}

impl Summary {
    /// `topic` is a number that stands for the topic, and its name.
    pub(super) fn note_written(&mut self, line: u64, topic: (usize, &ByteString), receipt: Receipt) {
        self.records += 1;
        extend(&mut self.written_lines, &mut self.line, line);
        let partition = self.partitions.entry((topic.0, receipt.partition));
        let partition = partition.or_insert_with(|| ProducedPartition {
            topic: topic.1.to_string(),
            partition: receipt.partition,
            records: 0,
            first_offset: receipt.offset,
            last_offset: None,
        });
        partition.records += 1;
        partition.last_offset = receipt.offset;
    }

    pub(super) fn note_uncertain(&mut self, line: u64) {
        extend(&mut self.uncertain_lines, &mut self.line, line);
    }

    pub(super) fn note_unwritten(&mut self, line: u64) {
        self.line = line;
    }
}

/// Adds the lines after `previous` up to `line`.
fn extend(ranges: &mut Vec<LineRange>, previous: &mut u64, line: u64) {
    match ranges.last_mut() {
        Some(range) if range.last == *previous => range.last = line,
        _ => ranges.push(LineRange {
            first: *previous + 1,
            last: line,
        }),
    }
    *previous = line;
}

/// The ranges as the subject of a sentence, and whether that is one line.
fn listed(ranges: &[LineRange]) -> (String, bool) {
    let shown = ranges
        .iter()
        .take(RANGES_SHOWN)
        .map(|LineRange { first, last }| match first == last {
            true => first.to_string(),
            false => format!("{first} to {last}"),
        });
    let mut list = shown.collect::<Vec<_>>().join(", ");
    if let Some(last) = ranges.last().filter(|_| ranges.len() > RANGES_SHOWN) {
        list += &format!(" and more up to line {} (--output json lists all)", last.last);
    }
    match ranges {
        [range] if range.first == range.last => (format!("line {list}"), true),
        _ => (format!("lines {list}"), false),
    }
}

/// The end of an error message.
impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} records were acknowledged: ", self.records)?;
        if !self.written_lines.is_empty() {
            let (lines, is_one) = listed(&self.written_lines);
            write!(f, "{lines} {} written, ", if is_one { "was" } else { "were" })?;
        }
        if !self.uncertain_lines.is_empty() {
            write!(f, "{} may have been written, ", listed(&self.uncertain_lines).0)?;
        }
        f.write_str(match (&self.written_lines[..], &self.uncertain_lines[..]) {
            ([], []) => "no line was written",
            ([LineRange { first: 1, .. }], []) => "and no later line",
            _ => "and no other line",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The message for lines that are written (w), uncertain (?), not written (-) or blank.
    fn message(outcomes: &str) -> String {
        let mut summary = Summary::default();
        for (line, outcome) in (1..).zip(outcomes.chars()) {
            match outcome {
                'w' => extend(&mut summary.written_lines, &mut summary.line, line),
                '?' => summary.note_uncertain(line),
                '-' => summary.note_unwritten(line),
                _ => {}
            }
        }
        summary.to_string().split_once(": ").expect("a count").1.to_owned()
    }

    #[test]
    fn the_message_accounts_for_every_line() {
        assert_eq!(message("--"), "no line was written");
        assert_eq!(message("w-"), "line 1 was written, and no later line");
        assert_eq!(message(" w w-"), "lines 1 to 4 were written, and no later line");
        assert_eq!(message("-w"), "line 2 was written, and no other line");
        assert_eq!(
            message("ww-w??"),
            "lines 1 to 2, 4 were written, lines 5 to 6 may have been written, and no other line"
        );
        assert!(message(&"w-".repeat(12)).contains("17, 19 and more up to line 23 "));
    }
}

//! Prints a record as Kafka's console consumer does.

use std::{
    collections::BTreeSet,
    io::{self, Write},
};

use millrace_client::consumer::Record;

use crate::text::Encoding;

/// What can be printed of a record, in the order of the output.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Column {
    Timestamp,
    Partition,
    Offset,
    Headers,
    Key,
    Value,
}

/// The properties of Kafka's `DefaultMessageFormatter`.
pub struct Formatter {
    pub columns: Vec<Column>,
    /// Between any two columns.
    pub key_separator: String,
    pub line_separator: String,
    pub headers_separator: String,
    pub null_literal: String,
    /// The topics whose timestamps the broker sets.
    pub log_append_topics: BTreeSet<String>,
}

impl Formatter {
    pub(super) fn write(&self, out: &mut Vec<u8>, record: &Record<'_>, encoding: Encoding) -> io::Result<()> {
        let or_null = |bytes: Option<&[u8]>, out: &mut Vec<u8>| {
            encoding.write(out, bytes.unwrap_or(self.null_literal.as_bytes()))
        };
        for (index, column) in self.columns.iter().enumerate() {
            match column {
                Column::Timestamp if self.log_append_topics.contains(record.topic()) => {
                    write!(out, "LogAppendTime:{}", record.timestamp())?;
                }
                Column::Timestamp => write!(out, "CreateTime:{}", record.timestamp())?,
                Column::Partition => write!(out, "Partition:{}", record.partition())?,
                Column::Offset => write!(out, "Offset:{}", record.offset())?,
                Column::Headers if record.headers().next().is_none() => out.extend_from_slice(b"NO_HEADERS"),
                Column::Headers => {
                    for (position, (name, value)) in record.headers().enumerate() {
                        if position > 0 {
                            out.extend_from_slice(self.headers_separator.as_bytes());
                        }
                        encoding.write(out, name)?;
                        out.push(b':');
                        or_null(value, out)?;
                    }
                }
                Column::Key => or_null(record.key(), out)?,
                Column::Value => or_null(record.value(), out)?,
            }
            let is_last = index + 1 == self.columns.len();
            let separator = if is_last {
                &self.line_separator
            } else {
                &self.key_separator
            };
            out.extend_from_slice(separator.as_bytes());
        }
        Ok(())
    }
}

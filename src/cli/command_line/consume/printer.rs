//! Formats records for standard output.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Write},
    os::fd::AsFd,
    time::Duration,
};

use base64::prelude::{BASE64_STANDARD, Engine};
use millrace_client::consumer::{Position, Record};
use rustix::{
    event::{self, PollFd, PollFlags, Timespec},
    io::Errno,
};
use serde::Serialize;

use crate::{
    cli::command_line::text::{Fields, Format},
    client::ClientError,
};

/// Prints records to standard output.
pub(super) struct Printer {
    /// Standard output, without a buffer.
    pub(super) stdout: File,
    /// What is not written yet.
    pub(super) out: Vec<u8>,
    /// Positions after the records in it.
    pub(super) ends: BTreeMap<i32, Position>,
    /// `None` for JSON.
    format: Option<Format>,
    /// How many may still be printed.
    pub(super) left: u64,
}

/// A record as JSON. What is not UTF-8 is null, and there in Base64.
#[derive(Serialize)]
struct JsonRecord<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    timestamp: i64,
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    value: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    headers: Vec<JsonHeader<'a>>,
}

#[derive(Serialize)]
struct JsonHeader<'a> {
    key: std::borrow::Cow<'a, str>,
    value: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
}

/// Bytes as text, or else in Base64.
fn as_json(bytes: Option<&[u8]>) -> (Option<&str>, Option<String>) {
    match bytes.map(|b| str::from_utf8(b).map_err(|_| BASE64_STANDARD.encode(b))) {
        None => (None, None),
        Some(Ok(text)) => (Some(text), None),
        Some(Err(base64)) => (None, Some(base64)),
    }
}

fn json_header<'a>((name, value): (&'a [u8], Option<&'a [u8]>)) -> JsonHeader<'a> {
    let (value, value_base64) = as_json(value);
    JsonHeader {
        key: String::from_utf8_lossy(name),
        value,
        value_base64,
    }
}

impl Printer {
    pub(super) fn new(format: Option<Format>, left: u64) -> Result<Self, ClientError> {
        Ok(Self {
            stdout: io::stdout().as_fd().try_clone_to_owned().map_err(output_failed)?.into(),
            out: Vec::new(),
            ends: BTreeMap::new(),
            format,
            left,
        })
    }

    /// Whether standard output takes more within this time.
    pub(super) fn is_ready(&self, within: Duration) -> io::Result<bool> {
        Ok(!self.wait_for(PollFlags::OUT, within)?.is_empty())
    }

    /// Whether the reader of standard output is gone.
    pub(super) fn is_closed(&self) -> io::Result<bool> {
        let events = self.wait_for(PollFlags::empty(), Duration::ZERO)?;
        Ok(events.intersects(PollFlags::ERR | PollFlags::HUP))
    }

    fn wait_for(&self, events: PollFlags, within: Duration) -> io::Result<PollFlags> {
        let mut output = [PollFd::new(&self.stdout, events)];
        let timeout = Timespec::try_from(within).expect("a short time");
        match event::poll(&mut output, Some(&timeout)) {
            Ok(_) => Ok(output[0].revents()),
            Err(Errno::INTR) => Ok(PollFlags::empty()),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) fn print(&mut self, record: &Record<'_>) -> io::Result<()> {
        self.left -= 1;
        self.ends.insert(record.partition(), record.position());
        let (topic, partition, offset, timestamp) =
            (record.topic(), record.partition(), record.offset(), record.timestamp());
        if let Some(format) = &self.format {
            let fields = Fields {
                topic,
                partition,
                offset,
                timestamp,
                key: record.key(),
                value: record.value(),
            };
            return format.write_fields(&mut self.out, &fields);
        }
        let (key, key_base64) = as_json(record.key());
        let (value, value_base64) = as_json(record.value());
        let json = JsonRecord {
            topic,
            partition,
            offset,
            timestamp,
            key,
            key_base64,
            value,
            value_base64,
            headers: record.headers().map(json_header).collect(),
        };
        serde_json::to_writer(&mut self.out, &json)?;
        self.out.write_all(b"\n")
    }
}

pub(super) fn output_failed(source: io::Error) -> ClientError {
    ClientError::Stream {
        stream: "standard output",
        source,
    }
}

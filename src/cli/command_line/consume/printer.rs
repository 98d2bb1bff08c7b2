//! Formats records for standard output.

use std::{
    fs::File,
    io::{self, IsTerminal, Write},
    os::fd::AsFd,
    time::Duration,
};

use millrace_client::consumer::{Offsets, Record};
use rustix::{
    event::{self, PollFd, PollFlags, Timespec},
    io::Errno,
};

use crate::{
    cli::command_line::{
        meter::Meter,
        record_json::JsonRecord,
        text::{Encoding, Fields, Format},
    },
    client::ClientError,
};

/// Prints records to standard output.
pub(super) struct Printer {
    /// Standard output, without a buffer.
    pub(super) stdout: File,
    /// What is not written yet.
    pub(super) out: Vec<u8>,
    /// Positions after the records in it.
    pub(super) ends: Offsets,
    /// `None` for JSON.
    format: Option<Format>,
    encoding: Encoding,
    /// How many may still be printed.
    pub(super) left: u64,
    /// How many were printed.
    pub(super) count: u64,
}

impl Printer {
    pub(super) fn new(format: Option<Format>, left: u64) -> Result<Self, ClientError> {
        Ok(Self {
            stdout: io::stdout().as_fd().try_clone_to_owned().map_err(output_failed)?.into(),
            out: Vec::new(),
            ends: Offsets::new(),
            format,
            encoding: match io::stdout().is_terminal() {
                true => Encoding::Escaped,
                false => Encoding::Raw,
            },
            left,
            count: 0,
        })
    }

    /// Progress is shown only while records go to a file. A terminal shows them, and so may the
    /// reader of a pipe.
    pub(super) fn meter(&self, total: Option<u64>) -> Meter {
        Meter::new(self.stdout.metadata().is_ok_and(|it| it.is_file()), total)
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
        self.count += 1;
        match self.ends.get_mut(record.topic_partition()) {
            Some(end) => *end = record.position(),
            None => _ = self.ends.insert(record.topic_partition().clone(), record.position()),
        }
        if let Some(format) = &self.format {
            let fields = Fields {
                topic: record.topic(),
                partition: record.partition(),
                offset: record.offset(),
                timestamp: record.timestamp(),
                key: record.key(),
                value: record.value(),
                headers: record.headers(),
            };
            return format.write_fields(&mut self.out, &fields, self.encoding);
        }
        let json = JsonRecord::of(record);
        match self.encoding {
            Encoding::Raw => serde_json::to_writer(&mut self.out, &json)?,
            // JSON escapes only the control characters below U+0020.
            Encoding::Escaped => self.encoding.write(&mut self.out, &serde_json::to_vec(&json)?)?,
        }
        self.out.write_all(b"\n")
    }
}

pub(super) fn output_failed(source: io::Error) -> ClientError {
    ClientError::Stream {
        stream: "standard output",
        source,
    }
}

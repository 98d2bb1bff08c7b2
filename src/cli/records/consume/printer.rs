//! Formats records for standard output.

use std::{
    fs::File,
    io::{self, IsTerminal, Write},
    os::fd::AsFd,
    time::Duration,
};

use millrace_client::{
    consumer::{Offsets, Record},
    requests::ClientError,
};
use millrace_values::KeyOrValue;
use rustix::{
    event::{self, PollFd, PollFlags, Timespec},
    io::Errno,
};

use super::{
    decoding::{Decoded, Decoding, Label},
    finder::Finder,
    formatter::Formatter,
};
use crate::{
    meter::Meter,
    record_json::JsonRecord,
    text::{Encoding, Fields, Format},
};

/// Bytes of printed records from which the output is written.
pub(super) const OUTPUT_BYTES: usize = 32 << 10;
/// Records with other keys after which the output is written, however short it is.
const SKIPPED_MAX: u32 = 1 << 16;

/// How a record is printed.
pub(super) enum Form {
    Json,
    Text(Format),
    Kafka(Formatter),
    /// The default of a terminal, which has the type before a decoded value.
    Labelled {
        plain: Format,
        decoded: Format,
    },
}

/// Prints records to standard output.
pub(super) struct Printer {
    /// Standard output, without a buffer.
    pub(super) stdout: File,
    /// What is not written yet.
    pub(super) out: Vec<u8>,
    /// The positions after the buffered records.
    pub(super) ends: Offsets,
    form: Form,
    encoding: Encoding,
    /// `None` if the stored bytes are printed.
    decoding: Option<Decoding>,
    key: Decoded,
    value: Decoded,
    /// Chooses the records that are printed; `None` for all.
    pub(super) finder: Option<Finder>,
    /// Records that the finder has refused since the output was last due.
    skipped: u32,
    /// How many may still be printed.
    pub(super) left: u64,
    /// The number of printed records.
    pub(super) count: u64,
}

impl Printer {
    pub(super) fn new(form: Form, decoding: Option<Decoding>, left: u64) -> Result<Self, ClientError> {
        Ok(Self {
            stdout: io::stdout().as_fd().try_clone_to_owned().map_err(output_failed)?.into(),
            out: Vec::new(),
            ends: Offsets::new(),
            form,
            decoding,
            key: Decoded::default(),
            value: Decoded::default(),
            encoding: match io::stdout().is_terminal() {
                true => Encoding::Escaped,
                false => Encoding::Raw,
            },
            finder: None,
            skipped: 0,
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

    /// Whether it is time to write the output.
    pub(super) fn is_due(&mut self) -> bool {
        let is_due = self.out.len() >= OUTPUT_BYTES || self.skipped >= SKIPPED_MAX;
        if is_due {
            self.skipped = 0;
        }
        is_due
    }

    /// Whether [`Self::print`] prints a record.
    pub(super) fn wants(&mut self, record: &Record<'_>) -> bool {
        self.finder.as_mut().is_none_or(|finder| finder.has_key(record))
    }

    pub(super) fn print(&mut self, record: &Record<'_>) -> io::Result<()> {
        if !self.wants(record) {
            self.skipped += 1;
            return Ok(());
        }
        self.left -= 1;
        self.count += 1;
        match self.ends.get_mut(record.topic_partition()) {
            Some(end) => *end = record.position(),
            None => _ = self.ends.insert(record.topic_partition().clone(), record.position()),
        }
        self.decode(record);
        let format = match &self.form {
            Form::Json => return self.print_json(record),
            Form::Kafka(formatter) => return formatter.write(&mut self.out, record, self.encoding),
            Form::Labelled { decoded, .. } if self.value.json().is_some() => decoded,
            Form::Text(format) | Form::Labelled { plain: format, .. } => format,
        };
        let fields = Fields {
            topic: record.topic(),
            partition: record.partition(),
            offset: record.offset(),
            timestamp: record.timestamp(),
            key: self.key.json().or(record.key()),
            value: self.value.json().or(record.value()),
            key_type: &self.key.label,
            value_type: &self.value.label,
            headers: record.headers(),
        };
        format.write(&mut self.out, &fields, self.encoding)
    }

    /// Decodes only the parts that are printed.
    fn decode(&mut self, record: &Record<'_>) {
        let Some(decoding) = &mut self.decoding else { return };
        let (has_key, has_value, label) = match &self.form {
            Form::Json => (true, true, Label::Json),
            Form::Kafka(_) => return,
            Form::Text(format) | Form::Labelled { decoded: format, .. } => {
                let label = if format.has_type() { Label::Text } else { Label::None };
                (format.has_key(), format.has_value(), label)
            }
        };
        if has_key {
            decoding.decode(record, KeyOrValue::Key, label, &mut self.key);
        }
        if has_value {
            decoding.decode(record, KeyOrValue::Value, label, &mut self.value);
        }
    }

    fn print_json(&mut self, record: &Record<'_>) -> io::Result<()> {
        let (start, out) = (self.out.len(), &mut self.out);
        serde_json::to_writer(&mut *out, &JsonRecord::of(record))?;
        // The objects are opened again, because serde would parse the decoded JSON to embed it.
        out.pop();
        for (name, decoded) in [("key", &self.key), ("value", &self.value)] {
            if let Some(json) = decoded.json() {
                write!(out, r#","{name}_decoded":"#)?;
                out.extend_from_slice(&decoded.label);
                out.pop();
                out.extend_from_slice(br#","json":"#);
                out.extend_from_slice(json);
                out.push(b'}');
            } else if let Some(error) = &decoded.error {
                write!(out, r#","{name}_decoded":{}"#, serde_json::json!({ "error": error }))?;
            }
        }
        out.push(b'}');
        // JSON escapes only the control characters below U+0020.
        if self.encoding == Encoding::Escaped {
            let line = out.split_off(start);
            self.encoding.write(out, &line)?;
        }
        out.write_all(b"\n")
    }
}

pub(super) fn output_failed(source: io::Error) -> ClientError {
    ClientError::Stream {
        stream: "standard output",
        source,
    }
}

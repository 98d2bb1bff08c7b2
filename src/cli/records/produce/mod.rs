//! `millrace produce`: a record for each line of standard input.
//!
//! [`sending`] makes records of the lines, [`writing`] follows them until they are acknowledged, and
//! [`summary`] says which were written. [`encoding`] turns JSON into the formats of registered schemas.

mod encoding;
mod limits;
mod line_reader;
mod sending;
mod summary;
mod writing;

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc::{self, SyncSender},
    },
    thread,
};

use bytes::Bytes;
use clap::{ValueEnum, error::ErrorKind};
use millrace_cli_common::{
    at::At,
    output::{Output, show},
    properties::name_and_value,
};
use millrace_client::{
    producer::Compression,
    requests::{ClientError, Target, tell, terminal},
};

pub use self::line_reader::LineReader;
use self::{
    encoding::{EncodeOptions, Encoding},
    line_reader::take_until,
    sending::Sending,
};
use super::{
    lines::{Block, Lines},
    schema_source::{self, SchemaSource},
    signals::stop_on_signals,
    text::unescape,
};

/// Blocks that are read ahead.
const BLOCKS: usize = 16;

/// `millrace produce`
#[derive(clap::Args)]
pub struct Produce {
    #[command(flatten)]
    options: ProduceOptions,
    /// The cluster.
    #[command(flatten)]
    at: At,
}

#[derive(clap::Args, Default)]
struct ProduceOptions {
    /// Name of the topic.
    #[arg(required_unless_present = "keep_topic")]
    topic: Option<String>,
    /// Form of a line. With json it is an object as `consume --output json` writes it, whose key,
    /// value, headers and timestamp are kept.
    #[arg(long, value_enum, default_value_t)]
    input: Input,
    /// With --input json: write each record to the topic that its line names, instead of TOPIC.
    #[arg(long, conflicts_with = "topic")]
    keep_topic: bool,
    /// With --input json: write each record to the partition that its line names.
    #[arg(long, conflicts_with = "partition")]
    keep_partition: bool,
    /// With --input json: give the records the current time, in place of their old timestamps.
    #[arg(long)]
    new_timestamps: bool,
    /// Text between key and value, such as : or \t. A line without it is a value without a key.
    #[arg(long, value_name = "TEXT", value_parser = separator)]
    key_separator: Option<Bytes>,
    /// Header of every record. Can be given more than once.
    #[arg(long = "header", value_name = "KEY=VALUE", value_parser = name_and_value)]
    headers: Vec<(String, String)>,
    /// Partition for all records. Otherwise that of the key, as Java's clients choose it; records
    /// without a key go to one partition after the other, batch by batch.
    #[arg(long, value_name = "P", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Value that stands for null.
    #[arg(long, value_name = "TEXT")]
    null_as: Option<String>,
    /// Keep every byte but the line feed. Otherwise a carriage return at the end of a line and a byte
    /// order mark at its start are left out.
    #[arg(long)]
    raw: bool,
    /// Codec that batches are compressed with.
    #[arg(long, short = 'z', value_name = "CODEC", value_enum, default_value_t)]
    compression: Codec,
    /// Form of the output. With json it is a summary of what was written, also after a failure.
    #[arg(long, value_enum, default_value_t)]
    output: Output,
    #[command(flatten)]
    schemas: EncodeOptions,
    /// Replaces the options for lines of text.
    #[arg(skip)]
    reader: Option<LineReader>,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
enum Input {
    #[default]
    Text,
    Json,
}

#[derive(Clone, Copy, Default, ValueEnum)]
pub enum Codec {
    #[default]
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl From<Codec> for Compression {
    fn from(codec: Codec) -> Self {
        match codec {
            Codec::None => Self::None,
            Codec::Gzip => Self::Gzip,
            Codec::Snappy => Self::Snappy,
            Codec::Lz4 => Self::Lz4,
            Codec::Zstd => Self::Zstd,
        }
    }
}

fn separator(text: &str) -> Result<Bytes, String> {
    let bytes = unescape(text).map_err(|e| e.to_string())?;
    if bytes.is_empty() {
        return Err("it is empty".to_owned());
    }
    Ok(bytes)
}

impl Produce {
    /// Writes all lines, and waits until they are acknowledged.
    ///
    /// # Errors
    /// [`ClientError`]; lines before the failure may have been written.
    pub fn run(self) -> Result<(), ClientError> {
        if let Some(conflict) = self.options.conflict() {
            clap::Error::raw(ErrorKind::ArgumentConflict, format!("{conflict}\n")).exit();
        }
        let (target, properties) = self.at.target_and_properties()?;
        let encoding = self.options.encoding(&target, &properties)?;
        self.options.write(target, encoding)
    }
}

/// As `millrace produce`, with the lines of Kafka's console producer.
///
/// # Errors
/// As [`Produce::run`].
pub fn write_lines(target: Target, topic: String, reader: LineReader, compression: Codec) -> Result<(), ClientError> {
    let options = ProduceOptions {
        topic: Some(topic),
        reader: Some(reader),
        compression,
        ..ProduceOptions::default()
    };
    options.write(target, None)
}

impl ProduceOptions {
    fn encoding(
        &self,
        target: &Target,
        properties: &BTreeMap<String, String>,
    ) -> Result<Option<Encoding<'_>>, ClientError> {
        if !self.schemas.is_on() {
            return Ok(None);
        }
        let named = schema_source::registry(self.schemas.schema_registry.as_deref(), properties)?;
        Ok(Some(Encoding::new(&self.schemas, SchemaSource::of(named, target))))
    }

    fn write(&self, target: Target, encoding: Option<Encoding<'_>>) -> Result<(), ClientError> {
        let mut sending = Sending::new(self, target, encoding)?;
        let (sender, blocks) = mpsc::sync_channel(BLOCKS);
        // It may wait for input when this command ends.
        let stop = stop_on_signals().map_err(failed)?;
        let (is_stopped, input) = (Arc::clone(&stop), Lines::new(io::stdin(), self.raw));
        let reading = thread::spawn(move || read_blocks(input, &sender, &is_stopped));
        let written = sending.send_all(&blocks, &stop).and_then(|has_ended| {
            let is_whole = has_ended && reading.join().unwrap_or(false);
            // At a terminal a signal is a way to end.
            match is_whole || io::stdin().is_terminal() {
                true => Ok(()),
                false => Err(ClientError::Refused(
                    "a signal came before the end of the input".to_owned(),
                )),
            }
        });
        let (has_keys, mut summary) = sending.end();
        summary.error = written.err().map(|error| error.to_string());
        let printed = terminal::write(io::stdout(), &show(self.output, &summary, |_| String::new()));
        if let Some(error) = &summary.error {
            return Err(ClientError::Refused(format!("{error}; {summary}")));
        }
        if self.key_separator.is_some() && summary.records > 0 && !has_keys {
            tell("millrace: no line has the key separator, so the records have no keys");
        }
        if self.output == Output::Text && io::stderr().is_terminal() {
            tell(format_args!("{} records were acknowledged", summary.records));
        }
        match printed {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(ClientError::Refused(format!(
                "standard output failed: {error}; {summary}"
            ))),
            _ => Ok(()),
        }
    }

    /// Finds an option that conflicts with the input format. Clap's conflict rules cannot compare
    /// values.
    fn conflict(&self) -> Option<String> {
        if self.schemas.encode_key && self.input == Input::Text && self.key_separator.is_none() {
            return Some("--encode-key needs --key-separator or --input json".to_owned());
        }
        let options = [
            ("--key-separator", self.key_separator.is_some(), Input::Text),
            ("--null-as", self.null_as.is_some(), Input::Text),
            ("--raw", self.raw, Input::Text),
            ("--keep-topic", self.keep_topic, Input::Json),
            ("--keep-partition", self.keep_partition, Input::Json),
            ("--new-timestamps", self.new_timestamps, Input::Json),
        ];
        let (name, ..) = (options.into_iter()).find(|(_, is_given, input)| *is_given && *input != self.input)?;
        Some(match self.input {
            Input::Text => format!("{name} needs --input json"),
            Input::Json => format!("{name} cannot be used with --input json"),
        })
    }

    fn key_and_value<'a>(&self, line: &'a [u8]) -> (Option<&'a [u8]>, Option<&'a [u8]>) {
        let mut value = line;
        let key = (self.key_separator.as_deref()).and_then(|separator| take_until(&mut value, separator));
        let is_null = self.null_as.as_ref().is_some_and(|null| null.as_bytes() == value);
        (key, (!is_null).then_some(value))
    }
}

fn failed(source: io::Error) -> ClientError {
    ClientError::Stream {
        stream: "standard input",
        source,
    }
}

/// Reads lines until a signal comes. Returns whether the input has ended before.
fn read_blocks(mut input: Lines<io::Stdin>, to: &SyncSender<Block>, stop: &AtomicBool) -> bool {
    while !input.has_ended() && !stop.load(Ordering::Relaxed) {
        if to.send(input.read_block()).is_err() {
            return false;
        }
    }
    input.has_ended()
}

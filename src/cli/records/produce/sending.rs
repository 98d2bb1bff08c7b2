//! Makes a record of each line, and sends it to its topic.

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal},
    sync::{
        atomic::{AtomicBool, Ordering},
        mpsc::{Receiver, RecvTimeoutError},
    },
    time::Duration,
};

use bytestring::ByteString;
use millrace_broker::host::clock::now_ms;
use millrace_cli_common::requests::Cluster;
use millrace_client::{
    producer::Record,
    requests::{ClientError, Target, tell, terminal::escaped},
};
use rustix::fs::{self, FileType};

use super::{
    Input, ProduceOptions,
    encoding::Encoding,
    limits::{RecordLimits, Shape},
    line_reader::LineReader,
    summary::Summary,
    writing::Writing,
};
use crate::{
    lines::Block,
    meter::Meter,
    record_json::{self, Parsed},
};

/// Time between two looks whether a signal has come.
const LOOK: Duration = Duration::from_millis(100);
/// Kafka's limit for the name of a topic, bytes.
const TOPIC_BYTES_MAX: usize = 249;

pub(super) struct Sending<'a> {
    options: &'a ProduceOptions,
    /// The headers of `--header`.
    headers: Vec<(&'a [u8], Option<&'a [u8]>)>,
    target: Target,
    writing: Writing,
    encoding: Option<Encoding<'a>>,
    /// The topics so far, each with its number in `writing`.
    topics: BTreeMap<ByteString, (usize, RecordLimits)>,
    /// Number of the current line, from 1.
    line: u64,
    /// The time at which the current block was read.
    now_ms: i64,
    has_keys: bool,
    has_warned_of_timestamp: bool,
    has_warned_of_decoded: bool,
}

impl<'a> Sending<'a> {
    /// Fails at once if the cluster or the topic is not there. The producer would wait for them.
    pub(super) fn new(
        options: &'a ProduceOptions,
        target: Target,
        encoding: Option<Encoding<'a>>,
    ) -> Result<Self, ClientError> {
        let mut cluster = Cluster::connect(&target)?;
        let headers = options.headers.iter();
        let mut sending = Self {
            options,
            headers: headers
                .map(|(name, value)| (name.as_bytes(), Some(value.as_bytes())))
                .collect(),
            writing: Writing::new(&target, options.compression.into())?,
            target,
            encoding,
            topics: BTreeMap::new(),
            line: 0,
            now_ms: 0,
            has_keys: false,
            has_warned_of_timestamp: false,
            has_warned_of_decoded: false,
        };
        if let Some(topic) = &options.topic {
            sending.add_topic(&mut cluster, topic.as_str().into())?;
            if let Some(encoding) = sending.encoding.as_mut().filter(|_| options.input == Input::Text) {
                (encoding.prepare(topic)).map_err(|error| ClientError::Refused(error.to_string()))?;
            }
        }
        Ok(sending)
    }

    fn add_topic(&mut self, cluster: &mut Cluster, topic: ByteString) -> Result<(), ClientError> {
        match self.options.partition {
            Some(partition) => drop(cluster.partition(&topic, partition)?),
            None => drop(cluster.topic(&topic)?),
        }
        let limits = RecordLimits::of(cluster, &topic);
        let number = self.writing.add_topic(&topic)?;
        self.topics.insert(topic, (number, limits));
        Ok(())
    }

    /// Whether any record had a key, and what became of the lines.
    pub(super) fn end(self) -> (bool, Summary) {
        (self.has_keys, self.writing.into_summary())
    }

    /// Writes all blocks; after a signal those that were read before it. False if more may come.
    pub(super) fn send_all(&mut self, blocks: &Receiver<Block>, stop: &AtomicBool) -> Result<bool, ClientError> {
        let file = fs::fstat(io::stdin()).ok();
        let file = file.filter(|file| FileType::from_raw_mode(file.st_mode).is_file());
        let mut meter = Meter::new(!io::stdin().is_terminal(), file.map(|file| file.st_size as u64));
        let mut sent_bytes = 0;
        loop {
            self.writing.check()?;
            meter.update(|| (self.writing.acknowledged(), sent_bytes));
            let block = match blocks.recv_timeout(LOOK) {
                Ok(block) => block,
                Err(RecvTimeoutError::Timeout) if !stop.load(Ordering::Relaxed) => continue,
                Err(error) => return self.writing.finish().map(|()| error == RecvTimeoutError::Disconnected),
            };
            self.now_ms = now_ms();
            for line in block.lines() {
                self.line += 1;
                match (&self.options.reader, self.options.input) {
                    (Some(reader), _) => self.send_parts(reader, line)?,
                    (None, Input::Text) => self.send_text(line)?,
                    (None, Input::Json) => self.send_json(line)?,
                }
            }
            sent_bytes += block.bytes.len() as u64;
            if let Some(error) = block.error {
                self.writing.finish()?;
                return Err(ClientError::Refused(match self.options.input {
                    Input::Text if error.is_about_text() && self.options.reader.is_none() => {
                        format!("{error}, or keep its bytes with --raw")
                    }
                    _ => error.to_string(),
                }));
            }
        }
    }

    fn send_text(&mut self, line: &[u8]) -> Result<(), ClientError> {
        let options = self.options;
        let (key, value) = options.key_and_value(line);
        if self.encoding.is_some() {
            // A blank line is no JSON, and editors leave some.
            if key.is_none() && value.is_some_and(|value| value.trim_ascii().is_empty()) {
                return Ok(());
            }
            return self.send_parsed(Parsed {
                key: key.map(<[u8]>::to_vec),
                value: value.map(<[u8]>::to_vec),
                ..Parsed::default()
            });
        }
        let headers = std::mem::take(&mut self.headers);
        let shape = Shape {
            key,
            value,
            headers: &headers,
            age_ms: 0,
        };
        let topic = options.topic.as_deref().expect("only --keep-topic replaces it");
        let sent = self.send(topic, options.partition, self.now_ms, &shape);
        self.headers = headers;
        sent
    }

    fn send_parts(&mut self, reader: &LineReader, line: &[u8]) -> Result<(), ClientError> {
        let parts = reader
            .split(line)
            .map_err(|error| self.writing.refuse(self.line, error))?;
        let shape = Shape {
            key: parts.key,
            value: parts.value,
            headers: &parts.headers,
            age_ms: 0,
        };
        let topic = self.options.topic.as_deref().expect("a reader comes with a topic");
        self.send(topic, None, self.now_ms, &shape)
    }

    fn send_json(&mut self, line: &[u8]) -> Result<(), ClientError> {
        let number = self.line;
        let parsed = match record_json::parse(line, self.encoding.is_some()) {
            Ok(Some(parsed)) => parsed,
            Ok(None) => return Ok(()),
            Err(error) => {
                self.writing.finish()?;
                return Err(ClientError::Refused(format!("line {number} is malformed: {error}")));
            }
        };
        let has_decoded = parsed.key_decoded.is_some() || parsed.value_decoded.is_some();
        if has_decoded && self.encoding.is_none() && !std::mem::replace(&mut self.has_warned_of_decoded, true) {
            tell(format_args!(
                "millrace: line {number} has a decoded key or value, but its stored bytes are written: to write changes \
                 of the decoded JSON, add --encode"
            ));
        }
        self.send_parsed(parsed)
    }

    fn send_parsed(&mut self, mut parsed: Parsed) -> Result<(), ClientError> {
        let options = self.options;
        let number = self.line;
        let own_topic = parsed.topic.take();
        let Some(topic) = options.topic.as_deref().or(own_topic.as_deref()) else {
            return Err(self.writing.refuse(number, "it names no topic for --keep-topic"));
        };
        let partition = match (options.keep_partition, parsed.partition) {
            (true, None) => {
                return Err(self
                    .writing
                    .refuse(number, "it names no partition for --keep-partition"));
            }
            (true, named) => named,
            (false, _) => options.partition,
        };
        let is_new = !self.topics.contains_key(topic);
        if is_new {
            if !(1..=TOPIC_BYTES_MAX).contains(&topic.len()) || escaped(topic) != topic {
                return Err(self.writing.refuse(number, "its topic is no valid name"));
            }
            let added =
                Cluster::connect(&self.target).and_then(|mut cluster| self.add_topic(&mut cluster, topic.into()));
            added.map_err(|error| self.writing.refuse(number, error))?;
        }
        if let Some(encoding) = &mut self.encoding {
            (encoding.encode(topic, &mut parsed)).map_err(|error| self.writing.refuse(number, error))?;
        }
        let timestamp_ms = (parsed.timestamp_ms.filter(|_| !options.new_timestamps)).unwrap_or(self.now_ms);
        let own = parsed.headers.iter().map(|(name, value)| (&name[..], value.as_deref()));
        let headers: Vec<_> = own.chain(self.headers.iter().copied()).collect();
        let shape = Shape {
            key: parsed.key.as_deref(),
            value: parsed.value.as_deref(),
            headers: &headers,
            age_ms: self.now_ms.saturating_sub(timestamp_ms),
        };
        self.send(topic, partition, timestamp_ms, &shape)?;
        // The user may not be allowed to write to this topic, and other topics would continue.
        if is_new { self.writing.finish() } else { Ok(()) }
    }

    fn send(
        &mut self,
        topic: &str,
        partition: Option<i32>,
        time_ms: i64,
        shape: &Shape<'_>,
    ) -> Result<(), ClientError> {
        self.has_keys |= shape.key.is_some();
        let mut record = Record::nullable(topic, shape.value).binary_headers(shape.headers);
        record = shape.key.map_or(record, |key| record.key(key));
        record = partition.map_or(record, |partition| record.partition(partition));
        let (number, limits) = &self.topics[topic];
        self.writing.write(self.line, *number, record.timestamp_ms(time_ms))?;
        if limits.may_refuse(shape) {
            self.writing.finish()?;
        }
        if !self.has_warned_of_timestamp
            && let Some(warning) = limits.timestamp_warning(time_ms)
        {
            self.has_warned_of_timestamp = true;
            tell(format_args!(
                "millrace: the timestamp {time_ms} of line {} {warning}. --new-timestamps sets the current time; later \
                 lines are not checked",
                self.line
            ));
        }
        Ok(())
    }
}

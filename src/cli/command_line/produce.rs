//! `millrace produce`: a record for each line of standard input.

use std::{
    io::{self, IsTerminal},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc::{self, Receiver, RecvTimeoutError, SyncSender},
    },
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use bytestring::ByteString;

use super::{
    At,
    lines::{Block, Lines},
    name_and_value,
    signals::stop_on_signals,
    text::unescape,
};
use crate::client::{ClientError, Cluster, producer::Producer, records::Record, tell};

/// Blocks that are read ahead.
const BLOCKS: usize = 16;
/// Bytes that are written before the next ones are taken.
const ROUND_BYTES: usize = 4 << 20;
/// How long the first line of a round waits for more.
const LINGER: Duration = Duration::from_millis(5);
/// Time between two looks whether a signal has come.
const LOOK: Duration = Duration::from_millis(100);

/// `millrace produce`
#[derive(clap::Args)]
pub struct Produce {
    /// Name of the topic.
    topic: String,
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
    /// The cluster.
    #[command(flatten)]
    at: At,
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
        let topic = ByteString::from(self.topic.as_str());
        let mut cluster = Cluster::connect(&self.at.target()?)?;
        if let Some(partition) = self.partition {
            cluster.partition(&topic, partition)?;
        }
        let mut producer = Producer::new(cluster, topic)?;
        let (sender, blocks) = mpsc::sync_channel(BLOCKS);
        // It may wait for input when this command ends.
        let stop = stop_on_signals().map_err(failed)?;
        let (is_stopped, input) = (Arc::clone(&stop), Lines::new(io::stdin(), self.raw));
        let reading = thread::spawn(move || read_blocks(input, &sender, &is_stopped));
        let mut has_keys = false;
        let written = self.write_all(&mut producer, &blocks, &stop, &mut has_keys);
        // Each line is a record.
        let written = written.map_err(|error| match producer.refused() {
            Some(line) => ClientError::Refused(format!("line {line} is refused: {error}")),
            None => error,
        });
        let count = producer.acknowledged();
        match written {
            Err(error) if count > 0 => Err(ClientError::Refused(format!(
                "{error}; {count} records were acknowledged before"
            ))),
            Err(error) => Err(error),
            Ok(has_ended) => {
                let is_whole = has_ended && reading.join().unwrap_or(false);
                // At a terminal a signal is a way to end.
                if !is_whole && !io::stdin().is_terminal() {
                    return Err(ClientError::Refused(format!(
                        "a signal came before the end of the input; {count} records were acknowledged"
                    )));
                }
                if self.key_separator.is_some() && count > 0 && !has_keys {
                    tell("millrace: no line has the key separator, so the records have no keys");
                }
                if io::stderr().is_terminal() {
                    tell(format_args!("{count} records were acknowledged"));
                }
                Ok(())
            }
        }
    }

    /// Writes all blocks; after a signal those that were read before it. False if more may come.
    /// Sets `has_keys` at the first record with a key.
    fn write_all(
        &self,
        producer: &mut Producer,
        blocks: &Receiver<Block>,
        stop: &AtomicBool,
        has_keys: &mut bool,
    ) -> Result<bool, ClientError> {
        let headers: Vec<(Bytes, Option<Bytes>)> = (self.headers.iter().cloned())
            .map(|(name, value)| (name.into(), Some(value.into())))
            .collect();
        loop {
            let first = match blocks.recv_timeout(LOOK) {
                Ok(first) => first,
                Err(RecvTimeoutError::Timeout) if !stop.load(Ordering::Relaxed) => continue,
                Err(error) => return Ok(error == RecvTimeoutError::Disconnected),
            };
            let until = Instant::now() + LINGER;
            let (mut records, mut size, mut next) = (Vec::new(), 0, Some(first));
            while let Some(block) = next {
                size += block.bytes.len();
                self.add_records(&block, &headers, &mut records);
                if let Some(error) = block.error {
                    producer.write(records, self.partition)?;
                    return Err(ClientError::Refused(error.to_string()));
                }
                next = None;
                if size < ROUND_BYTES {
                    next = blocks
                        .recv_timeout(until.saturating_duration_since(Instant::now()))
                        .ok();
                }
            }
            *has_keys |= records.iter().any(|record| record.key.is_some());
            producer.write(records, self.partition)?;
        }
    }

    fn add_records(&self, block: &Block, headers: &[(Bytes, Option<Bytes>)], records: &mut Vec<Record>) {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        records.extend(block.lines().map(|line| {
            let separator = self.key_separator.as_deref();
            let found = separator.and_then(|s| Some((line.windows(s.len()).position(|part| part == s)?, s.len())));
            let (key, value) = match found {
                Some((at, len)) => (Some(block.bytes.slice_ref(&line[..at])), &line[at + len..]),
                None => (None, line),
            };
            let is_null = self.null_as.as_ref().is_some_and(|null| null.as_bytes() == value);
            Record {
                timestamp: since_1970.as_millis() as i64,
                key,
                value: (!is_null).then(|| block.bytes.slice_ref(value)),
                headers: headers.to_vec(),
            }
        }));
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

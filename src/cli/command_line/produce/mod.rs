//! `millrace produce`: a record for each line of standard input.

mod writing;

use std::{
    io::{self, IsTerminal},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc::{self, Receiver, RecvTimeoutError, SyncSender},
    },
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use bytestring::ByteString;
use millrace_client::producer::Record;

use self::writing::Writing;
use super::{
    At,
    lines::{Block, Lines},
    name_and_value,
    signals::stop_on_signals,
    text::unescape,
};
use crate::client::{ClientError, Cluster, tell};

/// Blocks that are read ahead.
const BLOCKS: usize = 16;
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
        let target = self.at.target()?;
        // The producer would wait for a cluster or a topic that is not there.
        let mut cluster = Cluster::connect(&target)?;
        match self.partition {
            Some(partition) => drop(cluster.partition(&topic, partition)?),
            None => drop(cluster.topic(&topic)?),
        }
        drop(cluster);
        let mut writing = Writing::new(&target, &topic)?;
        let (sender, blocks) = mpsc::sync_channel(BLOCKS);
        // It may wait for input when this command ends.
        let stop = stop_on_signals().map_err(failed)?;
        let (is_stopped, input) = (Arc::clone(&stop), Lines::new(io::stdin(), self.raw));
        let reading = thread::spawn(move || read_blocks(input, &sender, &is_stopped));
        let mut has_keys = false;
        let written = self.write_all(&mut writing, &blocks, &stop, &mut has_keys);
        let count = writing.acknowledged();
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
        writing: &mut Writing,
        blocks: &Receiver<Block>,
        stop: &AtomicBool,
        has_keys: &mut bool,
    ) -> Result<bool, ClientError> {
        let headers: Vec<(&str, Option<&[u8]>)> = (self.headers.iter())
            .map(|(name, value)| (name.as_str(), Some(value.as_bytes())))
            .collect();
        loop {
            writing.check()?;
            let block = match blocks.recv_timeout(LOOK) {
                Ok(block) => block,
                Err(RecvTimeoutError::Timeout) if !stop.load(Ordering::Relaxed) => continue,
                Err(error) => return writing.finish().map(|()| error == RecvTimeoutError::Disconnected),
            };
            let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            for line in block.lines() {
                let (key, value) = self.key_and_value(line);
                *has_keys |= key.is_some();
                let mut record = Record::nullable(&self.topic, value).headers(&headers);
                record = key.map_or(record, |key| record.key(key));
                record = self.partition.map_or(record, |partition| record.partition(partition));
                writing.write(record.timestamp_ms(since_1970.as_millis() as i64))?;
            }
            if let Some(error) = block.error {
                writing.finish()?;
                return Err(ClientError::Refused(error.to_string()));
            }
        }
    }

    fn key_and_value<'a>(&self, line: &'a [u8]) -> (Option<&'a [u8]>, Option<&'a [u8]>) {
        let separator = self.key_separator.as_deref();
        let found = separator.and_then(|s| Some((line.windows(s.len()).position(|part| part == s)?, s.len())));
        let (key, value) = match found {
            Some((at, len)) => (Some(&line[..at]), &line[at + len..]),
            None => (None, line),
        };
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

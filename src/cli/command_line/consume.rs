//! `millrace consume`: prints the records of a topic.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, Write},
    os::fd::AsFd,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use bytestring::ByteString;
use rustix::{
    event::{self, PollFd, PollFlags, Timespec},
    io::Errno,
};
use serde::Serialize;
use uuid::Uuid;

use super::{At, signals::stop_on_signals, text::Format};
use crate::{
    cli::output::Output,
    client::{
        ClientError, Cluster,
        attempts::{Attempts, PAUSE},
        cluster::PATIENCE,
        committed,
        consumer::Consumer,
        isolation::Isolation,
        member::Member,
        offsets::{self, Place},
        records::{self, Fetched, Record},
        tell,
    },
};

/// Time between commits.
const COMMIT: Duration = Duration::from_secs(1);
/// Time between looks for new partitions.
const REFRESH: Duration = Duration::from_secs(30);
/// How long a member without partitions waits for others to give some up.
const SHARING: Duration = Duration::from_secs(4);
/// Records are written out when they have so many bytes.
const OUTPUT_BYTES: usize = 32 << 10;
/// A member of a group writes in pieces that a pipe takes at once if it takes anything
/// (`PIPE_BUF`), bytes.
const PIECE_BYTES: usize = 4096;
/// How long the last commit is tried.
const LEAVING: Duration = Duration::from_secs(5);

/// `millrace consume`
#[derive(clap::Args)]
pub struct Consume {
    /// Name of the topic.
    topic: String,
    /// Join this consumer group, share the partitions with its other members, and commit the offsets
    /// of what was printed. If members come or go while nobody reads the output for 45 s, others
    /// print the last records again.
    #[arg(long, value_name = "GROUP", conflicts_with = "partition")]
    group: Option<String>,
    /// End after this many records.
    #[arg(long, value_name = "N")]
    max_messages: Option<u64>,
    /// Where to begin: beginning, end, an offset, or a time such as 2026-01-31T12:00:00Z. A partition
    /// without that offset begins at the nearest one that it has. With --group it counts where
    /// nothing is committed.
    #[arg(long, value_name = "PLACE", default_value = "beginning")]
    from: Place,
    /// Only this partition.
    #[arg(long, value_name = "P", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Wait for new records, instead of ending where the partitions ended at the start.
    #[arg(long)]
    follow: bool,
    /// With read_committed, records of aborted transactions are left out, and a partition ends before
    /// its oldest open transaction. With read_uncommitted all records are printed.
    #[arg(long, value_name = "LEVEL", default_value = "read_uncommitted")]
    isolation: Isolation,
    /// Form of the output. With json each line is an object.
    #[arg(long, value_enum, default_value_t)]
    output: Output,
    /// Form of a record as text: %t topic, %p partition, %o offset, %T timestamp in ms, %k key, %v
    /// value, %% a percent sign, and \n, \t and other escapes.
    #[arg(long, value_name = "FORMAT", default_value = r"%v\n")]
    format: Format,
    /// The cluster.
    #[command(flatten)]
    at: At,
}

impl Consume {
    /// Prints records until all are printed, a signal comes, or nobody reads the output any more.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn run(self) -> Result<(), ClientError> {
        let stop = stop_on_signals().map_err(|source| ClientError::Stream {
            stream: "waiting for signals",
            source,
        })?;
        let topic = ByteString::from(self.topic.as_str());
        let mut cluster = Cluster::connect(&self.at.target()?)?;
        let partitions: BTreeSet<i32> = match self.partition {
            Some(partition) => [cluster.partition(&topic, partition)?.partition_index].into(),
            None => cluster
                .topic(&topic)?
                .partitions
                .iter()
                .map(|p| p.partition_index)
                .collect(),
        };
        offsets::refuse_time_as_offset(&mut cluster, &topic, &partitions, self.from)?;
        let mut consumer = Consumer::new(cluster, topic.clone(), self.follow).with_isolation(self.isolation);
        // Before the ends are asked for, so that they are not taken for those of a later topic.
        consumer.find_leaders()?;
        let ends = if self.follow {
            None
        } else {
            Some(offsets::resolve_isolated(
                &mut consumer.cluster,
                &topic,
                &partitions,
                Place::End,
                self.isolation,
            )?)
        };
        let printer = Printer {
            stdout: io::stdout().as_fd().try_clone_to_owned().map_err(failed)?.into(),
            out: Vec::new(),
            ends: BTreeMap::new(),
            format: (self.output == Output::Text).then(|| self.format.clone()),
            topic: topic.clone(),
            left: self.max_messages.unwrap_or(u64::MAX),
        };
        let group = self.group.as_ref().map(|g| ByteString::from(g.as_str()));
        let mut reading = Reading {
            topic_id: consumer.topic_id(),
            consumer,
            member: group.clone().map(|g| Member::new(g, topic.clone())),
            group: group.unwrap_or_default(),
            topic,
            from: self.from,
            isolation: self.isolation,
            only: self.partition,
            partitions,
            late: BTreeSet::new(),
            ends,
            printer,
            printed: BTreeMap::new(),
            committed: BTreeMap::new(),
            committed_at: Instant::now(),
            uncommitted_since: None,
            begun: None,
            is_patient: self.follow,
            stop,
        };
        let ended = reading.run();
        let left = reading.leave();
        ended.and(left)
    }
}

/// The state of a running `consume`.
struct Reading {
    consumer: Consumer,
    member: Option<Member>,
    group: ByteString,
    topic: ByteString,
    /// Id of the topic that all offsets here belong to.
    topic_id: Uuid,
    from: Place,
    isolation: Isolation,
    /// The partition that was asked for, if not all were.
    only: Option<i32>,
    /// Those to read; with a group, those that members share.
    partitions: BTreeSet<i32>,
    /// Those of them that were added after the start. All their records are new.
    late: BTreeSet<i32>,
    ends: Option<BTreeMap<i32, i64>>,
    printer: Printer,
    /// Offsets after the records that were printed.
    printed: BTreeMap<i32, i64>,
    /// Those of them that are committed.
    committed: BTreeMap<i32, i64>,
    /// When a commit was last due.
    committed_at: Instant,
    /// Since when commits fail, or when the user was last told so.
    uncommitted_since: Option<Instant>,
    /// When the current partitions were assigned.
    begun: Option<Instant>,
    /// Whether to wait without end for brokers that are down.
    is_patient: bool,
    stop: Arc<AtomicBool>,
}

impl Reading {
    fn run(&mut self) -> Result<(), ClientError> {
        let mut refreshed = Instant::now();
        if !self.begin()? {
            return Ok(());
        }
        while !self.is_done() {
            let Some(found) = self.consumer.poll_batches(self.printer.stdout.as_fd())? else {
                return Ok(());
            };
            let printed = if self.note_topic()? {
                Ok(false)
            } else {
                self.print(found)
            };
            let mut stays = match printed {
                Err(ClientError::Stream { source, .. }) if source.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
                printed => printed?,
            };
            if self.ends.is_none() && refreshed.elapsed() > REFRESH {
                refreshed = Instant::now();
                stays &= match self.consumer.find_leaders() {
                    Ok(_) => !self.note_topic()?,
                    // A failure that lasts is met again by `begin`.
                    Err(error) => error.passes(),
                };
            }
            if !stays && !self.is_done() && !self.begin()? {
                return Ok(());
            }
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        let is_sharing = self.member.is_some()
            && self.printed.is_empty()
            && self.begun.is_some_and(|begun| begun.elapsed() < SHARING);
        let is_read = self.ends.is_some() && self.consumer.is_done() && !is_sharing;
        is_read || self.printer.left == 0 || self.stop.load(Ordering::Relaxed)
    }

    /// Begins to read the partitions, or this member's share of them. False if a signal came before.
    /// A failure at the start is told at once; later it may be a broker that is restarted.
    fn begin(&mut self) -> Result<bool, ClientError> {
        let (mut attempts, stop) = (Attempts::new(PATIENCE), Arc::clone(&self.stop));
        loop {
            match self.try_begin(&|| stop.load(Ordering::Relaxed)) {
                Ok(true) => {
                    // What was refused before, of the partitions that this member has again.
                    later(self.commit())?;
                    return Ok(true);
                }
                Err(error) if error.passes() && (self.begun.is_some() || self.member.is_some()) => {
                    if !attempts.wait_next() {
                        if !self.is_patient || self.begun.is_none() {
                            return Err(error);
                        }
                        attempts = Attempts::new(PATIENCE);
                    }
                }
                Err(ClientError::UnknownTopic(_)) if self.consumer.awaits_topic() => thread::sleep(PAUSE),
                begun => return begun,
            }
            if stop.load(Ordering::Relaxed) {
                return Ok(false);
            }
        }
    }

    fn try_begin(&mut self, is_stopped: &dyn Fn() -> bool) -> Result<bool, ClientError> {
        // Before a commit: offsets of a deleted topic may count for the new one.
        self.consumer.find_leaders()?;
        self.note_topic()?;
        // Refused if the coordinator has given this member up.
        later(self.commit())?;
        let mut share = self.partitions.clone();
        if let Some(member) = &mut self.member {
            let Some(assigned) = member.join(&mut self.consumer.cluster, is_stopped)? else {
                return Ok(false);
            };
            let cluster = &mut self.consumer.cluster;
            share = assigned;
            // Another member may have seen new partitions first.
            for partition in &share {
                if self.partitions.insert(*partition) {
                    self.late.insert(*partition);
                }
            }
            // Others commit the offsets of the other partitions.
            self.printed.retain(|partition, _| share.contains(partition));
            self.committed = match self.isolation {
                Isolation::ReadCommitted => committed::fetch_stable(cluster, &self.group, &self.topic, &share)?,
                Isolation::ReadUncommitted => committed::fetch(cluster, &self.group)?
                    .remove(&self.topic)
                    .unwrap_or_default(),
            };
            self.committed.retain(|partition, _| share.contains(partition));
            // The last commit may have failed.
            for (partition, committed) in &self.committed {
                let printed = self.printed.entry(*partition).or_insert(*committed);
                *printed = (*printed).max(*committed);
            }
        }
        let cluster = &mut self.consumer.cluster;
        let mut starts = self.printed.clone();
        share.retain(|partition| !starts.contains_key(partition));
        let (late, others): (BTreeSet<i32>, _) = share.into_iter().partition(|p| self.late.contains(p));
        for (partitions, from) in [(late, Place::Beginning), (others, self.from)] {
            if !partitions.is_empty() {
                starts.extend(offsets::resolve_isolated(
                    cluster,
                    &self.topic,
                    &partitions,
                    from,
                    self.isolation,
                )?);
            }
        }
        self.printed.clone_from(&starts);
        self.begun = Some(Instant::now());
        self.consumer.assign(starts, self.ends.as_ref())?;
        Ok(true)
    }

    /// Takes over what the consumer has last learnt about the topic. True if the partitions have to be
    /// assigned anew, because it is another topic of the same name or has more of them.
    fn note_topic(&mut self) -> Result<bool, ClientError> {
        let before = std::mem::replace(&mut self.topic_id, self.consumer.topic_id());
        let mut has_changed = !before.is_nil() && before != self.topic_id;
        if has_changed {
            // What was there at the start is gone, and all other records are new.
            self.printed.clear();
            self.committed.clear();
            self.partitions.clear();
            match (&mut self.ends, self.only) {
                (Some(ends), _) => ends.clear(),
                (None, Some(only)) if self.consumer.partitions().all(|p| p != only) => {
                    return Err(ClientError::UnknownPartition {
                        topic: self.topic.clone(),
                        partition: only,
                        count: self.consumer.partitions().count(),
                    });
                }
                (None, _) => {}
            }
        }
        let is_followed = |partition: &i32| self.ends.is_none() && self.only.is_none_or(|only| only == *partition);
        for partition in self.consumer.partitions().filter(is_followed) {
            if self.partitions.insert(partition) {
                self.late.insert(partition);
                has_changed = true;
            }
        }
        Ok(has_changed)
    }

    /// Prints records. False if this member has to join again: the rest is left out then, and
    /// fetched again by whoever has the partition.
    fn print(&mut self, found: Vec<(i32, Fetched)>) -> Result<bool, ClientError> {
        // A partition may have gone on at another offset than the one that it has lost.
        self.printed = self.consumer.positions();
        'all: for (partition, mut fetched) in found {
            loop {
                let batch = match fetched.next_batch(records::Limits::ALL) {
                    Ok(Some(batch)) => batch,
                    Ok(None) => break,
                    Err(reason) => {
                        self.write()?;
                        return Err(ClientError::Records {
                            topic: self.topic.clone(),
                            partition,
                            reason,
                        });
                    }
                };
                for (offset, record) in &batch.records {
                    if !self.consumer.wants(partition, *offset) {
                        continue;
                    }
                    if self.printer.left == 0 || self.stop.load(Ordering::Relaxed) {
                        break 'all;
                    }
                    self.printer.print(partition, *offset, record).map_err(failed)?;
                    self.consumer.advance(partition, offset + 1);
                    if self.printer.out.len() >= OUTPUT_BYTES && !self.write()? {
                        return Ok(false);
                    }
                }
                self.consumer.advance(partition, batch.next_offset);
            }
        }
        let stays = self.write()?;
        self.printed = self.consumer.positions();
        Ok(stays)
    }

    /// Writes out what was printed. However slowly a pipe is read, a member stays in its group.
    /// False if it has to join again, because members come or go.
    fn write(&mut self) -> Result<bool, ClientError> {
        let mut stays = true;
        let mut out = std::mem::take(&mut self.printer.out);
        let piece_bytes = if self.member.is_some() { PIECE_BYTES } else { usize::MAX };
        for piece in out.chunks(piece_bytes) {
            let since = Instant::now();
            while self.member.is_some() && !self.printer.is_ready().map_err(failed)? {
                if self.stop.load(Ordering::Relaxed) && since.elapsed() > COMMIT {
                    // Nobody reads the rest.
                    return Err(failed(io::ErrorKind::BrokenPipe.into()));
                }
                stays &= self.keep_membership()?;
            }
            self.printer.stdout.write_all(piece).map_err(failed)?;
        }
        out.clear();
        self.printer.out = out;
        self.printed.extend(std::mem::take(&mut self.printer.ends));
        Ok(stays && self.keep_membership()?)
    }

    /// Sends a heartbeat, and commits what was printed, each about once a second. False if this
    /// member has to join again.
    fn keep_membership(&mut self) -> Result<bool, ClientError> {
        let stays = match &mut self.member {
            Some(member) => later(member.heartbeat(&mut self.consumer.cluster))?,
            None => true,
        };
        if !stays || self.committed_at.elapsed() < COMMIT {
            return Ok(stays);
        }
        self.committed_at = Instant::now();
        let committed = self.commit();
        match &committed {
            Err(error) if error.passes() => {
                let since = self.uncommitted_since.get_or_insert_with(Instant::now);
                if since.elapsed() > PATIENCE {
                    *since = Instant::now();
                    tell(format_args!(
                        "millrace: offsets cannot be committed, trying again: {error}"
                    ));
                }
            }
            _ => self.uncommitted_since = None,
        }
        later(committed)
    }

    /// Commits what was printed since the last commit. False if that is refused, because this
    /// member has to join again.
    fn commit(&mut self) -> Result<bool, ClientError> {
        let Some(member) = self.member.as_mut().filter(|_| self.printed != self.committed) else {
            return Ok(true);
        };
        member.set_topic_id(self.topic_id);
        let is_committed = member.commit(&mut self.consumer.cluster, &self.printed)?;
        if is_committed {
            self.committed.clone_from(&self.printed);
        }
        Ok(is_committed)
    }

    /// Commits what was printed, and leaves the group.
    fn leave(&mut self) -> Result<(), ClientError> {
        let since = Instant::now();
        let is_late = || since.elapsed() > LEAVING;
        let is_committed = loop {
            let tried = match self.commit() {
                Ok(false) => self.try_begin(&is_late).map(|_| false),
                tried => tried,
            };
            match tried {
                Ok(false) if !is_late() => {}
                Err(error) if error.passes() && !is_late() => thread::sleep(PAUSE),
                tried => break tried,
            }
        };
        if let Some(member) = self.member.take() {
            member.leave(&mut self.consumer.cluster);
        }
        if is_committed? {
            return Ok(());
        }
        Err(ClientError::Refused(format!(
            "group {}: the last records that were printed are not committed, because the group went on without this \
             member: it will read them again",
            self.group
        )))
    }
}

fn failed(source: io::Error) -> ClientError {
    ClientError::Stream {
        stream: "standard output",
        source,
    }
}

/// A heartbeat or commit that fails with the coordinator is left to the next one.
fn later(stays: Result<bool, ClientError>) -> Result<bool, ClientError> {
    match stays {
        Err(error) if error.passes() => Ok(true),
        stays => stays,
    }
}

/// Prints records to standard output.
struct Printer {
    /// Standard output, without a buffer.
    stdout: File,
    /// What is not written yet.
    out: Vec<u8>,
    /// Offsets after the records in it.
    ends: BTreeMap<i32, i64>,
    /// `None` for JSON.
    format: Option<Format>,
    topic: ByteString,
    /// How many may still be printed.
    left: u64,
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
fn as_json(bytes: Option<&Bytes>) -> (Option<&str>, Option<String>) {
    match bytes.map(|b| str::from_utf8(b).map_err(|_| BASE64_STANDARD.encode(b))) {
        None => (None, None),
        Some(Ok(text)) => (Some(text), None),
        Some(Err(base64)) => (None, Some(base64)),
    }
}

fn json_header((name, value): &(Bytes, Option<Bytes>)) -> JsonHeader<'_> {
    let (value, value_base64) = as_json(value.as_ref());
    JsonHeader {
        key: String::from_utf8_lossy(name),
        value,
        value_base64,
    }
}

impl Printer {
    /// Whether standard output takes more, after at most a second.
    fn is_ready(&self) -> io::Result<bool> {
        let mut output = [PollFd::new(&self.stdout, PollFlags::OUT)];
        let timeout = Timespec::try_from(COMMIT).expect("a short time");
        match event::poll(&mut output, Some(&timeout)) {
            Ok(ready) => Ok(ready > 0),
            Err(Errno::INTR) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    fn print(&mut self, partition: i32, offset: i64, record: &Record) -> io::Result<()> {
        self.left -= 1;
        self.ends.insert(partition, offset + 1);
        if let Some(format) = &self.format {
            return format.write(&mut self.out, &self.topic, partition, offset, record);
        }
        let (key, key_base64) = as_json(record.key.as_ref());
        let (value, value_base64) = as_json(record.value.as_ref());
        let json = JsonRecord {
            topic: &self.topic,
            partition,
            offset,
            timestamp: record.timestamp,
            key,
            key_base64,
            value,
            value_base64,
            headers: record.headers.iter().map(json_header).collect(),
        };
        serde_json::to_writer(&mut self.out, &json)?;
        self.out.write_all(b"\n")
    }
}

//! What a dead letter says: where its job came from, and perhaps the job itself.

use millrace_client::consumer::{OwnedRecord, TopicPartition};
use millrace_cluster::share::dead_letters::HEADER_PREFIX;

/// The content of a record.
#[derive(PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct Job {
    pub(super) key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
    pub(super) headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl Job {
    pub(super) fn of(record: &OwnedRecord) -> Self {
        let header = |(name, value): (&[u8], Option<&[u8]>)| (name.to_vec(), value.map(<[u8]>::to_vec));
        Self {
            key: record.key().map(<[u8]>::to_vec),
            value: record.value_bytes().map(<[u8]>::to_vec),
            headers: record.headers().map(header).collect(),
        }
    }

    /// Roughly its memory.
    pub(super) fn bytes(&self) -> usize {
        let len = |part: &Option<Vec<u8>>| part.as_ref().map_or(0, Vec::len);
        let headers = self.headers.iter().map(|(name, value)| name.len() + len(value));
        len(&self.key) + len(&self.value) + headers.sum::<usize>() + size_of_val(&self.headers[..])
    }

    /// Removes one of the broker's headers, which is the last of its name, and returns its text.
    fn take_header(&mut self, suffix: &str) -> Option<String> {
        let name = format!("{HEADER_PREFIX}{suffix}");
        let index = self.headers.iter().rposition(|(found, _)| found == name.as_bytes())?;
        String::from_utf8(self.headers.remove(index).1?).ok()
    }
}

pub(super) struct Letter {
    pub(super) group: String,
    pub(super) origin: TopicPartition,
    pub(super) origin_offset: i64,
    /// `None` if the letter has no copy, or if the job was empty.
    pub(super) copy: Option<Job>,
    /// The letter's own offset.
    pub(super) offset: i64,
    pub(super) written_ms: i64,
}

impl Letter {
    /// `None` if the record is no dead letter.
    pub(super) fn of(record: &OwnedRecord) -> Option<Self> {
        let mut job = Job::of(record);
        let topic = job.take_header("topic")?;
        let partition = job.take_header("partition")?.parse().ok().filter(|index| *index >= 0)?;
        let origin_offset = job.take_header("offset")?.parse().ok().filter(|offset| *offset >= 0)?;
        let group = job.take_header("group")?;
        job.take_header("delivery.count");
        job.take_header("message");
        Some(Self {
            group,
            origin: TopicPartition::new(topic, partition),
            origin_offset,
            copy: (job != Job::default()).then_some(job),
            offset: record.offset(),
            written_ms: record.timestamp(),
        })
    }

    /// Whether both letters are for the same job, as after a failover.
    pub(super) fn repeats(&self, other: &Self) -> bool {
        self.origin == other.origin && self.origin_offset == other.origin_offset && self.copy == other.copy
    }
}

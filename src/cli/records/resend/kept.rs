//! Finds the [kept jobs](millrace_cluster::share::kept_jobs) of letters whose originals are gone.

use std::collections::{BTreeMap, btree_map::Entry};

use bytes::Bytes;
use millrace_client::{
    Config,
    consumer::{OwnedRecord, TopicPartition},
    requests::ClientError,
};
use millrace_cluster::{
    access::letter_topics::own_topic,
    share::kept_jobs::{PIECE_HEADER, Piece},
};
use millrace_records::fetched;

use super::{
    CLOCK_SKEW_MS,
    cursor::Cursor,
    letter::{Job, Letter},
};

/// The offset of each piece in one dead-letter topic.
type Places = BTreeMap<Piece, i64>;

pub(super) struct KeptJobs {
    cursor: Cursor,
    /// The end of the first partition of each dead-letter topic that exists.
    ends: BTreeMap<String, i64>,
    /// Of the topics that have been read through.
    places: BTreeMap<String, Places>,
}

/// Which piece a record is, if it is one. A letter has more than one header.
pub(super) fn piece_of(record: &OwnedRecord) -> Option<Piece> {
    let mut headers = record.headers();
    let (name, value) = headers.next()?;
    Piece::from_header(value?).filter(|_| name == PIECE_HEADER.as_bytes() && headers.next().is_none())
}

impl KeptJobs {
    pub(super) fn new(config: &Config, ends: BTreeMap<String, i64>) -> Result<Self, ClientError> {
        Ok(Self {
            cursor: Cursor::new(config)?,
            ends,
            places: BTreeMap::new(),
        })
    }

    /// The job of a letter, if all its pieces are there.
    pub(super) fn job_of(&mut self, letter: &Letter) -> Result<Option<Job>, ClientError> {
        let topic = own_topic(&letter.origin.topic);
        let Some(&end) = self.ends.get(&topic) else {
            return Ok(None);
        };
        let partition = TopicPartition::new(topic.clone(), 0);
        let places = match self.places.entry(topic) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => unknown.insert(find_places(&mut self.cursor, &partition, end)?),
        };
        let lowest = Piece {
            partition: letter.origin.partition.cast_unsigned(),
            offset: letter.origin_offset,
            index: 0,
            count: 0,
        };
        let of_job = lowest..=Piece {
            count: usize::MAX,
            ..lowest
        };
        let Some((&first, _)) = places.range(of_job).next() else {
            return Ok(None);
        };
        let mut encoded = Vec::new();
        for index in 0..first.count {
            let Some(&offset) = places.get(&Piece { index, ..first }) else {
                return Ok(None);
            };
            let record = self.cursor.read(&partition, offset, offset + 1)?;
            // A job is kept before its letter, so a younger piece is of a later topic with this name.
            let is_older = |record: &OwnedRecord| record.timestamp() <= letter.written_ms.saturating_add(CLOCK_SKEW_MS);
            let Some(record) = record.filter(is_older) else {
                return Ok(None);
            };
            encoded.extend_from_slice(record.value_bytes().unwrap_or_default());
        }
        let decoded = fetched::read_record(&mut Bytes::from(encoded), usize::MAX).ok();
        Ok(decoded.map(|(_, record, _)| Job {
            key: record.key.map(Vec::from),
            value: record.value.map(Vec::from),
            headers: Vec::from_iter(
                (record.headers.into_iter()).map(|(name, value)| (name.into(), value.map(Vec::from))),
            ),
        }))
    }
}

/// Of a repeated piece, the first counts: it precedes all letters of its job.
fn find_places(cursor: &mut Cursor, partition: &TopicPartition, end: i64) -> Result<Places, ClientError> {
    let mut places = Places::new();
    let mut next = 0;
    while let Some(record) = cursor.read(partition, next, end)? {
        next = record.offset() + 1;
        if let Some(piece) = piece_of(&record) {
            places.entry(piece).or_insert(record.offset());
        }
    }
    Ok(places)
}

//! `consume --key`: chooses the records and the partitions, and says what was read. [`KeySearch`] decides.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
    time::Instant,
};

use bytestring::ByteString;
use millrace_cli_common::requests::cluster::PATIENCE;
use millrace_client::{
    Consumer,
    consumer::{Event, Record, Seek, TopicPartition},
    requests::{
        ClientError,
        key_search::{KeySearch, SAMPLE_RECORDS},
        tell,
        terminal::escaped,
    },
};

use super::{
    decoding::Decoding,
    plan::Places,
    waits::{LEAVING, TICK},
};
use crate::client_errors::explained;

pub(super) struct Finder {
    searches: BTreeMap<ByteString, KeySearch>,
    /// `None` if keys are only compared as bytes.
    decoding: Option<Decoding>,
    /// The buffer for the JSON of a key.
    json: Vec<u8>,
    /// Whether the user was told that a key is not decoded.
    is_told: bool,
}

impl Finder {
    /// `searches` has one for each topic.
    pub(super) fn new(searches: BTreeMap<ByteString, KeySearch>, decoding: Option<Decoding>) -> Self {
        Self {
            decoding: decoding.filter(|_| searches.values().any(KeySearch::wants_json)),
            searches,
            json: Vec::new(),
            is_told: false,
        }
    }

    /// Whether a record has the wanted key.
    pub(super) fn has_key(&mut self, record: &Record<'_>) -> bool {
        let Some(key) = record.key() else { return false };
        let is_decoded = self.decode(record);
        let json = is_decoded.then_some(&self.json[..]);
        let search = self.searches.get_mut(record.topic());
        search.is_some_and(|search| search.examine(record.partition().cast_unsigned(), record.offset(), key, json))
    }

    /// Whether the record's key has a schema, and is now in the buffer.
    fn decode(&mut self, record: &Record<'_>) -> bool {
        let Some(decoding) = &mut self.decoding else {
            return false;
        };
        decoding.decode_key(record, &mut self.json).unwrap_or_else(|reason| {
            if !std::mem::replace(&mut self.is_told, true) {
                tell(format_args!(
                    "millrace: keys such as that at offset {} of {} seem to have a schema, but are only compared as \
                     bytes: {}",
                    record.offset(),
                    record.topic_partition(),
                    escaped(&reason)
                ));
            }
            false
        })
    }

    /// Whether a partition is to be read, by the keys that were seen so far.
    pub(super) fn covers(&self, partition: &TopicPartition) -> bool {
        let only = self.searches.get(&partition.topic).and_then(KeySearch::only);
        only.is_none_or(|only| only.contains(&partition.partition.cast_unsigned()))
    }

    /// Examines the first records of the partitions that it does not cover, until a signal comes.
    pub(super) fn sample(
        &mut self,
        mut consumer: Consumer,
        starts: &Places,
        ends: &Places,
        stop: &AtomicBool,
    ) -> Result<(), ClientError> {
        let wanted = Vec::from_iter((starts.iter()).filter(|(key, start)| **start < ends[key] && !self.covers(key)));
        let seeks = wanted
            .iter()
            .map(|(key, start)| ((*key).clone(), Seek::Offset(**start)));
        consumer.assign(seeks).map_err(explained)?;
        let mut records_left = BTreeMap::from_iter(wanted.iter().map(|(key, _)| ((*key).clone(), SAMPLE_RECORDS)));
        let mut read_at = Instant::now();
        while let Some(first) = records_left.keys().next().filter(|_| !stop.load(Ordering::Relaxed)) {
            let mut batch = match consumer.poll_batch(TICK).map_err(explained)? {
                Some(Event::Data(batch)) => batch,
                // Retention has deleted all that was to be read.
                Some(Event::Moved { partition, offset, .. })
                    if ends.get(&partition).is_some_and(|end| offset >= *end) =>
                {
                    records_left.remove(&partition);
                    continue;
                }
                // The consumer reports a silent leader earlier. A leader that responds has a shorter log.
                _ if read_at.elapsed() > PATIENCE + LEAVING => {
                    return Err(ClientError::Refused(format!(
                        "{first} lost records while its first ones were read: run the command again"
                    )));
                }
                _ => continue,
            };
            read_at = Instant::now();
            let key = batch.partition().clone();
            let Some(left) = records_left.get_mut(&key) else {
                consumer.pause(&key).map_err(explained)?;
                continue;
            };
            while *left > 0
                && let Some(record) = batch.next_record()
            {
                let record = record.map_err(explained)?;
                if record.offset() < ends[&key] {
                    self.has_key(&record);
                }
                *left -= 1;
            }
            if self.covers(&key) {
                // The partitioner is refuted, and all of the topic will be read.
                records_left.retain(|other, _| other.topic != key.topic);
            } else if *left == 0 || batch.end().offset >= ends[&key] {
                consumer.pause(&key).map_err(explained)?;
                records_left.remove(&key);
            }
        }
        Ok(())
    }

    /// Says for each topic what the search covers. With `is_whole`, each key of those partitions was seen.
    pub(super) fn tell_coverage(&self, is_whole: bool) {
        for (topic, search) in &self.searches {
            tell(format_args!("millrace: {topic}: {}", search.coverage()));
            if let Some(shortcut) = search.shortcut().filter(|_| is_whole) {
                tell(format_args!("millrace: {topic}: {shortcut} See --partitioner."));
            }
        }
    }
}

//! What the objects in the bucket hold, and which of them a catalog names. It uses none of the broker's code
//! for names, indexes and pages.

use std::{
    cell::{Cell, OnceCell},
    collections::BTreeMap,
    ops::Range,
    rc::Rc,
};

use bytes::Bytes;
use millrace_engine::{Offset, PartitionKey};
use millrace_records::Record;

use super::bucket::Bucket;
use crate::{cluster::Cluster, logs};

/// The folder of all partitions' objects.
pub(super) const TOPICS: &str = "simulated/topics/";
/// The folder of the metadata's backups.
pub(super) const BACKUPS: &str = "simulated/metadata/";

/// An object as a node has sent it.
pub(super) struct Object {
    pub(super) name: String,
    pub(super) bytes: Bytes,
    /// The Kafka batches that it begins with, and their offsets. A page has none.
    pub(super) batches: Bytes,
    pub(super) offsets: Range<Offset>,
    pub(super) was_read: Cell<bool>,
    /// For a page, the names of its objects.
    listed: OnceCell<Vec<String>>,
}

/// The length and the offsets of the batch that `bytes` begin with, if its checksum is right.
fn first_batch(bytes: &[u8]) -> Option<(usize, Range<Offset>)> {
    let number = |at: usize| Some(u32::from_be_bytes(*bytes.get(at..)?.first_chunk()?));
    let (base, len) = (
        Offset(i64::from_be_bytes(*bytes.first_chunk()?)),
        12 + number(8)? as usize,
    );
    let last_delta = i64::from(number(23)?);
    (len > 21 && crc32c::crc32c(bytes.get(21..len)?) == number(17)?).then(|| (len, base..base + last_delta + 1))
}

impl Object {
    pub(super) fn new(name: String, bytes: Bytes) -> Self {
        let (mut len, mut offsets) = (0, Offset(0)..Offset(0));
        while let Some((more, next)) = first_batch(&bytes[len..]) {
            offsets = (if len == 0 { next.start } else { offsets.start })..next.end;
            len += more;
        }
        Self {
            name,
            batches: bytes.slice(..len),
            bytes,
            offsets,
            was_read: Cell::new(false),
            listed: OnceCell::new(),
        }
    }

    pub(super) fn has_batches(&self) -> bool {
        !self.batches.is_empty()
    }

    /// The other objects of its folder whose random number this page has.
    fn listed(&self, sent: &BTreeMap<String, Rc<Self>>) -> &[String] {
        let has = |name: &&String| {
            let random = name
                .rsplit_once('-')
                .and_then(|(_, hex)| u64::from_str_radix(hex, 16).ok());
            random.is_some_and(|random| memchr::memmem::find(&self.bytes, &random.to_le_bytes()).is_some())
        };
        let folder = &self.name[..=self.name.rfind('/').expect("it is in a folder")];
        self.listed.get_or_init(|| {
            let others = sent
                .keys()
                .filter(|name| name.starts_with(folder) && **name != self.name);
            others.filter(has).cloned().collect()
        })
    }
}

/// The image version of a backup of the metadata.
pub(super) fn backup_version(name: &str) -> Option<u64> {
    let mut numbers = name.strip_prefix(BACKUPS)?.split(|c: char| !c.is_ascii_digit());
    numbers.next()?.parse().ok()
}

pub(super) fn newest_backup(bucket: &Bucket) -> Option<u64> {
    bucket
        .names(BACKUPS)
        .iter()
        .filter_map(|name| backup_version(name))
        .max()
}

/// The pages and objects that the latest catalog of a partition needs for the records that are not deleted.
pub(super) fn named(cluster: &Cluster, key: PartitionKey) -> Vec<Rc<Object>> {
    let (image, sent, mut all) = (cluster.image(), cluster.bucket.sent.borrow(), Vec::new());
    let Some(catalog) = image.catalogs().get(&key) else {
        return all;
    };
    for part in catalog.parts.iter().filter(|part| part.end > catalog.start) {
        let (topic, partition, id) = (key.topic, key.partition, part.id);
        let name = format!("{TOPICS}{topic}/{partition}/{:012}-{:016x}", id.generation, id.random);
        let Some(object) = sent.get(&name) else {
            cluster.violate(format!("a catalog names {name}, which nobody has sent"));
            continue;
        };
        all.push(Rc::clone(object));
        if part.listed > 0 {
            let listed = object.listed(&sent).iter().map(|name| Rc::clone(&sent[name]));
            all.extend(listed.filter(|object| !object.has_batches() || object.offsets.end > catalog.start));
        }
    }
    all
}

/// The records with these offsets in those objects.
pub(super) fn uploaded(cluster: &Cluster, key: PartitionKey, offsets: Range<Offset>) -> BTreeMap<Offset, Record> {
    let overlaps = |object: &Rc<Object>| object.offsets.end > offsets.start && object.offsets.start < offsets.end;
    let objects = named(cluster, key).into_iter().filter(overlaps);
    let records = objects.flat_map(|object| logs::records(object.batches.clone()));
    records.filter(|(offset, _)| offsets.contains(offset)).collect()
}

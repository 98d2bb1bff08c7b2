//! What the objects in the bucket hold, and which of them a catalog names. It uses none of the broker's code
//! for names, indexes and pages.

use std::{
    cell::{Cell, OnceCell},
    collections::BTreeMap,
    ops::Range,
    rc::Rc,
};

use bytes::Bytes;
use millrace_cluster::metadata::{Image, rows, tier::Catalog};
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

    /// The name and content of a sound upload with the same offsets and size, whose last batch has another leader
    /// epoch. The object must have one chunk.
    pub(super) fn rival(&self) -> (String, Bytes) {
        let (mut batches, mut index) = (self.batches.to_vec(), self.bytes[self.batches.len()..].to_vec());
        let starts = std::iter::successors(Some(0), |at| Some(at + first_batch(&batches[*at..])?.0));
        let last = starts.filter(|at| *at < batches.len()).last().expect("a batch");
        // The low byte of the leader epoch, which Kafka's checksum leaves out.
        batches[last + 15] ^= 1;
        let (stem, random) = self.name.rsplit_once('-').expect("a random number");
        let random = u64::from_str_radix(random, 16).expect("hexadecimal digits");
        let mut replace = |old: &[u8], new: &[u8]| {
            let at = memchr::memmem::find(&index, old).expect("a field of the index");
            index[at..at + new.len()].copy_from_slice(new);
        };
        let crc = |bytes: &[u8]| crc32c::crc32c(bytes).to_le_bytes();
        replace(&random.to_le_bytes(), &(!random).to_le_bytes());
        replace(&crc(&self.batches), &crc(&batches));
        let sealed = &index[..index.len() - 4];
        let content = [&batches, sealed, &crc(sealed)].concat();
        (format!("{stem}-{:016x}", !random), content.into())
    }

    /// The other objects of these folders whose random number this page has.
    fn listed(&self, sent: &BTreeMap<String, Rc<Self>>, folders: &[String]) -> &[String] {
        let has = |name: &&String| {
            let random = name
                .rsplit_once('-')
                .and_then(|(_, hex)| u64::from_str_radix(hex, 16).ok());
            random.is_some_and(|random| memchr::memmem::find(&self.bytes, &random.to_le_bytes()).is_some())
        };
        self.listed.get_or_init(|| {
            let others = sent
                .keys()
                .filter(|name| folders.iter().any(|folder| name.starts_with(folder)) && **name != self.name);
            others.filter(has).cloned().collect()
        })
    }
}

/// The image version of a backup of the metadata, if it is one of the bucket's own cluster.
pub(super) fn backup_version(bucket: &Bucket, name: &str) -> Option<u64> {
    let stamp = name.strip_prefix(bucket.cluster_id)?.strip_prefix("/metadata/")?;
    stamp.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

pub(super) fn newest_backup(bucket: &Bucket) -> Option<u64> {
    let names = bucket.names(&format!("{}/metadata/", bucket.cluster_id));
    names.iter().filter_map(|name| backup_version(bucket, name)).max()
}

/// The pages and objects that the latest catalog of a partition needs for the records that are not deleted.
pub(super) fn named(cluster: &Cluster, key: PartitionKey) -> Vec<Rc<Object>> {
    let image = cluster.image();
    let Some(catalog) = image.catalogs().get(&key) else {
        return Vec::new();
    };
    named_by(&cluster.bucket, (&image, key), catalog).unwrap_or_else(|violation| {
        cluster.violate(violation);
        Vec::new()
    })
}

/// The same for any catalog of an image. A restored partition has objects in the folders of other clusters and topics.
pub(super) fn named_by(
    bucket: &Bucket,
    (image, key): (&Image, PartitionKey),
    catalog: &Catalog,
) -> Result<Vec<Rc<Object>>, String> {
    let (sent, mut all) = (bucket.sent.borrow(), Vec::new());
    let mut clusters = image.row(&rows::ANCESTORS).unwrap_or_default();
    clusters.push(image.cluster_id.clone());
    let loans = image.row(&rows::LOANS.at(key)).unwrap_or_default();
    let topics = || loans.iter().map(|loan| loan.lender).chain([key.topic]);
    let of_cluster = |cluster| topics().map(move |topic| format!("{cluster}/topics/{topic}/{}/", key.partition));
    let folders = Vec::from_iter(clusters.iter().flat_map(of_cluster));
    for part in catalog.parts.iter().filter(|part| part.end > catalog.start) {
        let name = format!("{:012}-{:016x}", part.id.generation, part.id.random);
        let found = folders.iter().find_map(|folder| sent.get(&format!("{folder}{name}")));
        let object = found.ok_or_else(|| format!("a catalog of {key} names {name}, which nobody has sent"))?;
        all.push(Rc::clone(object));
        if part.listed > 0 {
            let listed = object.listed(&sent, &folders).iter().map(|name| Rc::clone(&sent[name]));
            all.extend(listed.filter(|object| !object.has_batches() || object.offsets.end > catalog.start));
        }
    }
    Ok(all)
}

/// The records with these offsets in those objects.
pub(super) fn uploaded(cluster: &Cluster, key: PartitionKey, offsets: Range<Offset>) -> BTreeMap<Offset, Record> {
    let overlaps = |object: &Rc<Object>| object.offsets.end > offsets.start && object.offsets.start < offsets.end;
    let objects = named(cluster, key).into_iter().filter(overlaps);
    let records = objects.flat_map(|object| logs::records(object.batches.clone()));
    records.filter(|(offset, _)| offsets.contains(offset)).collect()
}

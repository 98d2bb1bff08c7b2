//! Reads a cluster's backups and points from the bucket, and checks that nothing is deleted which they need. It uses
//! none of the broker's code for that decision.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use millrace_cluster::metadata::{
    Image, Snapshot,
    points::PointId,
    record::decode,
    rows,
    tier::{Catalog, Role},
};
use millrace_engine::{
    Offset, PartitionKey,
    kafka_batch::{self, stored},
};

use super::Outcome;
use crate::{
    cluster::Cluster,
    tiering::objects::{self, Object},
};

/// The bytes before a backup's records: magic, version, feature level, time and interval.
const HEADER_BYTES: usize = 4 + 4 + 2 + 8 + 8;
/// Bits of a batch's attributes.
const TRANSACTIONAL: i16 = 0x10;
const CONTROL: i16 = 0x20;

/// The metadata in a backup, or in the backup that a point begins with. A backup ends with its checksum.
fn image_in(bytes: &[u8]) -> Image {
    let start = memchr::memmem::find(bytes, b"MRBM").expect("it has a backup");
    let (bytes, mut crc) = (&bytes[start..], 0);
    let ends_after = |window: &[u8]| {
        crc = crc32c::crc32c_append(crc, &window[..1]);
        window[1..] == crc.to_le_bytes()
    };
    let end = match start {
        0 => bytes.len() - 4,
        _ => 1 + bytes.windows(5).position(ends_after).expect("it has a checksum"),
    };
    let snapshot: Snapshot = decode(&bytes[HEADER_BYTES..end]).expect("a snapshot");
    Image::default().apply(&snapshot.records)
}

/// Whether a transaction of these objects has no marker below `end`.
fn has_open_transaction(objects: &[Rc<Object>], end: Offset) -> bool {
    let (mut open, mut objects) = (BTreeSet::new(), objects.to_vec());
    objects.sort_by_key(|object| object.offsets.start);
    for object in objects {
        let mut batches = &object.batches[..];
        while kafka_batch::base_offset(batches).is_ok_and(|base| base < end) {
            let (info, len) = stored::parse(batches).expect("valid batches");
            if info.attributes & CONTROL != 0 {
                open.remove(&info.producer_id);
            } else if info.attributes & TRANSACTIONAL != 0 {
                open.insert(info.producer_id);
            }
            batches = &batches[len..];
        }
    }
    !open.is_empty()
}

pub(super) struct Point {
    pub(super) image: Image,
    pub(super) has_open_transaction: bool,
    pub(super) is_kept: bool,
    /// The name of the point's own object.
    name: String,
    /// Its objects and pages, each with its partition and the offset after its records.
    objects: BTreeMap<String, (PartitionKey, Offset)>,
}

impl Point {
    /// Unless it is kept, a point gives up the topics and the tiered records that the `newest` backup has deleted.
    fn needs(&self, name: &str, newest: &Image) -> bool {
        let is_left = |(key, end): &(PartitionKey, Offset)| {
            let is_left = |now: &Catalog| now.role == Role::Backup || now.role == Role::Tier && *end > now.start;
            self.is_kept || newest.catalogs().get(key).is_some_and(|now| is_left(now))
        };
        name == self.name || self.objects.get(name).is_some_and(is_left)
    }
}

pub(super) struct Audit {
    cluster: Rc<Cluster>,
    /// The name of the cluster's newest backup, and its metadata.
    pub(super) newest: (String, Image),
    /// The points that it lists.
    pub(super) points: BTreeMap<PointId, Point>,
    /// The number of deletions that are checked.
    deletions: usize,
}

impl Audit {
    pub(super) fn new(cluster: &Rc<Cluster>) -> Self {
        Self {
            cluster: Rc::clone(cluster),
            newest: Default::default(),
            points: BTreeMap::new(),
            deletions: 0,
        }
    }

    /// Call it once a millisecond.
    pub(super) fn step(&mut self) -> Outcome {
        let bucket = Rc::clone(&self.cluster.bucket);
        let (contents, deleted) = (bucket.contents.borrow(), bucket.deleted.borrow());
        let folder = format!("{}/metadata/", bucket.cluster_id);
        let newest = contents.range(folder.clone()..folder + "~").next_back();
        if let Some((name, bytes)) = newest.filter(|(name, _)| **name != self.newest.0) {
            self.newest = (name.clone(), image_in(bytes));
            let listed = BTreeMap::from_iter(self.newest.1.rows(&rows::POINT));
            self.points.retain(|id, _| listed.contains_key(id));
            for (id, stored) in listed {
                if !self.points.contains_key(&id) {
                    let point = self.read(id, stored.is_kept())?;
                    let lost = (point.objects.keys().chain([&point.name])).filter(|name| !contents.contains_key(*name));
                    self.check(id, &point, lost)?;
                    self.points.insert(id, point);
                }
            }
        }
        let new = &deleted[std::mem::replace(&mut self.deletions, deleted.len())..];
        (self.points.iter()).try_for_each(|(id, point)| self.check(*id, point, new.iter()))
    }

    fn check<'a>(&self, id: PointId, point: &Point, mut lost: impl Iterator<Item = &'a String>) -> Outcome {
        let (backup, image) = &self.newest;
        match lost.find(|name| point.needs(name, image)) {
            Some(name) => Err(format!("{name} is deleted, and {backup} lists {id:?}, which needs it")),
            None => Ok(()),
        }
    }

    fn read(&self, id: PointId, is_kept: bool) -> Outcome<Point> {
        let bucket = &self.cluster.bucket;
        let name = format!("{}/points/{:012}-{:013}", bucket.cluster_id, id.version, id.time_ms);
        let object = bucket.sent.borrow().get(&name).cloned();
        let image = image_in(&object.ok_or_else(|| format!("nobody has sent {name}"))?.bytes);
        let (mut all, mut is_open) = (BTreeMap::new(), false);
        for (key, catalog) in image.catalogs().iter() {
            let mut named = objects::named_by(bucket, (&image, *key), catalog)?;
            if let Some(tail) = image.row(&rows::TAIL.of(*key)) {
                let mut of_tail = objects::named_by(bucket, (&image, *key), &tail.objects)?;
                of_tail.retain(|object| object.offsets.start < tail.end);
                is_open |= has_open_transaction(&of_tail, tail.end);
                named.extend(of_tail);
            }
            // A page comes before its objects, and is needed at least as long as the next of them.
            let mut end = Offset(0);
            for object in named.iter().rev() {
                end = if object.has_batches() { object.offsets.end } else { end };
                all.insert(object.name.clone(), (*key, end));
            }
        }
        self.cluster.count("points");
        if is_open {
            self.cluster.count("points with open transactions");
        }
        Ok(Point {
            image,
            has_open_transaction: is_open,
            is_kept,
            name,
            objects: all,
        })
    }
}

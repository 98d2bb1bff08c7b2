//! Checks that the store has the objects that a restore needs. Each call works for a few seconds, and says where the
//! next one goes on.

use std::{collections::BTreeMap, time::Duration};

use millrace_cluster::metadata::{
    Image, rows,
    tier::{Catalog, TierPart},
};
use millrace_engine::{Offset, PartitionKey, host::Host, sync::concurrently};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Tiering;
use crate::{
    node::services::NodePlatform,
    tiering::{
        reads::{RemoteError, names},
        store::{PAGE_OBJECTS, StoreError},
    },
};

/// Time after which a call begins no further request.
const CALL_TIME: Duration = Duration::from_secs(5);
/// Requests that run side by side.
const AT_ONCE: usize = 8;
/// A partition with at most so many objects is checked whole, beside others.
const FEW_OBJECTS: usize = 32;
/// Damaged ranges after which a call ends.
const DAMAGE_MAX: usize = 1000;

/// Where a check goes on.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Cursor {
    topic: [u8; 16],
    partition: u32,
    pub(crate) offset: i64,
}

impl Cursor {
    pub(crate) fn new(key: PartitionKey, offset: i64) -> Self {
        Self {
            topic: key.topic.into_bytes(),
            partition: key.partition,
            offset,
        }
    }

    pub(crate) fn key(&self) -> PartitionKey {
        PartitionKey {
            topic: Uuid::from_bytes(self.topic),
            partition: self.partition,
        }
    }
}

/// What one call of a check has found.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Checked {
    pub partitions: usize,
    /// Those that are done, by this call and the earlier ones.
    pub partitions_done: usize,
    /// Sound objects, and their bytes.
    pub objects: u64,
    pub bytes: u64,
    pub damage: Vec<Damage>,
    /// `None` after the last call.
    pub next: Option<Cursor>,
}

/// Records whose objects are missing or altered.
#[derive(Debug, Serialize, Deserialize)]
pub struct Damage {
    pub topic: String,
    pub partition: u32,
    pub start_offset: i64,
    /// The offset after the last one.
    pub end_offset: i64,
    /// Names the first of the objects.
    pub reason: String,
}

/// The parts of a partition that have records to restore, and the offsets of those records.
struct Needed {
    parts: Vec<TierPart>,
    start: Offset,
    end: Offset,
}

fn needed(image: &Image, key: PartitionKey, from: Offset) -> Needed {
    let (catalog, tail) = (image.catalogs().get(&key), image.row(&rows::TAIL.of(key)));
    let catalog = catalog.map(|catalog| Catalog::clone(catalog)).unwrap_or_default();
    let (start, end) = (
        catalog.start.max(from),
        tail.as_ref().map_or(catalog.end, |tail| tail.end),
    );
    let mut parts = catalog.parts;
    parts.extend(tail.into_iter().flat_map(|tail| tail.objects.parts));
    parts.retain(|part| part.end > start && part.base < end);
    Needed { parts, start, end }
}

/// Whether two images need the same parts for damaged records.
pub(super) fn is_same(images: (&Image, &Image), key: PartitionKey, damage: &Damage) -> bool {
    let ids = |image| {
        let parts = needed(image, key, Offset(damage.start_offset)).parts.into_iter();
        Vec::from_iter(
            parts
                .filter(|part| part.base < Offset(damage.end_offset))
                .map(|part| part.id),
        )
    };
    ids(images.0) == ids(images.1)
}

/// What a call has found in one partition.
#[derive(Default)]
struct PartitionFindings {
    objects: u64,
    bytes: u64,
    damage: Vec<(Offset, Offset, RemoteError)>,
    /// The offset to go on at.
    next: Option<Offset>,
}

/// Checks the partitions of `image`, or those of one `topic`. It finds missing and shortened objects, and with
/// `reads_all` any other change too. `image` may be another cluster's.
pub(super) async fn run<P: NodePlatform>(
    tiering: &Tiering<P>,
    (image, topic): (&Image, Option<Uuid>),
    from: Option<Cursor>,
    reads_all: bool,
) -> Result<Checked, RemoteError> {
    let host = &tiering.context.host;
    let keys = image.catalogs().iter().map(|(key, _)| *key);
    let keys = Vec::from_iter(keys.filter(|key| topic.is_none_or(|topic| key.topic == topic)));
    let first = from.map_or(0, |from| keys.partition_point(|key| *key < from.key()));
    let start = |key| (from.filter(|from| from.key() == key)).map_or(Offset(0), |from| Offset(from.offset));
    let (until, mut checked) = (host.uptime() + CALL_TIME, Checked::default());
    (checked.partitions, checked.partitions_done) = (keys.len(), first);
    while let Some(&key) = keys.get(checked.partitions_done) {
        if checked.partitions_done > first && (host.uptime() >= until || checked.damage.len() >= DAMAGE_MAX) {
            checked.next = Some(Cursor::new(key, 0));
            break;
        }
        let next = keys[checked.partitions_done..].iter().take(AT_ONCE);
        let mut some = Vec::from_iter(next.map(|key| (*key, needed(image, *key, start(*key)))));
        let is_few = |needed: &Needed| {
            needed
                .parts
                .iter()
                .map(|part| part.listed.max(1) as usize)
                .sum::<usize>()
                <= FEW_OBJECTS
        };
        some.truncate(some.iter().take_while(|(_, needed)| is_few(needed)).count().max(1));
        let until = (some.len() == 1).then_some(until);
        let each = (some.iter()).map(|(key, needed)| partition(tiering, (image, *key), needed, reads_all, until));
        for ((key, _), found) in some.iter().zip(concurrently(AT_ONCE, each).await) {
            let (found, name) = (found?, image.topic_by_id(&key.topic).map(|topic| topic.name.clone()));
            (checked.objects, checked.bytes) = (checked.objects + found.objects, checked.bytes + found.bytes);
            checked
                .damage
                .extend(found.damage.into_iter().map(|(start, end, cause)| Damage {
                    topic: name.clone().unwrap_or_default(),
                    partition: key.partition,
                    start_offset: start.0,
                    end_offset: end.0,
                    reason: cause.to_string(),
                }));
            if let Some(offset) = found.next {
                checked.next = Some(Cursor::new(*key, offset.0));
                return Ok(checked);
            }
            checked.partitions_done += 1;
        }
    }
    Ok(checked)
}

async fn partition<P: NodePlatform>(
    tiering: &Tiering<P>,
    (image, key): (&Image, PartitionKey),
    needed: &Needed,
    reads_all: bool,
    until: Option<Duration>,
) -> Result<PartitionFindings, RemoteError> {
    let (mut found, mut done) = (PartitionFindings::default(), needed.start);
    let is_late = |done| done > needed.start && until.is_some_and(|until| tiering.context.host.uptime() >= until);
    // A page stands alone, and the objects between pages are looked up together.
    for parts in needed.parts.chunk_by(|a, b| !a.is_page() && !b.is_page()) {
        let mut objects = match tiering.remote.objects_in(image, key, &parts[0]).await {
            Ok(listed) if parts[0].is_page() => listed,
            Ok(_) => parts.to_vec(),
            Err(cause) if cause.is_damage() => {
                let end = parts[0].end.min(needed.end);
                found.note_damage(done, end, cause);
                done = done.max(end);
                continue;
            }
            Err(error) => return Err(error),
        };
        objects.retain(|object| object.end > done && object.base < needed.end);
        for some in objects.chunks(if reads_all { AT_ONCE } else { usize::MAX }) {
            if is_late(done) {
                found.next = Some(done);
                return Ok(found);
            }
            let results = match reads_all {
                true => read_each(tiering, (image, key), some).await,
                false => find_each(tiering, (image, key), some).await?,
            };
            for (object, result) in some.iter().zip(results) {
                let end = object.end.min(needed.end);
                match result {
                    Ok(()) => (found.objects, found.bytes) = (found.objects + 1, found.bytes + object.bytes),
                    Err(cause) if cause.is_damage() => found.note_damage(done, end, cause),
                    Err(error) => return Err(error),
                }
                done = end;
            }
        }
    }
    Ok(found)
}

impl PartitionFindings {
    /// Adjacent ranges become one, with the first cause.
    fn note_damage(&mut self, start: Offset, end: Offset, cause: RemoteError) {
        match self.damage.last_mut() {
            Some((_, last_end, _)) if *last_end == start => *last_end = end,
            _ => self.damage.push((start, end, cause)),
        }
    }
}

async fn read_each<P: NodePlatform>(
    tiering: &Tiering<P>,
    (image, key): (&Image, PartitionKey),
    objects: &[TierPart],
) -> Vec<Result<(), RemoteError>> {
    let read = async |object: &TierPart| {
        let _memory = tiering.memory.acquire(object.bytes).await;
        tiering.remote.verify_in(image, key, object).await
    };
    concurrently(AT_ONCE, objects.iter().map(read)).await
}

/// Looks the objects up in listings that begin just before their names.
async fn find_each<P: NodePlatform>(
    tiering: &Tiering<P>,
    (image, key): (&Image, PartitionKey),
    objects: &[TierPart],
) -> Result<Vec<Result<(), RemoteError>>, RemoteError> {
    let places = objects.iter().map(|object| names::place(image, &key, object.id));
    let (mut wanted, mut results) = (BTreeMap::from_iter(places.zip(0..)), vec![Ok(()); objects.len()]);
    while let Some(((folder, first), _)) = wanted.first_key_value() {
        let (folder, first) = (folder.clone(), first.clone());
        let listed = (tiering
            .remote
            .list_after(folder.clone(), first[..first.len() - 1].into()))
        .await?;
        // The first name is settled in any case, or a store that lists wrongly would be asked for ever.
        let last = listed.get(PAGE_OBJECTS - 1).map(|(last, _)| last.clone().max(first));
        let sizes = BTreeMap::from_iter(listed);
        let is_settled = |(of, name): &(String, String), _: &mut usize| {
            *of == folder && last.as_ref().is_none_or(|last| name <= last)
        };
        for ((folder, name), index) in wanted.extract_if(.., is_settled) {
            let (object, size, name) = (&objects[index], sizes.get(&name), format!("{folder}/{name}"));
            results[index] = match size {
                None => Err(StoreError::Missing { name }.into()),
                Some(size) if *size < object.bytes + u64::from(object.index_bytes) => {
                    Err(StoreError::Short { name }.into())
                }
                Some(_) => Ok(()),
            };
        }
    }
    Ok(results)
}

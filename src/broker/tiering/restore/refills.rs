//! The restored partitions whose leaders still copy records from the store to the disks.

use millrace_cluster::metadata::{
    Image, MetadataRecord, rows,
    tier::{Catalog, Role},
};
use millrace_engine::PartitionKey;
use uuid::Uuid;

use super::error::{RestoreError, abridged};
use crate::{
    node::{controller, services::NodePlatform},
    tiering::{Tiering, points::tail_of},
};

/// Those of one topic, or of all.
fn keys(image: &Image, topic: Option<Uuid>) -> impl Iterator<Item = PartitionKey> {
    let catalogs = (image.catalogs().iter()).filter(move |(key, _)| topic.is_none_or(|topic| key.topic == topic));
    let refilling = catalogs.filter(|(key, c)| c.role == Role::Refill || image.has_row(&rows::TAIL.of(**key)));
    refilling.map(|(key, _)| *key)
}

/// What a restore waits for; `None` once all are done.
pub(in crate::tiering) fn waiting(image: &Image, topic: Option<Uuid>) -> Option<String> {
    let left = keys(image, topic).filter_map(|key| {
        let (topic, _) = image.find(&key.topic, key.partition)?;
        Some(format!("{}-{}", topic.name, key.partition))
    });
    abridged(left).map(|left| format!("leaders are copying records from the store, and log why if they cannot: {left}"))
}

/// Lets them go on past damaged objects.
pub(in crate::tiering) async fn skip_damage<P: NodePlatform>(
    tiering: &Tiering<P>,
    topic: Option<Uuid>,
) -> Result<(), RestoreError> {
    let keys = Vec::from_iter(keys(&tiering.context.view().image, topic));
    let decide = |_: &_, image: &Image, key: &PartitionKey| Ok((skipping(image, *key), ()));
    let outcomes = controller::propose_each(&tiering.node, keys, false, decide).await;
    outcomes.into_iter().collect()
}

/// Only a tail can skip damage, so a whole backup becomes one.
fn skipping(image: &Image, key: PartitionKey) -> Vec<MetadataRecord> {
    let (row, mut records) = (rows::TAIL.of(key), Vec::new());
    let as_tail = |backup: &Catalog| {
        let tail = tail_of(backup, backup.start, backup.next_offset())?;
        let mut catalog = backup.emptied(Role::Backup);
        catalog.delete_below(backup.start);
        catalog.generation += 1;
        records.push(catalog.record(&key));
        Some(tail)
    };
    let backup = image
        .catalogs()
        .get(&key)
        .filter(|catalog| catalog.role == Role::Refill);
    if let Some(mut tail) = image
        .row(&row)
        .or_else(|| backup.map(|backup| &**backup).and_then(as_tail))
    {
        tail.skips_damage = true;
        records.push(row.set(tail));
    }
    records
}

//! Where a cluster's objects are in the store, and what the metadata says about the store as a whole.
//!
//! ```text
//! CLUSTER-ID/claims/TOKEN                                   shows that this is the cluster's store
//! CLUSTER-ID/topics/TOPIC-ID/PARTITION/GENERATION-RANDOM    batches, or a page
//! ```

use millrace_cluster::metadata::{
    Image, NodeId, rows,
    tier::{Catalog, ObjectId, Role},
};
use millrace_engine::PartitionKey;

/// Whether a node has found the cluster's claim, and so can read what other nodes upload.
pub(crate) fn shares_store(image: &Image, node: NodeId) -> bool {
    (image.row(&rows::CLAIM)).is_some_and(|token| image.row(&rows::FOUND_CLAIM.at(node)) == Some(token))
}

/// The cluster id of each [era](ObjectId::era). The last is this cluster's own.
pub(crate) fn lineage(image: &Image) -> Vec<String> {
    let mut ids = image.row(&rows::ANCESTORS).unwrap_or_default();
    ids.push(image.cluster_id.clone());
    ids
}

/// The era of the objects that this cluster writes.
pub(crate) fn own_era(image: &Image) -> u32 {
    image.row(&rows::ANCESTORS).map_or(0, |ids| ids.len() as u32)
}

/// Whether a catalog is a backup that an ancestor has written. The restored log has its records in other leader
/// epochs, and the ancestor may delete its objects at any time, so this cluster replaces the whole backup.
pub(crate) fn is_inherited_backup(image: &Image, catalog: &Catalog) -> bool {
    let last = catalog
        .parts
        .last()
        .filter(|_| catalog.role == Role::Backup && catalog.has_records());
    last.is_some_and(|last| last.id.era != own_era(image))
}

pub fn claims(cluster: &str) -> String {
    format!("{cluster}/claims")
}

pub(crate) fn topics(cluster: &str) -> String {
    format!("{cluster}/topics")
}

pub(crate) fn partition(cluster: &str, key: &PartitionKey) -> String {
    format!("{}/{}/{}", topics(cluster), key.topic, key.partition)
}

/// The topic in whose folder an object of a partition is. A restored topic borrows objects of another one.
pub(crate) fn holder(image: &Image, key: &PartitionKey, id: ObjectId) -> PartitionKey {
    let loans = image.row(&rows::LOANS.at(*key)).unwrap_or_default();
    let loan = loans.iter().find(|loan| id.generation < loan.generation);
    let topic = loan.map_or(key.topic, |loan| loan.lender);
    PartitionKey { topic, ..*key }
}

/// The folder of an object or page of a partition, and its name there.
pub(crate) fn place(image: &Image, key: &PartitionKey, id: ObjectId) -> (String, String) {
    let ancestors = image.row(&rows::ANCESTORS).unwrap_or_default();
    let mut lineage = ancestors.iter().chain([&image.cluster_id]);
    let cluster = lineage.nth(id.era as usize).map_or("", String::as_str);
    let name = format!("{:012}-{:016x}", id.generation, id.random);
    (partition(cluster, &holder(image, key, id)), name)
}

/// A name that sorts just before those of a generation's objects.
pub(crate) fn before_generation(generation: u64) -> String {
    format!("{generation:012}")
}

/// The full name of an object or page.
pub(crate) fn object(image: &Image, key: &PartitionKey, id: ObjectId) -> String {
    let (folder, name) = place(image, key, id);
    format!("{folder}/{name}")
}

/// The partition whose folder has the object with this full name, and the object's id with the era 0.
pub(crate) fn parse(name: &str) -> Option<(PartitionKey, ObjectId)> {
    let mut parts = name.rsplit('/');
    let id = id_of(0, parts.next()?)?;
    let (partition, topic) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    Some((PartitionKey { topic, partition }, id))
}

/// The id of an object in a partition's folder; `None` for a name that no broker writes.
pub(crate) fn id_of(era: u32, name: &str) -> Option<ObjectId> {
    let (generation, random) = name.split_once('-')?;
    let random = u64::from_str_radix(random, 16).ok()?;
    Some(ObjectId::new(era, generation.parse().ok()?, random))
}

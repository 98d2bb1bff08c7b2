//! Where a cluster's objects are in the store, and what the metadata says about the store as a whole.
//!
//! ```text
//! CLUSTER-ID/claims/TOKEN                                   shows that this is the cluster's store
//! CLUSTER-ID/topics/TOPIC-ID/PARTITION/GENERATION-RANDOM    batches, or a page
//! ```

use millrace_cluster::metadata::{ConfigResource, Image, MetadataRecord, NodeId, tier::ObjectId};
use millrace_engine::PartitionKey;

/// The resource of the entries below. No topic can have this name.
const STORE: &str = "tiering/store";
/// The entry with the token of the cluster's claim.
pub(crate) const CLAIM: &str = "claim";
/// The entry with the ids of the clusters that this one was restored from, oldest first, separated by commas.
pub(crate) const ANCESTORS: &str = "ancestors";
/// The entry that is present once this cluster may delete the objects of its ancestors.
pub(crate) const OWNS_ANCESTORS: &str = "owns.ancestors";
/// The entry that is present from the first step of a restore to its last.
pub(crate) const RESTORING: &str = "restoring";
/// Begins the entries with the names of announced backups, which end with the token of a claim.
const ANNOUNCED: &str = "announced.";

/// An entry about the store.
pub(crate) fn entry<'a>(image: &'a Image, name: &str) -> Option<&'a str> {
    image.config(&ConfigResource::Topic(STORE.into()), name)
}

/// The record that sets or removes an entry about the store.
pub(crate) fn set_entry(name: &str, value: Option<String>) -> MetadataRecord {
    MetadataRecord::Config {
        resource: ConfigResource::Topic(STORE.into()),
        name: name.into(),
        value,
    }
}

/// The entry with the token of the claim that a node has found in its store.
pub(crate) fn found_by(node: NodeId) -> String {
    format!("sees.{node}")
}

/// The entry with the announced backups in the store that has the current claim.
pub(crate) fn announced(image: &Image) -> String {
    format!("{ANNOUNCED}{}", entry(image, CLAIM).unwrap_or_default())
}

/// The values of those entries, for each store that the cluster has claimed.
pub(crate) fn all_announced(image: &Image) -> Vec<&str> {
    let resource = ConfigResource::Topic(STORE.into());
    let entries = image.configs(&resource);
    (entries.filter_map(|(name, value)| name.starts_with(ANNOUNCED).then_some(value))).collect()
}

/// Whether a node has found the cluster's claim, and so can read what other nodes upload.
pub(crate) fn shares_store(image: &Image, node: NodeId) -> bool {
    entry(image, CLAIM).is_some_and(|token| entry(image, &found_by(node)) == Some(token))
}

/// The cluster id of each [era](ObjectId::era). The last is this cluster's own.
pub(crate) fn lineage(image: &Image) -> Vec<&str> {
    let ancestors = entry(image, ANCESTORS).into_iter().flat_map(|ids| ids.split(','));
    ancestors.chain([image.cluster_id.as_str()]).collect()
}

/// The era of the objects that this cluster writes.
pub(crate) fn own_era(image: &Image) -> u32 {
    lineage(image).len() as u32 - 1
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

/// The full name of an object or page.
pub(crate) fn object(image: &Image, key: &PartitionKey, id: ObjectId) -> String {
    let cluster = lineage(image).get(id.era as usize).copied().unwrap_or_default();
    format!("{}/{:012}-{:016x}", partition(cluster, key), id.generation, id.random)
}

/// The id of an object in a partition's folder; `None` for a name that no broker writes.
pub(crate) fn id_of(era: u32, name: &str) -> Option<ObjectId> {
    let (generation, random) = name.split_once('-')?;
    let random = u64::from_str_radix(random, 16).ok()?;
    Some(ObjectId::new(era, generation.parse().ok()?, random))
}

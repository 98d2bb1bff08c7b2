//! Calls between the nodes of this cluster about a mirror. A call is the number of its [`MirrorCallKind`] and
//! JSON with a list of items, and its response has a result for each item.

use std::{collections::BTreeMap, rc::Rc};

use bytes::Bytes;
use millrace_cluster::metadata::NodeId;
use millrace_engine::{PartitionKey, sync::concurrently};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use uuid::Uuid;

use super::state::Mirrors;
use crate::{
    error::BrokerError,
    mirror::model::{api::MirrorRefusal, error::MirrorError, stored::Phase},
    node::services::NodePlatform,
    replication::{calls::Channel, node_calls},
};

/// Items of one call, and their bytes. A call and its response each have at most 1 MiB.
const ITEMS_MAX: (usize, usize) = (500, 256 << 10);
/// Calls in flight for one list of items.
const AT_ONCE: usize = 4;

pub(in crate::mirror) type Results<R> = Vec<Result<R, MirrorError>>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::mirror) enum MirrorCallKind {
    Report = 0,
    Abort = 1,
    Compare = 2,
    Commit = 3,
    Problems = 4,
    Reach = 5,
    Describe = 6,
    Held = 7,
    Forget = 8,
}

impl MirrorCallKind {
    pub(in crate::mirror) fn of(call: &[u8]) -> Option<Self> {
        let all = [
            Self::Report,
            Self::Abort,
            Self::Compare,
            Self::Commit,
            Self::Problems,
            Self::Reach,
            Self::Describe,
            Self::Held,
            Self::Forget,
        ];
        all.into_iter().find(|kind| call.first() == Some(&(*kind as u8)))
    }
}

/// The mirror of a call, as the caller's metadata has it.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::mirror) struct Subject {
    pub name: String,
    pub phase: Option<Phase>,
    /// Every shard waits for this version of the metadata before it acts.
    version: u64,
}

/// A partition of this cluster: the id of its topic, and its index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::mirror) struct Key(u128, u32);

impl From<PartitionKey> for Key {
    fn from(key: PartitionKey) -> Self {
        Self(key.topic.as_u128(), key.partition)
    }
}

impl From<Key> for PartitionKey {
    fn from(Key(topic, partition): Key) -> Self {
        let topic = Uuid::from_u128(topic);
        Self { topic, partition }
    }
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("calls and their responses are JSON")
}

/// Sends each item to its node. `phase` is the one that the items were decided in.
pub(in crate::mirror) async fn scatter<P: NodePlatform, T: Serialize, R: DeserializeOwned>(
    mirrors: &Mirrors<P>,
    (name, phase): (&str, Option<Phase>),
    kind: MirrorCallKind,
    items: &[(Option<NodeId>, T)],
) -> Results<R> {
    let (name, version) = (name.to_owned(), mirrors.context.view().image.version);
    let subject = &Subject { name, phase, version };
    let mut parts = BTreeMap::<NodeId, Vec<(usize, Vec<usize>)>>::new();
    for (place, (node, item)) in items.iter().enumerate() {
        let Some(node) = node else { continue };
        let (of_node, bytes) = (parts.entry(*node).or_default(), json(item).len());
        match of_node.last_mut() {
            Some((sum, places)) if places.len() < ITEMS_MAX.0 && *sum + bytes <= ITEMS_MAX.1 => {
                *sum += bytes;
                places.push(place);
            }
            _ => of_node.push((bytes, vec![place])),
        }
    }
    let call = |(node, places): (NodeId, Vec<usize>)| async move {
        let part: Vec<&T> = places.iter().map(|place| &items[*place].1).collect();
        let request = [vec![kind as u8], json(&(subject, part))].concat();
        let response = node_calls::call_node(&mirrors.node.replication, Channel::Mirrors, node, request.into()).await;
        let response = response
            .map_err(|error| MirrorError::Node { node, error })
            .and_then(|response| {
                let results = serde_json::from_slice::<Vec<Result<R, MirrorRefusal>>>(&response).ok();
                (results.filter(|results| results.len() == places.len()))
                    .ok_or_else(|| MirrorError::refused(format!("node {node} cannot read a call: upgrade all brokers")))
            });
        (places, response)
    };
    let parts = (parts.into_iter()).flat_map(|(node, parts)| parts.into_iter().map(move |(_, places)| (node, places)));
    let mut results: Results<R> = (items.iter().map(|_| Err(MirrorError::not_yet("no node leads it here")))).collect();
    for (places, response) in concurrently(AT_ONCE, parts.map(call)).await {
        match response {
            Ok(each) => (places.iter().zip(each)).for_each(|(place, r)| results[*place] = r.map_err(Into::into)),
            Err(error) => places.iter().for_each(|place| results[*place] = Err(error.clone())),
        }
    }
    results
}

/// Sends each item to the leader of its partition.
pub(in crate::mirror) async fn to_leaders<P: NodePlatform, T: Serialize, R: DeserializeOwned>(
    mirrors: &Mirrors<P>,
    name: &str,
    kind: MirrorCallKind,
    items: impl Iterator<Item = (PartitionKey, T)>,
) -> Results<R> {
    let view = mirrors.context.view();
    let leader = |key: PartitionKey| view.image.partition(&key.topic, key.partition)?.leader;
    let items: Vec<_> = items.map(|(key, item)| (leader(key), (Key::from(key), item))).collect();
    scatter(mirrors, (name, mirrors.phase(name)), kind, &items).await
}

/// The response to a call. It is empty if the call cannot be read.
pub(in crate::mirror) async fn respond<P: NodePlatform, T: DeserializeOwned, R: Serialize>(
    mirrors: &Mirrors<P>,
    call: &[u8],
    work: impl AsyncFnOnce(Subject, Vec<T>) -> Results<R>,
) -> Bytes {
    let Ok((subject, items)) = serde_json::from_slice::<(Subject, Vec<T>)>(&call[1..]) else {
        return Bytes::new();
    };
    let results = match mirrors.reach_version(subject.version).await {
        Ok(()) => work(subject, items).await,
        Err(error) => items.iter().map(|_| Err(error.clone())).collect(),
    };
    let results: Vec<_> = results.into_iter().map(|r| r.map_err(MirrorRefusal::from)).collect();
    json(&results).into()
}

/// The response to a call of [`to_leaders`]. `work` runs on the shard of each partition.
pub(in crate::mirror) async fn respond_on_shards<P, T, R, F>(
    mirrors: &Rc<Mirrors<P>>,
    call: &[u8],
    work: fn(Rc<Mirrors<P>>, String, PartitionKey, T) -> F,
) -> Bytes
where
    P: NodePlatform,
    T: DeserializeOwned + Send + 'static,
    R: Serialize + Send + 'static,
    F: Future<Output = Result<R, MirrorError>> + 'static,
{
    let on_shards = async |subject: Subject, items: Vec<(Key, T)>| {
        let view = mirrors.context.view();
        // The first shard finds that it has no replica of a partition without a place.
        let shard = |key: Key| {
            view.placement
                .get(&PartitionKey::from(key))
                .map_or(0, |shard| shard.index())
        };
        let items = items.into_iter().map(|item| (shard(item.0), item)).collect();
        let on_shard = move |mirrors: Rc<Mirrors<P>>, items: Vec<(Key, T)>| {
            let subject = subject.clone();
            async move {
                if let Err(error) = mirrors.reach_version(subject.version).await {
                    return items.iter().map(|_| Err(error.clone())).collect();
                }
                let one = |(key, item): (Key, T)| work(Rc::clone(&mirrors), subject.name.clone(), key.into(), item);
                concurrently(ITEMS_MAX.0, items.into_iter().map(one)).await
            }
        };
        let results = mirrors.router.scatter(mirrors, items, on_shard).await;
        (results
            .into_iter()
            .map(|result| result.unwrap_or_else(|_| Err(BrokerError::NotLeader.into()))))
        .collect()
    };
    respond(mirrors, call, on_shards).await
}

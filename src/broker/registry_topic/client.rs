//! Reads the registry's topic and appends to it, from any shard of any node. Each function makes one attempt.

use std::{rc::Rc, sync::Arc};

use bytes::Bytes;
use millrace_cluster::{
    controller::{
        registry_topic::{self, MANAGED, TOPIC},
        topics::NewTopic,
    },
    metadata::{
        Image,
        mirror::WriteGuard,
        record::{decode, encode},
    },
};
use millrace_engine::PartitionKey;
use thiserror::Error;
use uuid::Uuid;

pub use super::messages::BATCH_BYTES_MAX;
use super::messages::{End, LogRequest, Response};
use crate::{
    node::{
        Node,
        controller::{CaughtUp, create_internal},
        services::NodePlatform,
    },
    peers::FRAME_MAX,
    replication::calls::{self, Channel},
    shard::{
        topics::{OFFSETS, REGISTRY_SETTINGS},
        view::View,
    },
};

/// Only closed segments are compacted.
const SEGMENT_BYTES: u64 = 16 << 20;

/// How far the topic was read. The default is before its first record.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Position {
    /// Nil while nothing was read.
    topic: Uuid,
    end: End,
    /// The topic's `registry.id.min` at that time.
    pub id_min: i32,
    /// Whether a mirror filled the topic at that time.
    pub is_copy: bool,
    /// The cluster's at that time.
    pub feature_level: u16,
}

impl Position {
    /// The offset of the next record.
    pub fn offset(&self) -> i64 {
        self.end.offset.0
    }

    fn is_in(&self, key: Option<PartitionKey>) -> bool {
        self.offset() == 0 || key.is_some_and(|key| key.topic == self.topic)
    }
}

/// The result of a read.
#[derive(Debug)]
pub enum ReadRecords {
    Batches {
        /// The first batch may begin before the position that was asked for.
        bytes: Bytes,
        next: Position,
        /// No committed record follows.
        is_last: bool,
    },
    /// The topic was cut or deleted since the position was read.
    Replaced,
}

/// Why the topic was not read, or a batch is not known to be committed.
#[derive(Debug, Error)]
pub enum TopicError {
    #[error("the topic {TOPIC} has {count} partitions, and a registry needs one: delete that topic if it is unused")]
    Partitions { count: usize },
    #[error(
        "the registry is read-only, because the topic {TOPIC} does not belong to it. Stop any other registry that \
         writes to that topic, and then run `millrace config set topic {TOPIC} {MANAGED}=true cleanup.policy=compact`"
    )]
    Foreign,
    #[error(
        "the registry is a read-only copy that mirror {mirror} fills: use the registry of its source, or run \
         `millrace mirror promote {mirror}`"
    )]
    Copy { mirror: String },
    #[error("the registry is frozen, because mirror {mirror} moves it to another cluster: use the registry there")]
    Frozen { mirror: String },
    /// Nothing was appended, and another attempt within seconds is unlikely to succeed.
    #[error("{reason}")]
    Lasting { reason: String },
    /// Nothing was appended.
    #[error("{reason}")]
    Passing { reason: String },
    /// The batch may be committed, now or later.
    #[error("{reason}")]
    Unconfirmed { reason: String },
}

fn passing(reason: impl ToString) -> TopicError {
    let reason = reason.to_string();
    TopicError::Passing { reason }
}

/// The error for a response that has no result of the request.
fn error_of(response: Response) -> TopicError {
    match response {
        Response::Failed { reason, is_lasting } if is_lasting => TopicError::Lasting { reason },
        Response::Failed { reason, .. } => TopicError::Passing { reason },
        Response::Unconfirmed { reason } => TopicError::Unconfirmed { reason },
        Response::Read(_) | Response::Appended(_) | Response::Diverged => TopicError::Unconfirmed {
            reason: "the leader's response does not fit the request".into(),
        },
    }
}

/// `None` if there is no topic.
fn partition_in(image: &Image) -> Result<Option<PartitionKey>, TopicError> {
    match image.topic(TOPIC) {
        Some(topic) if topic.partitions.len() != 1 => Err(TopicError::Partitions {
            count: topic.partitions.len(),
        }),
        topic => Ok(topic.map(|topic| topic.key(0))),
    }
}

/// The partition, if the registry may append to it. `None` if there is no topic.
fn writable_partition_in(image: &Image) -> Result<Option<PartitionKey>, TopicError> {
    let Some(key) = partition_in(image)? else {
        return Ok(None);
    };
    let mirror = image.mirrored().mirror_of(&key.topic).unwrap_or_default().to_owned();
    match image.mirrored().guard_of(&key.topic) {
        Some(WriteGuard::Frozen) => Err(TopicError::Frozen { mirror }),
        Some(_) => Err(TopicError::Copy { mirror }),
        None if registry_topic::is_managed(image, TOPIC) => Ok(Some(key)),
        None => Err(TopicError::Foreign),
    }
}

/// What `find` finds in the metadata. Any other result is that of the latest metadata.
async fn locate<P: NodePlatform>(
    node: &Rc<Node<P>>,
    find: fn(&Image) -> Result<Option<PartitionKey>, TopicError>,
) -> Result<Option<PartitionKey>, TopicError> {
    if let Ok(Some(key)) = find(&node.context.view().image) {
        return Ok(Some(key));
    }
    find(&latest_view(node).await?.image)
}

async fn latest_view<P: NodePlatform>(node: &Rc<Node<P>>) -> Result<Arc<View>, TopicError> {
    let catch_up = |node: Rc<Node<P>>| async move { node.coordinator().controller.catch_up(&node).await };
    match node.router.call(node, 0, catch_up).await.map_err(passing)? {
        CaughtUp::Yes => Ok(node.context.view()),
        CaughtUp::NotInTime | CaughtUp::NoQuorum => Err(passing("the metadata quorum does not respond")),
    }
}

async fn call<P: NodePlatform>(
    node: &Rc<Node<P>>,
    key: PartitionKey,
    request: &LogRequest,
) -> Result<Response, String> {
    let response = calls::call(&node.replication, Channel::Registry, key, encode(request).into()).await;
    decode(&response.map_err(|error| error.to_string())?).map_err(|error| error.to_string())
}

/// Reads committed batches at the topic's leader. A missing topic has none.
pub async fn read<P: NodePlatform>(node: &Rc<Node<P>>, from: Position) -> Result<ReadRecords, TopicError> {
    let key = locate(node, partition_in).await?;
    if !from.is_in(key) {
        return Ok(ReadRecords::Replaced);
    }
    let Some(key) = key else {
        return Ok(ReadRecords::Batches {
            bytes: Bytes::new(),
            next: Position {
                feature_level: node.context.view().image.feature_level,
                ..Position::default()
            },
            is_last: true,
        });
    };
    let view = node.context.view();
    let mut bytes = Vec::new();
    let mut expected = None;
    loop {
        let request = LogRequest::Read {
            after: from.end,
            skipped_bytes: bytes.len() as u32,
        };
        let piece = match call(node, key, &request).await.map_err(passing)? {
            Response::Read(piece) => piece,
            Response::Diverged => return Ok(ReadRecords::Replaced),
            other => return Err(error_of(other)),
        };
        let total_bytes = piece.total_bytes as usize;
        if total_bytes > FRAME_MAX {
            return Err(passing(format!(
                "its leader announces a batch of {total_bytes} bytes, and the limit is {FRAME_MAX}"
            )));
        }
        bytes.extend_from_slice(&piece.bytes);
        if total_bytes != *expected.get_or_insert(total_bytes) || piece.bytes.is_empty() && total_bytes > 0 {
            return Err(passing("a large batch was compacted while it was read"));
        }
        if bytes.len() >= total_bytes {
            return Ok(ReadRecords::Batches {
                bytes: bytes.into(),
                next: Position {
                    topic: key.topic,
                    end: piece.end,
                    id_min: registry_topic::id_min(&view.image),
                    is_copy: view.image.mirrored().guard_of(&key.topic) == Some(WriteGuard::Copy),
                    feature_level: view.image.feature_level,
                },
                is_last: piece.is_last,
            });
        }
    }
}

/// Appends a batch of at most [`BATCH_BYTES_MAX`] if the topic ends at `after`, and waits until the batch is
/// committed. A missing topic is created.
pub async fn append<P: NodePlatform>(
    node: &Rc<Node<P>>,
    after: Position,
    batch: Bytes,
) -> Result<Position, TopicError> {
    let mut key = locate(node, writable_partition_in).await?;
    if key.is_none() && after.is_in(key) {
        create_internal(node, new_topic(node)).await.map_err(passing)?;
        key = locate(node, writable_partition_in).await?;
    }
    let key = key.filter(|key| after.is_in(Some(*key)));
    let key = key.ok_or_else(|| passing("the topic was deleted"))?;
    if after.id_min != registry_topic::id_min(&node.context.view().image) {
        return Err(passing("the lowest id of new schemas has changed"));
    }
    let request = LogRequest::Append {
        after: after.end,
        batch: batch.into(),
    };
    match call(node, key, &request).await {
        Ok(Response::Appended(end)) => Ok(Position {
            topic: key.topic,
            end,
            ..after
        }),
        Ok(other) => Err(error_of(other)),
        Err(reason) => Err(TopicError::Unconfirmed { reason }),
    }
}

fn new_topic<P: NodePlatform>(node: &Node<P>) -> NewTopic {
    let segment_bytes = SEGMENT_BYTES.to_string();
    let own = [(MANAGED, "true"), ("segment.bytes", &segment_bytes)];
    let configs = REGISTRY_SETTINGS.into_iter().chain(own);
    NewTopic {
        name: TOPIC.into(),
        partitions: 1,
        replication_factor: i16::try_from(OFFSETS.replication_factor(&node.context.settings())).unwrap_or(i16::MAX),
        assignments: Vec::new(),
        configs: configs.map(|(name, value)| (name.into(), Some(value.into()))).collect(),
    }
}

//! The topics of a request, for the line that is logged if it turns out to be slow.

use bytestring::ByteString;
use millrace_cluster::metadata::Image;
use millrace_net::kafka::messages::Body;
use uuid::Uuid;

/// The first topic of a request, by its name or its id, and the number of all.
#[derive(Default)]
pub(super) struct RequestTopics {
    name: ByteString,
    id: Uuid,
    pub(super) count: usize,
}

impl RequestTopics {
    pub(super) fn of<T>(topics: &[T], named: impl Fn(&T) -> (Option<&ByteString>, Uuid)) -> Self {
        let (name, id) = topics.first().map(named).unwrap_or_default();
        Self {
            name: name.cloned().unwrap_or_default(),
            id,
            count: topics.len(),
        }
    }

    /// The name keeps the memory of its request, so requests that wait on purpose have none. Nor has Produce, whose
    /// response names its topics.
    pub(super) fn of_body(body: &Body) -> Self {
        let nil = Uuid::nil();
        match body {
            Body::Metadata(r) => Self::of(r.topics.as_deref().unwrap_or_default(), |t| {
                (t.name.as_ref(), t.topic_id)
            }),
            Body::ListOffsets(r) => Self::of(&r.topics, |t| (Some(&t.name), nil)),
            Body::OffsetCommit(r) => Self::of(&r.topics, |t| (Some(&t.name), t.topic_id)),
            Body::TxnOffsetCommit(r) => Self::of(&r.topics, |t| (Some(&t.name), t.topic_id)),
            Body::ShareAcknowledge(r) => Self::of(&r.topics, |t| (None, t.topic_id)),
            Body::CreateTopics(r) => Self::of(&r.topics, |t| (Some(&t.name), nil)),
            Body::CreatePartitions(r) => Self::of(&r.topics, |t| (Some(&t.name), nil)),
            Body::DeleteTopics(r) if r.topics.is_empty() => Self::of(&r.topic_names, |name| (Some(name), nil)),
            Body::DeleteTopics(r) => Self::of(&r.topics, |t| (t.name.as_ref(), t.topic_id)),
            Body::DeleteRecords(r) => Self::of(&r.topics, |t| (Some(&t.name), nil)),
            _ => Self::default(),
        }
    }

    pub(super) fn first<'a>(&'a self, image: &'a Image) -> Option<&'a str> {
        match self.name.is_empty() {
            true => image.topic_by_id(&self.id).map(|topic| topic.name.as_str()),
            false => Some(&self.name),
        }
    }
}

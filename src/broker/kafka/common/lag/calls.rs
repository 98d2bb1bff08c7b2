//! Takes many questions to the nodes that can answer them, each question once.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, HashMap},
    rc::Rc,
    time::Duration,
};

use futures_lite::future;
use millrace_cluster::{
    lag::calls::{Answer, QUESTIONS_MAX, Question, Request},
    metadata::{Image, NodeId, record},
    share::state::ShareKey,
};
use millrace_engine::{PartitionKey, sync::concurrently};

use crate::{
    kafka::service::Service,
    node::services::NodePlatform,
    replication::{calls::Channel, node_calls::call_node},
    shard::topics::SHARE_STATE_TOPIC,
};

/// Bytes of the group ids in one call. The last id may add 32 KiB.
const ID_BYTES_MAX: usize = 512 << 10;
/// Calls that one node handles at the same time.
const CALLS_AT_ONCE: usize = 8;

/// The partition whose leader answers a question.
pub(super) fn subject(question: &Question, image: &Image) -> Option<PartitionKey> {
    match question {
        Question::Log { key }
        | Question::Record { key, .. }
        | Question::RecordWithin { key, .. }
        | Question::Queue { key, .. } => Some((*key).into()),
        Question::ShareStart { group, key } => {
            let topic = image.topic(SHARE_STATE_TOPIC)?;
            Some(topic.key(ShareKey::new(group, (*key).into()).place(topic.partitions.len())))
        }
        Question::Throttled => None,
    }
}

pub(super) struct Round<'a> {
    image: &'a Image,
    /// Sorted, so that the offsets of a log are adjacent.
    by_node: BTreeMap<NodeId, BTreeSet<Question>>,
}

#[derive(Default)]
pub(super) struct Answers {
    by_question: HashMap<Question, Answer>,
    /// The longest delay on any node, by host and client id.
    throttled: HashMap<String, HashMap<String, u64>>,
}

impl<'a> Round<'a> {
    pub(super) fn new(image: &'a Image) -> Self {
        Self {
            image,
            by_node: BTreeMap::new(),
        }
    }

    /// A question about a partition without a leader gets no answer.
    pub(super) fn add(&mut self, question: Question) {
        let partition = subject(&question, self.image).and_then(|key| self.image.partition(&key.topic, key.partition));
        if let Some(leader) = partition.and_then(|partition| partition.leader) {
            self.by_node.entry(leader).or_default().insert(question);
        }
    }

    /// Asks each node that has a question so far.
    pub(super) fn add_throttled(&mut self) {
        for questions in self.by_node.values_mut() {
            questions.insert(Question::Throttled);
        }
    }

    /// The answers that come within `patience`.
    pub(super) async fn run(self, service: &Rc<Service<impl NodePlatform>>, patience: Duration) -> Answers {
        let context = &service.context;
        let answers = RefCell::new(Answers::default());
        // The rest of the time is for the last responses.
        let reads_until = context.now() + patience / 2;
        let call = async |node: NodeId, questions: Vec<Question>| {
            let left = reads_until.saturating_duration_since(context.now());
            let request = Request {
                questions,
                patience_ms: left.as_millis().try_into().unwrap_or(u32::MAX),
            };
            let response = call_node(
                &service.replication,
                Channel::Lag,
                node,
                record::encode(&request).into(),
            )
            .await;
            // The report of health names a node that does not respond.
            if let Some(found) = response
                .ok()
                .and_then(|bytes| record::decode::<Vec<Answer>>(&bytes).ok())
                && found.len() == request.questions.len()
            {
                answers.borrow_mut().extend(request.questions, found);
            }
        };
        let call = &call;
        let of_nodes = self.by_node.into_iter().map(|(node, questions)| {
            let mut questions = questions.into_iter();
            let calls = std::iter::from_fn(move || Some(call(node, next_call(&mut questions)?)));
            concurrently(CALLS_AT_ONCE, calls)
        });
        let all = async { drop(concurrently(usize::MAX, of_nodes).await) };
        future::or(all, context.sleep(patience)).await;
        answers.take()
    }
}

/// Takes as many questions as fit a call; `None` if none is left.
fn next_call(questions: &mut impl Iterator<Item = Question>) -> Option<Vec<Question>> {
    let mut call = Vec::new();
    let mut id_bytes = 0;
    while call.len() < QUESTIONS_MAX
        && id_bytes < ID_BYTES_MAX
        && let Some(question) = questions.next()
    {
        if let Question::ShareStart { group, .. } | Question::Queue { group, .. } = &question {
            id_bytes += group.len();
        }
        call.push(question);
    }
    Some(call).filter(|call| !call.is_empty())
}

impl Answers {
    fn extend(&mut self, questions: Vec<Question>, answers: Vec<Answer>) {
        for (question, answer) in questions.into_iter().zip(answers) {
            let Answer::Throttled(fetchers) = answer else {
                self.by_question.insert(question, answer);
                continue;
            };
            for fetcher in fetchers {
                let longest_ms = (self.throttled.entry(fetcher.host).or_default())
                    .entry(fetcher.client_id)
                    .or_default();
                *longest_ms = fetcher.throttled_ms.max(*longest_ms);
            }
        }
    }

    pub(super) fn get(&self, question: &Question) -> Option<&Answer> {
        self.by_question.get(question)
    }

    /// How long quotas have delayed a client's fetches, if they have in the last minute.
    pub(super) fn throttled_ms(&self, host: &str, client_id: &str) -> u64 {
        let found = self.throttled.get(host).and_then(|clients| clients.get(client_id));
        found.copied().unwrap_or(0)
    }
}

//! The partitions that a request names, and the questions to their leaders.

use std::{collections::BTreeMap, ops::Range, rc::Rc, sync::Arc, time::Duration};

use millrace_broker::{
    kafka::{linux_calls::catch_up, service::Service},
    node::controller::CaughtUp,
    replication::calls::{self, Channel},
    shard::view::View,
};
use millrace_client::{consumer::Isolation, requests::key_search::Evidence};
use millrace_cluster::{
    access::acl::{Operation, ResourceType},
    metadata::{NodeId, PartitionImage, TopicImage},
};
use millrace_engine::sync::{Permit, concurrently};
use millrace_layout::{self as layout, LayoutId};

use super::{
    reading::READ_PATIENCE,
    shown::{DecodedRecords, Outcomes, Problems},
};
use crate::console::{
    browse::{
        Start,
        cursor::Cursor,
        decoding::{Decode, DecodingQuestion, Undecoded},
        key_counts::KeyCounts,
        messages::{Answer, KEYS_LEVEL, PARTITIONS_MAX, Question, RECORDS_MAX, ReadingUser, Task},
        outcomes::{CommitState, MarkedAnswer},
    },
    context::Console,
    http::{
        query::Query,
        reply::{RequestFailure, json},
    },
    viewer::Viewer,
};

/// Records in a response unless `limit` says otherwise.
const RECORDS_DEFAULT: usize = 50;

/// The parameters that all requests for records share.
pub(super) struct Asked {
    pub(super) topic: String,
    /// `None` for all.
    pub(super) partitions: Option<Range<i64>>,
    pub(super) isolation: Isolation,
    pub(super) limit: usize,
    /// Whether the JSON of keys and values is wanted, too.
    pub(super) decodes: bool,
}

impl Asked {
    /// Takes `topic`, `partition`, `isolation` and `limit` out of a query.
    pub(super) fn read(query: &mut Query) -> Result<Self, RequestFailure> {
        let asked = Self::read_partitions(query)?;
        let limit = query.parsed("limit")?.unwrap_or(RECORDS_DEFAULT);
        if !(1..=RECORDS_MAX).contains(&limit) {
            return Err(RequestFailure::bad_request(format!(
                "limit must be from 1 to {RECORDS_MAX}"
            )));
        }
        Ok(Self { limit, ..asked })
    }

    /// The same without `limit`.
    pub(super) fn read_partitions(query: &mut Query) -> Result<Self, RequestFailure> {
        let topic = query.required("topic")?;
        let partitions = query.text("partition").map(|text| {
            let (first, last) = text.split_once('-').unwrap_or((&text, &text));
            match (first.parse::<u32>(), last.parse::<u32>()) {
                (Ok(first), Ok(last)) if first <= last => Ok(i64::from(first)..i64::from(last) + 1),
                _ => Err(RequestFailure::bad_request(
                    "partition must be a number, or a range such as 0-99",
                )),
            }
        });
        let isolation = query.text("isolation").map(|text| text.parse()).transpose();
        let isolation = isolation.map_err(|error| RequestFailure::bad_request(format!("for isolation, {error}")))?;
        Ok(Self {
            topic,
            partitions: partitions.transpose()?,
            isolation: isolation.unwrap_or_default(),
            limit: RECORDS_DEFAULT,
            decodes: true,
        })
    }
}

/// Where a request starts.
pub(super) enum Origin {
    /// The same start in each partition.
    Start(Start),
    /// At a cursor that is not checked yet.
    Cursor(String),
}

/// Partitions that exist and that the viewer may read.
pub(super) struct Selection<'a> {
    console: &'a Rc<Console>,
    viewer: &'a Viewer,
    view: Arc<View>,
    topic: Arc<TopicImage>,
    partitions: Range<usize>,
    pub(super) is_committed: bool,
    pub(super) limit: usize,
    decodes: bool,
}

/// The leaders' responses.
#[derive(Default)]
pub(super) struct Answers {
    pub(super) answers: Vec<Answer>,
    pub(super) outcomes: Outcomes,
    pub(super) decoded: DecodedRecords,
    pub(super) undecoded: Option<Undecoded>,
    pub(super) problems: Problems,
    pub(super) evidence: Vec<Evidence>,
    pub(super) key_counts: KeyCounts,
    /// The memory of the responses.
    pub(super) memory: Vec<Permit>,
}

impl<'a> Selection<'a> {
    /// Checks the viewer's rights first, so that nobody learns which topics there are.
    pub(super) async fn new(
        console: &'a Rc<Console>,
        viewer: &'a Viewer,
        asked: &Asked,
    ) -> Result<Self, RequestFailure> {
        let name = &asked.topic;
        viewer.require_login()?;
        viewer.require(Operation::Read, ResourceType::Topic, name)?;
        let mut view = Arc::clone(&viewer.view);
        if view.image.topic(name).is_none() {
            // Another node may have just created the topic.
            let latest = |service: Rc<Service>| async move {
                (catch_up(&service).await == CaughtUp::Yes).then(|| service.context.view())
            };
            let latest = console.on_shard_within(0, READ_PATIENCE, latest).await?;
            view = latest.ok_or_else(|| {
                RequestFailure::unavailable(format!(
                    "this node cannot tell whether there is a topic {name}: the metadata quorum does not respond"
                ))
            })?;
        }
        let topic = view.image.topic(name).cloned();
        let topic = topic.ok_or_else(|| RequestFailure::not_found(format!("there is no topic {name}")))?;
        let count = topic.partitions.len() as i64;
        let partitions = asked.partitions.clone().unwrap_or(0..count);
        if partitions.start < 0 || partitions.end > count {
            let (missing, last) = (partitions.end - 1, count - 1);
            let message = format!("topic {name} has no partition {missing}: its last is {last}");
            return Err(RequestFailure::not_found(message));
        }
        let partitions = partitions.start as usize..partitions.end as usize;
        if partitions.len() > PARTITIONS_MAX {
            return Err(RequestFailure::bad_request(format!(
                "{PARTITIONS_MAX} partitions can be read at once, not {}: choose a range such as 0-{}",
                partitions.len(),
                PARTITIONS_MAX - 1
            )));
        }
        Ok(Self {
            console,
            viewer,
            view,
            topic,
            partitions,
            is_committed: asked.isolation == Isolation::ReadCommitted,
            limit: asked.limit,
            decodes: asked.decodes,
        })
    }

    /// Those of the whole topic.
    pub(super) fn partition_count(&self) -> u32 {
        self.topic.partitions.len() as u32
    }

    pub(super) fn has_keys_level(&self) -> bool {
        self.view.image.feature_level >= KEYS_LEVEL
    }

    /// Fails while a leader may not know the questions about keys.
    pub(super) fn require_keys_level(&self) -> Result<(), RequestFailure> {
        match self.has_keys_level() {
            true => Ok(()),
            false => Err(RequestFailure::bad_request(format!(
                "this needs feature level {KEYS_LEVEL}: upgrade all nodes, and run millrace cluster upgrade"
            ))),
        }
    }

    pub(super) fn cursor(&self, origin: &Origin) -> Result<Cursor, RequestFailure> {
        let (topic, first, count) = (self.topic.id, self.partitions.start as u32, self.partitions.len());
        match origin {
            Origin::Start(start) => Ok(Cursor::new(topic, first, count, *start)),
            Origin::Cursor(text) => Cursor::decode(text, topic, first, count).map_err(RequestFailure::bad_request),
        }
    }

    /// Asks the nodes that lead the partitions, all at once. `task` gets their number, and returns
    /// what each is to do and how many entries it may return.
    pub(super) async fn ask(
        &self,
        starts: impl Iterator<Item = (u32, Start)>,
        task: impl FnOnce(usize) -> (Task, usize),
    ) -> Answers {
        let mut all = Answers::default();
        let mut by_leader = BTreeMap::<NodeId, Vec<_>>::new();
        for (partition, start) in starts {
            let image = &self.topic.partitions[partition as usize];
            match image.leader {
                Some(leader) => by_leader.entry(leader).or_default().push((partition, start)),
                None => all.problems.note_leaderless(partition, self.why_leaderless(image)),
            }
        }
        let (task, limit) = task(by_leader.len().max(1));
        let may_read_layouts = self.viewer.may(Operation::Read, ResourceType::Topic, layout::TOPIC);
        let asked = by_leader.iter().map(|(node, partitions)| {
            let decode = self.decodes.then_some(Decode::Records { may_read_layouts });
            self.ask_node(*node, self.question(task.clone(), limit, partitions.clone()), decode)
        });
        for (answered, partitions) in (concurrently(by_leader.len(), asked).await.into_iter()).zip(by_leader.values()) {
            match answered {
                Ok((
                    MarkedAnswer {
                        mut answer,
                        uncommitted,
                        decoded,
                        undecoded,
                        evidence,
                        key_counts,
                        ..
                    },
                    memory,
                )) => {
                    let marks = uncommitted.unwrap_or_else(|| {
                        let places = answer.entries.iter().filter(|_| !self.is_committed).map(|e| e.place);
                        places
                            .map(|p| (p.partition, p.first_offset, CommitState::Unknown))
                            .collect()
                    });
                    for (partition, offset, outcome) in marks {
                        all.outcomes.insert((partition, offset), outcome);
                    }
                    for (partition, offset, parts) in decoded {
                        all.decoded.insert((partition, offset), parts);
                    }
                    if let Some(Undecoded { records, reason }) = undecoded {
                        let sum = all.undecoded.get_or_insert(Undecoded { records: 0, reason });
                        sum.records = sum.records.saturating_add(records);
                    }
                    for (partition, reason) in answer.problems.drain(..) {
                        all.problems.note(partition, reason);
                    }
                    all.evidence.extend(evidence.map(Evidence::from));
                    if let Some(counts) = key_counts {
                        all.key_counts.add(counts);
                    }
                    all.answers.push(answer);
                    all.memory.push(memory);
                }
                Err(reason) => {
                    for (partition, _) in partitions {
                        all.problems.note(*partition, reason.clone());
                    }
                }
            }
        }
        all
    }

    /// Asks the leader of the selected topic, which is that of descriptions, for the text of one.
    pub(super) async fn description(&self, id: LayoutId) -> Result<String, String> {
        let (topic, partition) = (&self.topic.name, &self.topic.partitions[0]);
        let leader = partition.leader;
        let leader = leader.ok_or_else(|| format!("{topic} has no leader: {}", self.why_leaderless(partition)))?;
        let question = self.question(Task::Forward, 1, vec![(0, Start::Offset(0))]);
        let (mut found, _memory) = (self.ask_node(leader, question, Some(Decode::Description(id.to_string())))).await?;
        found.description.ok_or_else(|| match found.answer.problems.pop() {
            Some((_, reason)) => format!("{topic} cannot be read: {reason}"),
            None => format!("{topic} has no valid description of it"),
        })
    }

    fn question(&self, task: Task, limit: usize, partitions: Vec<(u32, Start)>) -> Question {
        Question {
            reader: ReadingUser {
                user: self.viewer.user.clone(),
                host: self.viewer.host,
                node: self.view.me.0,
            },
            topic: self.topic.id.into_bytes(),
            is_committed: self.is_committed,
            task,
            limit,
            partitions,
        }
    }

    async fn ask_node(
        &self,
        node: NodeId,
        question: Question,
        decode: Option<Decode>,
    ) -> Result<(MarkedAnswer, Permit), String> {
        let question = json(&DecodingQuestion { question, decode }).map_err(|failure| failure.message)?;
        // A call times out earlier by itself. The local node is asked without a call.
        let patience = calls::TIMEOUT + Duration::from_secs(5);
        let asked = (self.console).ask_bytes(Channel::ConsoleRecords, node, question, patience);
        let (bytes, mut memory) = asked.await.map_err(|unanswered| unanswered.reason)?;
        // What is decoded from it, and the response that is made of that.
        memory.resize(2 * bytes.len() as u64);
        let answer = serde_json::from_slice(&bytes);
        let answer = answer.map_err(|error| format!("the answer of node {node} is not understood: {error}"))?;
        Ok((answer, memory))
    }

    fn why_leaderless(&self, partition: &PartitionImage) -> String {
        let is_down = |node: &&NodeId| self.view.image.broker(**node).is_none_or(|broker| broker.fenced);
        let mut down: Vec<_> = partition.replicas.iter().filter(is_down).map(|node| node.0).collect();
        down.sort_unstable();
        match &down[..] {
            [] => "no replica is both sound and in sync".to_owned(),
            [node] => format!("node {node} is down"),
            nodes => format!("nodes {} are down", super::shown::listed(nodes)),
        }
    }
}

/// The only one of some alternatives that a query has, if any. `names` lists their parameters.
pub(super) fn one_of<T>(names: &str, given: impl IntoIterator<Item = Option<T>>) -> Result<Option<T>, RequestFailure> {
    let mut given = given.into_iter().flatten();
    match (given.next(), given.next()) {
        (first, None) => Ok(first),
        _ => Err(RequestFailure::bad_request(format!("give only one of {names}"))),
    }
}

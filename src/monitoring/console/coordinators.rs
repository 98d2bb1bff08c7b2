//! Questions to the coordinators of groups and transactions on all nodes.
//!
//! A node responds for each partition of the internal topic that it serves. So the requesting node
//! can tell which partitions are missing, and says so instead of showing a short list.

use std::{collections::BTreeMap, rc::Rc};

use bytes::Bytes;
use millrace_broker::{replication::calls::Channel, shard::view::View};
use millrace_cluster::metadata::{Image, NodeId};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    context::Console,
    group_copies,
    http::reply::Reply,
    nodes::{self, Gathered, Unanswered},
    transactions,
};

/// What one node asks another. Questions and responses are JSON, and nodes of different versions
/// exchange them: add variants and optional fields only.
#[derive(Serialize, Deserialize, Debug, PartialEq)]
pub(super) enum Question {
    /// All groups that it coordinates, without their members.
    Groups,
    /// One group, with its members.
    Group { id: String },
    /// All transactional ids that it coordinates.
    Transactions,
}

/// The groups or transactional ids in one partition of an internal topic.
#[derive(Serialize, Deserialize, Debug, PartialEq)]
pub(super) struct Served<T> {
    pub partition: u32,
    pub leader_epoch: i32,
    pub entries: Vec<T>,
}

/// The responses of all nodes.
pub(super) struct Coordinated<T> {
    /// The internal topic.
    topic: &'static str,
    gathered: Gathered<Vec<Served<T>>>,
}

/// Responds to the question of a node, which may be this one.
pub(super) async fn respond(console: &Rc<Console>, question: Bytes) -> Reply {
    match nodes::question(&question)? {
        Question::Groups => group_copies::of_all(console).await,
        Question::Group { id } => group_copies::of_one(console, id).await,
        Question::Transactions => transactions::respond(console).await,
    }
}

impl<T: DeserializeOwned> Coordinated<T> {
    /// Asks every node for what it has in `topic`.
    pub(super) async fn ask(console: &Rc<Console>, view: &View, topic: &'static str, question: Question) -> Self {
        let gathered = console.ask_all(view, Channel::ConsoleGroups, &question).await;
        Self { topic, gathered }
    }

    pub(super) async fn ask_one(console: &Rc<Console>, node: NodeId, topic: &'static str, question: Question) -> Self {
        let gathered = console.ask_each(Channel::ConsoleGroups, [(node, question)]).await;
        Self { topic, gathered }
    }
}

impl<T> Coordinated<T> {
    /// When the nodes were asked, ms since 1970.
    pub(super) fn at_ms(&self) -> i64 {
        self.gathered.at_ms
    }

    pub(super) fn unanswered(&self) -> &[Unanswered] {
        &self.gathered.unanswered
    }

    /// Whether a node has responded for this partition.
    pub(super) fn has(&self, partition: u32) -> bool {
        newest(&self.gathered.answers).contains_key(&partition)
    }

    /// All entries, each with its coordinator.
    pub(super) fn entries(&self) -> impl Iterator<Item = (NodeId, &T)> {
        let served = newest(&self.gathered.answers).into_values();
        served.flat_map(|(node, served)| served.entries.iter().map(move |entry| (node, entry)))
    }

    /// A sentence for each reason why partitions are missing. `what` names the entries.
    pub(super) fn warnings(&self, image: &Image, what: &str) -> Vec<String> {
        let answers = &self.gathered.answers;
        let served = newest(answers);
        let mut missing = BTreeMap::<_, Vec<u32>>::new();
        for (_, index, partition) in image.topic(self.topic).iter().flat_map(|topic| topic.enumerate()) {
            if !served.contains_key(&index) {
                missing.entry(partition.leader).or_default().push(index);
            }
        }
        let sentence = |(leader, partitions): (Option<NodeId>, Vec<u32>)| {
            let has_answered = answers.iter().any(|(node, _)| Some(*node) == leader);
            let reason = why_unserved(self.topic, &partitions, leader, has_answered);
            format!("{what} may be missing: {reason}")
        };
        missing.into_iter().map(sentence).collect()
    }
}

/// The newest response for each partition. During a leader change, two nodes may respond for it.
fn newest<T>(answers: &[(NodeId, Vec<Served<T>>)]) -> BTreeMap<u32, (NodeId, &Served<T>)> {
    let mut newest = BTreeMap::new();
    for (node, partitions) in answers {
        for served in partitions {
            let known = newest.entry(served.partition).or_insert((*node, served));
            if served.leader_epoch > known.1.leader_epoch {
                *known = (*node, served);
            }
        }
    }
    newest
}

/// Why these partitions of an internal topic, which have the same leader, have no response.
pub(super) fn why_unserved(topic: &str, partitions: &[u32], leader: Option<NodeId>, has_answered: bool) -> String {
    let numbers: Vec<String> = partitions.iter().map(u32::to_string).collect();
    let plural = if partitions.len() == 1 { "" } else { "s" };
    let partitions = format!("partition{plural} {} of {topic}", numbers.join(", "));
    match leader {
        None => format!("no node leads {partitions}"),
        Some(node) if has_answered => format!("node {node} is loading {partitions}, or has lost the metadata quorum"),
        Some(node) => format!("node {node} leads {partitions}, and has not answered"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_two_answers_for_a_partition_that_of_the_later_leader_counts() {
        let served = |partition, leader_epoch| Served::<()> {
            partition,
            leader_epoch,
            entries: Vec::new(),
        };
        let answers = [
            (NodeId(1), vec![served(0, 4), served(1, 7), served(2, 0)]),
            (NodeId(2), vec![served(0, 5), served(1, 6)]),
        ];
        let nodes: Vec<i32> = newest(&answers).values().map(|(node, _)| node.0).collect();
        assert_eq!(nodes, [2, 1, 1]);
    }

    #[test]
    fn questions_of_feature_level_8_are_read() {
        let golden = r#"["Groups",{"Group":{"id":"g"}},"Transactions"]"#;
        let questions = [
            Question::Groups,
            Question::Group { id: "g".into() },
            Question::Transactions,
        ];
        assert_eq!(serde_json::from_str::<[Question; 3]>(golden).expect("valid"), questions);
    }
}

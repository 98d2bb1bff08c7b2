//! What `group describe` shows of a streams group (KIP-1071): its topology, its tasks, and why it has none.

use std::collections::BTreeMap;

use bytestring::ByteString;
use millrace_cli_common::requests::Cluster;
use millrace_client::requests::{ClientError, terminal::escaped};
use millrace_net::kafka::messages::{
    ListGroupsRequest, StreamsGroupDescribeRequest,
    streams_group_describe::{self as message, DescribedGroup},
};
use serde::Serialize;

use super::{Assigned, Described, ShownMember, assign, committed_positions, modern::ask, partitions};
use crate::output::table;

const STREAMS: &str = "streams";

#[derive(Serialize)]
pub(super) struct Application {
    /// Why its members get no tasks. Kafka does not tell.
    not_ready: Option<String>,
    subtopologies: Vec<Subtopology>,
    tasks: Vec<Task>,
}

#[derive(Serialize)]
struct Subtopology {
    id: String,
    sources: Vec<String>,
    repartition_sources: Vec<String>,
    repartition_sinks: Vec<String>,
    changelogs: Vec<String>,
}

#[derive(Serialize, Default)]
struct Task {
    subtopology: String,
    partition: i32,
    /// The member that runs it, and that member's process.
    active: Option<String>,
    process: Option<String>,
    /// The members that keep a copy of its state.
    standbys: Vec<String>,
}

/// `None` if there is no such streams group.
pub(super) fn find(cluster: &mut Cluster, group: &ByteString) -> Result<Option<DescribedGroup>, ClientError> {
    let request = StreamsGroupDescribeRequest {
        group_ids: vec![group.clone()],
        ..Default::default()
    };
    let response = ask(cluster, group, &request, |r| {
        r.groups.first().map_or(0, |g| g.error_code)
    })?;
    Ok(response.and_then(|mut response| response.groups.pop()))
}

/// `None` if there is no such streams group.
pub(super) fn describe(cluster: &mut Cluster, group: &ByteString) -> Result<Option<Described>, ClientError> {
    let Some(found) = find(cluster, group)? else {
        return describe_listed(cluster, group);
    };
    let subtopologies = found.topology.iter().flat_map(|one| one.subtopologies.iter().flatten());
    let application = Application {
        not_ready: found.error_message.as_deref().map(str::to_owned),
        subtopologies: subtopologies.map(subtopology).collect(),
        tasks: tasks(&found.members),
    };
    let members = found.members.iter().map(|m| ShownMember {
        epoch: Some(m.member_epoch),
        ..ShownMember::new(&m.member_id, &m.client_id, &m.client_host)
    });
    let positions = committed_positions(cluster, group)?;
    let assigned = application.assigned(cluster)?;
    Ok(Some(Described {
        group: group.to_string(),
        group_type: Some(STREAMS),
        epoch: Some(found.group_epoch),
        state: found.group_state.to_string(),
        assignor: found.assignor_name.as_deref().unwrap_or("sticky").to_owned(),
        members: Some(members.collect()),
        partitions: partitions(cluster, &positions, assigned, false)?,
        jobs: None,
        streams: Some(application),
        lateness: None,
    }))
}

/// The state and the offsets of a streams group, from a cluster that does not serve StreamsGroupDescribe for it.
fn describe_listed(cluster: &mut Cluster, group: &ByteString) -> Result<Option<Described>, ClientError> {
    let response = cluster.ask_coordinator(group, 5, &ListGroupsRequest::default(), |r| r.error_code)?;
    let found = response.groups.iter().find(|listed| listed.group_id == *group);
    let Some(found) = found.filter(|listed| listed.group_type.eq_ignore_ascii_case(STREAMS)) else {
        return Ok(None);
    };
    let positions = committed_positions(cluster, group)?;
    Ok(Some(Described {
        group: group.to_string(),
        group_type: Some(STREAMS),
        epoch: None,
        state: found.group_state.to_string(),
        assignor: String::new(),
        members: None,
        partitions: partitions(cluster, &positions, Assigned::new(), false)?,
        jobs: None,
        streams: None,
        lateness: None,
    }))
}

fn subtopology(one: &message::Subtopology) -> Subtopology {
    let names = |topics: &[message::TopicInfo]| topics.iter().map(|topic| topic.name.to_string()).collect();
    Subtopology {
        id: one.subtopology_id.to_string(),
        sources: one.source_topics.iter().map(ToString::to_string).collect(),
        repartition_sources: names(&one.repartition_source_topics),
        repartition_sinks: one.repartition_sink_topics.iter().map(ToString::to_string).collect(),
        changelogs: names(&one.state_changelog_topics),
    }
}

/// The tasks that members have or are to get, sorted.
fn tasks(members: &[message::Member]) -> Vec<Task> {
    let mut tasks = BTreeMap::new();
    let mut update = |listed: &[message::TaskIds], change: &dyn Fn(&mut Task)| {
        for ids in listed {
            for &partition in &ids.partitions {
                change(
                    tasks
                        .entry((ids.subtopology_id.clone(), partition))
                        .or_insert_with(|| Task {
                            subtopology: ids.subtopology_id.to_string(),
                            partition,
                            ..Task::default()
                        }),
                );
            }
        }
    };
    for member in members {
        update(&member.target_assignment.active_tasks, &|_| ());
        update(&member.assignment.active_tasks, &|task| {
            task.active = Some(member.member_id.to_string());
            task.process = Some(member.process_id.to_string());
        });
        update(&member.assignment.standby_tasks, &|task| {
            task.standbys.push(member.member_id.to_string());
        });
    }
    tasks.into_values().collect()
}

impl Application {
    /// The members that read each partition. An input may have fewer partitions than there are tasks.
    fn assigned(&self, cluster: &mut Cluster) -> Result<Assigned, ClientError> {
        let mut assigned = Assigned::new();
        for one in self.subtopologies.iter().filter(|_| !self.tasks.is_empty()) {
            for name in one.sources.iter().chain(&one.repartition_sources) {
                let name = ByteString::from(name.as_str());
                let count = match cluster.topic(&name) {
                    Err(ClientError::UnknownTopic(_)) => 0,
                    topic => topic?.partitions.len(),
                };
                for task in self.tasks.iter().filter(|task| task.subtopology == one.id) {
                    if let Some(member) = &task.active
                        && usize::try_from(task.partition).is_ok_and(|partition| partition < count)
                    {
                        assign(&mut assigned, member, &name, [&task.partition]);
                    }
                }
            }
        }
        Ok(assigned)
    }

    pub(super) fn to_text(&self) -> String {
        let mut text = String::new();
        if let Some(reason) = &self.not_ready {
            text += &format!("not ready: {}\n", escaped(reason));
        }
        let listed = |names: &[String]| {
            if names.is_empty() {
                "-".to_owned()
            } else {
                names.join(", ")
            }
        };
        let rows = self.subtopologies.iter().map(|one| {
            let inputs = [&one.sources[..], &one.repartition_sources].concat();
            [
                one.id.clone(),
                listed(&inputs),
                listed(&one.repartition_sinks),
                listed(&one.changelogs),
            ]
        });
        let head = ["subtopology", "reads", "repartitions to", "changelogs"];
        text += &format!("\n{}", table(head, &Vec::from_iter(rows)));
        if !self.tasks.is_empty() {
            let rows = self.tasks.iter().map(|task| {
                let id = format!("{}_{}", task.subtopology, task.partition);
                [
                    id,
                    listed(task.active.as_slice()),
                    listed(task.process.as_slice()),
                    listed(&task.standbys),
                ]
            });
            text += &format!(
                "\n{}",
                table(["task", "active on", "process", "standby on"], &Vec::from_iter(rows))
            );
        }
        text
    }
}

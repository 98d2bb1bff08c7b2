//! `millrace group`: consumer groups, their members and committed offsets.

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;
use clap::Subcommand;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        DeleteGroupsRequest, DescribeGroupsRequest, ListGroupsRequest,
        describe_groups::{DescribedGroup, DescribedGroupMember},
    },
};
use serde::Serialize;

use super::At;
use crate::{
    cli::output::{Output, or_dash, show, table},
    client::{
        ClientError, Cluster, assignors,
        attempts::Attempts,
        cluster::{PATIENCE, is_coordinator_elsewhere},
        committed::{self, code},
        offsets::{self, LATEST, Place},
        tell,
        terminal::escaped,
    },
};

/// `millrace group …`
#[derive(Subcommand)]
pub enum Group {
    /// Lists all groups.
    List {
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Shows the members of a group, its committed offsets, and how far they are behind.
    Describe {
        /// Name of the group.
        group: String,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Sets where a group goes on to read a topic, and prints the new and the old offsets. Its
    /// consumers have to be stopped.
    Seek {
        /// Name of the group.
        group: String,
        /// Name of the topic.
        #[arg(long, value_name = "NAME")]
        topic: String,
        /// beginning, end, an offset, or a time such as 2026-01-31T12:00:00Z. A partition without
        /// that offset gets the nearest one that it has.
        #[arg(long, value_name = "PLACE")]
        to: Place,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Deletes a group with its committed offsets. Its consumers have to be stopped.
    Delete {
        /// Name of the group.
        group: String,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
}

/// A line of `group list`.
#[derive(Serialize)]
struct Listed {
    group: String,
    state: String,
    protocol_type: String,
}

/// What `group describe` shows.
#[derive(Serialize)]
struct Described {
    group: String,
    /// As Kafka calls it: Empty, Stable, `PreparingRebalance` or `CompletingRebalance`.
    state: String,
    /// The assignor that its members share.
    assignor: String,
    members: Vec<Member>,
    partitions: Vec<Partition>,
}

#[derive(Serialize)]
struct Member {
    member: String,
    client_id: String,
    host: String,
}

/// A partition that is assigned or has a committed offset.
#[derive(Serialize)]
struct Partition {
    topic: String,
    partition: i32,
    committed_offset: Option<i64>,
    log_end_offset: Option<i64>,
    lag: Option<i64>,
    member: Option<String>,
}

impl Group {
    /// Runs the command and returns what it prints.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn run(self) -> Result<String, ClientError> {
        match self {
            Self::List { output, at } => {
                let groups = list(&mut Cluster::connect(&at.target()?)?)?;
                Ok(show(output, &groups, |groups| {
                    let row = |g: &Listed| [g.group.clone(), g.state.clone(), g.protocol_type.clone()];
                    table(["group", "state", "type"], &groups.iter().map(row).collect::<Vec<_>>())
                }))
            }
            Self::Describe { group, output, at } => {
                let group = describe(&mut Cluster::connect(&at.target()?)?, &group.into())?;
                Ok(show(output, &group, Described::to_text))
            }
            Self::Seek { group, topic, to, at } => {
                seek(&mut Cluster::connect(&at.target()?)?, &group.into(), &topic.into(), to)
            }
            Self::Delete { group, at } => {
                let group = ByteString::from(group);
                let request = DeleteGroupsRequest {
                    groups_names: vec![group.clone()],
                };
                let mut cluster = Cluster::connect(&at.target()?)?;
                let answer = cluster.ask_coordinator(&group, 2, &request, |r| {
                    r.results.first().map_or(0, |result| result.error_code)
                })?;
                for result in &answer.results {
                    ClientError::check_about(&format!("group {group}"), result.error_code, None)?;
                }
                Ok(format!("group {group} is deleted\n"))
            }
        }
    }
}

/// Each broker knows the groups that it coordinates.
fn list(cluster: &mut Cluster) -> Result<Vec<Listed>, ClientError> {
    cluster.metadata(Some(&[]))?;
    let mut groups = BTreeMap::new();
    for broker in cluster.brokers() {
        let mut attempts = Attempts::new(PATIENCE);
        let answer = loop {
            let answer = cluster.broker(broker)?.call(4, &ListGroupsRequest::default())?;
            // After a start it loads them first.
            if !is_coordinator_elsewhere(answer.error_code) || !attempts.wait_next() {
                break answer;
            }
        };
        ClientError::check_about(&format!("broker {broker}"), answer.error_code, None)?;
        for group in answer.groups {
            let listed = Listed {
                group: group.group_id.to_string(),
                state: group.group_state.to_string(),
                protocol_type: group.protocol_type.to_string(),
            };
            groups.insert(group.group_id, listed);
        }
    }
    Ok(groups.into_values().collect())
}

fn describe(cluster: &mut Cluster, group: &ByteString) -> Result<Described, ClientError> {
    let request = DescribeGroupsRequest {
        groups: vec![group.clone()],
        ..Default::default()
    };
    let answer = cluster.ask_coordinator(group, 6, &request, |r| r.groups.first().map_or(0, |g| g.error_code))?;
    let found = answer.groups.into_iter().next();
    let found = found.ok_or_else(|| ClientError::Response("it does not have the group".to_owned()))?;
    // Before version 6 a group that does not exist is a dead one.
    let is_unknown = found.error_code == 0 && found.group_state == "Dead";
    let error = if is_unknown {
        ResponseError::GroupIdNotFound.code()
    } else {
        found.error_code
    };
    ClientError::check_about(&format!("group {group}"), error, None)?;
    let partitions = partitions(cluster, group, &found)?;
    let member = |m: DescribedGroupMember| Member {
        member: m.member_id.to_string(),
        client_id: m.client_id.to_string(),
        host: m.client_host.to_string(),
    };
    Ok(Described {
        group: group.to_string(),
        state: found.group_state.to_string(),
        assignor: found.protocol_data.to_string(),
        members: found.members.into_iter().map(member).collect(),
        partitions,
    })
}

fn partitions(
    cluster: &mut Cluster,
    group: &ByteString,
    described: &DescribedGroup,
) -> Result<Vec<Partition>, ClientError> {
    let committed = committed::fetch(cluster, group)?;
    let mut members: BTreeMap<ByteString, BTreeMap<i32, Option<&ByteString>>> = BTreeMap::new();
    for (topic, offsets) in &committed {
        let of_topic = offsets.keys().map(|partition| (*partition, None));
        members.entry(topic.clone()).or_default().extend(of_topic);
    }
    for member in &described.members {
        // Groups that are not of consumers have something else there.
        for (topic, partitions) in assignors::read_assignment(member.member_assignment.clone()).unwrap_or_default() {
            let of_topic = partitions.into_iter().map(|p| (p, Some(&member.member_id)));
            members.entry(topic).or_default().extend(of_topic);
        }
    }
    let mut partitions = Vec::new();
    let mut attempts = Attempts::new(offsets::ELECTION);
    for (topic, members) in members {
        let numbers: BTreeSet<i32> = members.keys().copied().collect();
        let ends = match offsets::list_within(cluster, &topic, &numbers, LATEST, &mut attempts) {
            // It was deleted after the group had read it.
            Err(ClientError::UnknownTopic(_)) => BTreeMap::new(),
            ends => ends?,
        };
        for (partition, member) in members {
            let committed_offset = committed.get(&topic).and_then(|t| t.get(&partition)).copied();
            let log_end_offset = ends.get(&partition).copied();
            partitions.push(Partition {
                topic: topic.to_string(),
                partition,
                committed_offset,
                log_end_offset,
                lag: log_end_offset
                    .zip(committed_offset)
                    .map(|(end, at)| end.saturating_sub(at).max(0)),
                member: member.map(ToString::to_string),
            });
        }
    }
    Ok(partitions)
}

impl Described {
    fn to_text(&self) -> String {
        let mut text = format!(
            "group {}: {}, members: {}\n",
            escaped(&self.group),
            self.state,
            self.members.len()
        );
        if !self.members.is_empty() {
            let row = |m: &Member| [m.member.clone(), m.client_id.clone(), m.host.clone()];
            let rows: Vec<_> = self.members.iter().map(row).collect();
            text += &format!("\n{}", table(["member", "client id", "host"], &rows));
        }
        if !self.partitions.is_empty() {
            let row = |p: &Partition| {
                [
                    p.topic.clone(),
                    p.partition.to_string(),
                    or_dash(p.committed_offset),
                    or_dash(p.log_end_offset),
                    or_dash(p.lag),
                    or_dash(p.member.as_ref()),
                ]
            };
            let rows: Vec<_> = self.partitions.iter().map(row).collect();
            let head = ["topic", "partition", "committed", "log end", "lag", "member"];
            text += &format!("\n{}", table(head, &rows));
        }
        text
    }
}

fn seek(cluster: &mut Cluster, group: &ByteString, topic: &ByteString, to: Place) -> Result<String, ClientError> {
    let partitions = cluster.topic(topic)?.partitions;
    let numbers = partitions.iter().map(|p| p.partition_index).collect();
    offsets::refuse_time_as_offset(cluster, topic, &numbers, to)?;
    let before = committed::fetch(cluster, group)?.remove(topic).unwrap_or_default();
    let offsets = offsets::resolve(cluster, topic, &numbers, to)?;
    let request = committed::request(group, (&ByteString::new(), -1), topic, &offsets);
    let answer = cluster.ask_coordinator(group, 9, &request, code)?;
    let refused = match ResponseError::from_code(code(&answer)) {
        // Only members may commit while there are any.
        Some(
            ResponseError::UnknownMemberId | ResponseError::IllegalGeneration | ResponseError::RebalanceInProgress,
        ) => ResponseError::NonEmptyGroup.code(),
        _ => code(&answer),
    };
    ClientError::check_about(&format!("group {group}"), refused, None)?;
    if let Place::Offset(wanted) = to
        && offsets.values().all(|offset| *offset < wanted)
    {
        tell(format_args!(
            "millrace: no partition has reached offset {wanted}, so the group goes on at their ends; a time is written \
             as 2026-01-31T12:00:00Z"
        ));
    }
    let rows: Vec<_> = offsets
        .iter()
        .map(|(p, offset)| [p.to_string(), offset.to_string(), or_dash(before.get(p))])
        .collect();
    Ok(table(["partition", "offset", "old offset"], &rows))
}

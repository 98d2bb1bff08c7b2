//! `millrace group`: groups of all types, their members and offsets.

mod jobs;
mod lateness;
mod list;
mod modern;
pub(super) mod queue_settings;
mod resend;
pub(super) mod seek;
mod streams;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytestring::ByteString;
use clap::Subcommand;
use millrace_broker::share::partitions::jobs::Jobs;
use millrace_cli_common::requests::rights::{Operation, check_right};
use millrace_cli_common::requests::{
    Cluster,
    attempts::Attempts,
    committed,
    offsets::{self, EARLIEST, LATEST, Place},
};
use millrace_client::{
    assignors,
    requests::{ClientError, error::explain, tell, terminal::escaped},
};
use millrace_cluster::lag;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{DeleteGroupsRequest, DescribeGroupsRequest, describe_groups::DescribedGroup},
};
use millrace_settings::units::parse_duration;
use serde::Serialize;
use serde_json::json;

use self::{lateness::Lateness, modern::SHARE, seek::Destination};
use super::{At, brokers::complete, partitions::tell_of_missing_offsets, place::place};
use crate::output::{Output, or_dash, report, show, table};

/// `millrace group …`
#[derive(Subcommand)]
pub enum GroupCommand {
    /// The commands that [`GeneralGroupCommand`] has.
    #[command(flatten)]
    Basic(GeneralGroupCommand),
    /// Writes the jobs of a share group's dead letters to their topics again. Each run goes on where the last one
    /// ended.
    Resend(resend::Resend),
}

impl GroupCommand {
    /// Runs the command and returns what it prints.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn run(self) -> Result<String, ClientError> {
        match self {
            Self::Basic(command) => command.run(),
            Self::Resend(command) => command.run(),
        }
    }
}

/// The commands of [`GroupCommand`] that apply to groups of all types.
#[derive(Subcommand)]
pub enum GeneralGroupCommand {
    /// Lists all groups. If those of a node are missing, it says so, and the exit code is 1.
    List {
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Shows the members of a group, its committed offsets, how far they are behind, and why. A share
    /// group has start offsets, and its lag counts the records that are not done yet. A streams group also
    /// has a topology and tasks.
    Describe {
        /// Name of the group.
        group: String,
        /// Give the cause of lag once an unread record is this old.
        #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "1m")]
        late: Duration,
        /// Also list the recent joins, departures and rebalances.
        #[arg(long)]
        history: bool,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Sets where a group goes on to read in all partitions of a topic. It is for programs: the
    /// command line gives [`Self::SeekPartitions`].
    #[command(skip)]
    Seek {
        /// Name of the group.
        group: String,
        /// Name of the topic.
        topic: String,
        /// The place in each partition.
        to: Place,
        /// The cluster.
        at: At,
    },
    /// Sets where a group goes on to read, and prints the new and the old offsets. Its consumers
    /// have to be stopped. A group that does not exist becomes a consumer group, or a share group
    /// if it has settings of one.
    #[command(name = "seek", group = clap::ArgGroup::new("destination").required(true))]
    SeekPartitions {
        /// Name of the group.
        group: String,
        /// Name of the topic. With --to-group, the default is all topics of that group.
        #[arg(long, value_name = "NAME")]
        topic: Option<String>,
        /// Only these partitions of the topic.
        #[arg(
            long, value_name = "P,…", value_delimiter = ',', requires = "topic",
            value_parser = clap::value_parser!(i32).range(0..)
        )]
        partition: Vec<i32>,
        /// beginning, end, an offset, a time such as 2026-01-31T12:00:00Z, or an age such as 1h. A
        /// partition without that offset gets the nearest one that it has.
        #[arg(
            long, value_name = "PLACE", value_parser = place, allow_hyphen_values = true,
            group = "destination", requires = "topic"
        )]
        to: Option<Place>,
        /// Copy the offsets of this group.
        #[arg(long, value_name = "GROUP", group = "destination")]
        to_group: Option<String>,
        /// Only print what would change.
        #[arg(long)]
        dry_run: bool,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Deletes a group with its offsets. Its consumers have to be stopped.
    Delete {
        /// Name of the group.
        group: String,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
}

/// What `group describe` shows.
#[derive(Serialize)]
struct Described {
    group: String,
    /// `None` for a classic group, as is the epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    group_type: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    epoch: Option<i32>,
    /// As Kafka calls it, such as Empty or Stable.
    state: String,
    /// The assignor that its members share.
    assignor: String,
    /// `None` for a streams group that the cluster lists, but does not describe.
    members: Option<Vec<ShownMember>>,
    partitions: Vec<GroupPartition>,
    /// Only a share group has these.
    #[serde(skip_serializing_if = "Option::is_none")]
    jobs: Option<Jobs>,
    /// Only a streams group has a topology and tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    streams: Option<streams::Application>,
    /// `None` if the cluster does not tell.
    #[serde(flatten)]
    lateness: Option<Lateness>,
}

#[derive(Serialize)]
struct ShownMember {
    member: String,
    client_id: String,
    host: String,
    /// `None` in a classic group.
    #[serde(skip_serializing_if = "Option::is_none")]
    epoch: Option<i32>,
}

impl ShownMember {
    fn new(member: &str, client_id: &str, host: &str) -> Self {
        Self {
            member: member.into(),
            client_id: client_id.into(),
            host: host.into(),
            epoch: None,
        }
    }
}

/// A partition that is assigned or has a committed offset.
#[derive(Serialize, Default)]
struct GroupPartition {
    topic: String,
    partition: i32,
    /// For a share group its start offset.
    committed_offset: Option<i64>,
    log_end_offset: Option<i64>,
    lag: Option<i64>,
    /// Of its oldest unread record.
    #[serde(skip_serializing_if = "Option::is_none")]
    age_ms: Option<i64>,
    /// `None` in a share group, which has `members`.
    member: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    members: Option<Vec<String>>,
}

/// By topic and partition.
type ByPartition<T> = BTreeMap<ByteString, BTreeMap<i32, T>>;
/// Member ids.
type Assigned = ByPartition<Vec<String>>;

/// Where a group is in a partition.
#[derive(Clone, Copy, Default)]
struct Position {
    offset: Option<i64>,
    /// Only share groups report lag, because records after their start offset may be finished.
    lag: Option<i64>,
    /// Why a share group's offset could not be read, or 0.
    error_code: i16,
}

impl GeneralGroupCommand {
    /// Runs the command and returns what it prints.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn run(self) -> Result<String, ClientError> {
        match self {
            Self::List { output, at } => {
                let listing = list::list(&mut Cluster::connect(&at.target()?)?)?;
                let text = show(output, &listing.groups, |groups| list::to_text(groups));
                complete(text, "groups", &listing.missing)
            }
            Self::Describe {
                group,
                late,
                history,
                output,
                at,
            } => {
                let mut cluster = Cluster::connect(&at.target()?)?;
                let mut group = describe(&mut cluster, &group.into())?;
                lateness::add(&mut cluster, &mut group, late)?;
                Ok(show(output, &group, |group| group.to_text(history)))
            }
            Self::Seek { group, topic, to, at } => {
                let to = Destination::Place(topic.into(), to);
                Ok(seek::seek(&at.target()?, &group.into(), &to, &[], false)?.to_text())
            }
            Self::SeekPartitions {
                group,
                topic,
                partition,
                to,
                to_group,
                dry_run,
                output,
                at,
            } => {
                let to = match (to_group, topic.map(ByteString::from), to) {
                    (Some(other), topic, _) => Destination::Group(other.into(), topic),
                    (None, Some(topic), Some(place)) => Destination::Place(topic, place),
                    _ => unreachable!("clap asks for a group, or a topic and a place"),
                };
                let sought = seek::seek(&at.target()?, &group.into(), &to, &partition, dry_run)?;
                Ok(show(output, &sought, seek::Sought::to_text))
            }
            Self::Delete { group, output, at } => {
                let group = ByteString::from(group);
                let request = DeleteGroupsRequest {
                    groups_names: vec![group.clone()],
                };
                let mut cluster = Cluster::connect(&at.target()?)?;
                let answer = cluster.ask_coordinator(&group, 2, &request, |r| {
                    r.results.first().map_or(0, |result| result.error_code)
                })?;
                for result in &answer.results {
                    check_right(&format!("group {group}"), result.error_code, Operation::Delete)?;
                }
                Ok(report(
                    output,
                    &json!({ "group": &*group }),
                    format!("group {group} is deleted\n"),
                ))
            }
        }
    }
}

fn unknown_group(group: &str) -> ClientError {
    let reason = explain(ResponseError::GroupIdNotFound.code(), None);
    ClientError::Refused(format!("group {}: {reason}", escaped(group)))
}

/// `None` if there is no such classic group.
fn describe_classic(cluster: &mut Cluster, group: &ByteString) -> Result<Option<DescribedGroup>, ClientError> {
    let request = DescribeGroupsRequest {
        groups: vec![group.clone()],
        ..Default::default()
    };
    let answer = cluster.ask_coordinator(group, 6, &request, |r| r.groups.first().map_or(0, |g| g.error_code))?;
    let found = answer.groups.into_iter().next();
    let found = found.ok_or_else(|| ClientError::Response("it does not have the group".to_owned()))?;
    // Before version 6 a group that does not exist is a dead one.
    let is_unknown = found.error_code == 0 && found.group_state == "Dead";
    if is_unknown || found.error_code == ResponseError::GroupIdNotFound.code() {
        return Ok(None);
    }
    check_right(&format!("group {group}"), found.error_code, Operation::Describe)?;
    Ok(Some(found))
}

fn describe(cluster: &mut Cluster, group: &ByteString) -> Result<Described, ClientError> {
    let Some(found) = describe_classic(cluster, group)? else {
        for describe in [modern::describe_consumers, modern::describe_shared, streams::describe] {
            if let Some(described) = describe(cluster, group)? {
                return Ok(described);
            }
        }
        return Err(unknown_group(group));
    };
    let mut assigned = Assigned::new();
    for member in &found.members {
        // Groups that are not of consumers have something else there.
        for (topic, partitions) in assignors::read_assignment(member.member_assignment.clone()).unwrap_or_default() {
            assign(&mut assigned, &member.member_id, &topic, &partitions);
        }
    }
    let members = (found.members.iter()).map(|m| ShownMember::new(&m.member_id, &m.client_id, &m.client_host));
    let positions = committed_positions(cluster, group)?;
    Ok(Described {
        group: group.to_string(),
        group_type: None,
        epoch: None,
        state: found.group_state.to_string(),
        assignor: found.protocol_data.to_string(),
        members: Some(members.collect()),
        partitions: partitions(cluster, &positions, assigned, false)?,
        jobs: None,
        streams: None,
        lateness: None,
    })
}

fn assign<'a>(
    assigned: &mut Assigned,
    member: &str,
    topic: &ByteString,
    partitions: impl IntoIterator<Item = &'a i32>,
) {
    let of_topic = assigned.entry(topic.clone()).or_default();
    for partition in partitions {
        of_topic.entry(*partition).or_default().push(member.to_owned());
    }
}

/// The assignments of a classic group are opaque to brokers, which therefore show all of them.
fn remove_hidden_topics(cluster: &mut Cluster, assigned: &mut Assigned) -> Result<(), ClientError> {
    let names = Vec::from_iter(assigned.keys().cloned());
    for topic in cluster.metadata(Some(&names))?.topics {
        if topic.error_code == ResponseError::TopicAuthorizationFailed.code() {
            assigned.remove(&topic.name.unwrap_or_default());
        }
    }
    if assigned.len() < names.len() {
        tell("millrace: the group also reads topics that you may not describe, which are left out");
    }
    Ok(())
}

fn committed_positions(cluster: &mut Cluster, group: &ByteString) -> Result<ByPartition<Position>, ClientError> {
    let position = |(partition, offset)| {
        let offset = Some(offset);
        (
            partition,
            Position {
                offset,
                ..Position::default()
            },
        )
    };
    let committed = committed::fetch(cluster, group)?.into_iter();
    let positions = committed.map(|(topic, offsets)| (topic, offsets.into_iter().map(position).collect()));
    Ok(positions.collect())
}

fn partitions(
    cluster: &mut Cluster,
    positions: &ByPartition<Position>,
    mut members: Assigned,
    is_shared: bool,
) -> Result<Vec<GroupPartition>, ClientError> {
    remove_hidden_topics(cluster, &mut members)?;
    for (topic, positions) in positions {
        let of_topic = members.entry(topic.clone()).or_default();
        positions.keys().for_each(|p| _ = of_topic.entry(*p).or_default());
    }
    let mut partitions = Vec::new();
    let mut attempts = Attempts::new(offsets::ELECTION);
    let mut unanswered = 0;
    for (topic, members) in members {
        let numbers: BTreeSet<i32> = members.keys().copied().collect();
        let ends = match offsets::list(cluster, &topic, &numbers, LATEST, &mut attempts) {
            // It was deleted after the group had read it.
            Err(ClientError::UnknownTopic(_)) => BTreeMap::new(),
            ends => {
                let ends = ends?;
                unanswered += numbers.len().saturating_sub(ends.len());
                ends
            }
        };
        // A partition without a commit counts as unread.
        let has_commit = |partition: &i32| positions.get(&topic).is_some_and(|all| all.contains_key(partition));
        let uncommitted: BTreeSet<i32> = ends.keys().copied().filter(|p| !has_commit(p)).collect();
        let starts = if is_shared || uncommitted.is_empty() {
            BTreeMap::new()
        } else {
            match offsets::list(cluster, &topic, &uncommitted, EARLIEST, &mut attempts) {
                Err(ClientError::UnknownTopic(_)) => BTreeMap::new(),
                starts => starts?,
            }
        };
        for (partition, members) in members {
            let position = positions.get(&topic).and_then(|t| t.get(&partition));
            let Position { offset, lag, .. } = position.copied().unwrap_or_default();
            let log_end_offset = ends.get(&partition).copied();
            let behind = log_end_offset
                .zip(offset.or_else(|| starts.get(&partition).copied()))
                .map(|(end, at)| lag::records(at, 0, end));
            partitions.push(GroupPartition {
                topic: topic.to_string(),
                partition,
                committed_offset: offset,
                log_end_offset,
                lag: if is_shared { lag } else { behind },
                age_ms: None,
                member: members.last().filter(|_| !is_shared).cloned(),
                members: is_shared.then_some(members),
            });
        }
    }
    tell_of_missing_offsets(unanswered);
    Ok(partitions)
}

impl Described {
    fn to_text(&self, has_history: bool) -> String {
        let mut text = format!(
            "group {}: {}, members: {}",
            escaped(&self.group),
            self.state,
            or_dash(self.members.as_ref().map(Vec::len))
        );
        if let Some(group_type) = self.group_type {
            text += &format!(", type: {group_type}");
        }
        if let Some(epoch) = self.epoch {
            text += &format!(", epoch: {epoch}, assignor: {}", self.assignor);
        }
        text.push('\n');
        text.extend(self.lateness.as_ref().map(Lateness::to_text));
        text.extend(self.streams.as_ref().map(streams::Application::to_text));
        let members = self.members.as_deref().unwrap_or_default();
        if !members.is_empty() {
            let row = |m: &ShownMember| [m.member.clone(), m.client_id.clone(), m.host.clone()];
            let rows: Vec<_> = members.iter().map(row).collect();
            text += &format!("\n{}", table(["member", "client id", "host"], &rows));
        }
        if !self.partitions.is_empty() {
            text += &format!("\n{}", self.partitions_text());
        }
        if let Some(jobs) = self.jobs.filter(|jobs| *jobs != Jobs::default()) {
            text += &format!(
                "\njobs: {} delayed, {} in backoff, {} given up, {} rejected, {} expired\n",
                jobs.delayed, jobs.in_backoff, jobs.given_up, jobs.rejected, jobs.expired
            );
        }
        if has_history {
            let unknown = || "the coordinator keeps no history: it is not Millrace, or an older version\n".to_owned();
            text += &format!(
                "\n{}",
                self.lateness.as_ref().map_or_else(unknown, Lateness::history_text)
            );
        }
        text
    }

    /// The age comes last, and only if a partition has one.
    fn partitions_text(&self) -> String {
        let row = |p: &GroupPartition| {
            [
                p.topic.clone(),
                p.partition.to_string(),
                or_dash(p.committed_offset),
                or_dash(p.log_end_offset),
                or_dash(p.lag),
                (p.members.as_ref()).map_or_else(|| or_dash(p.member.as_ref()), |all| all.len().to_string()),
                or_dash(p.age_ms.map(lag::span)),
            ]
        };
        let rows: Vec<_> = self.partitions.iter().map(row).collect();
        let head = match self.group_type {
            Some(SHARE) => ["topic", "partition", "start", "log end", "lag", "members", "age"],
            _ => ["topic", "partition", "committed", "log end", "lag", "member", "age"],
        };
        if self.partitions.iter().any(|p| p.age_ms.is_some()) {
            return table(head, &rows);
        }
        let [head @ .., _] = head;
        table(head, &Vec::from_iter(rows.into_iter().map(|[cells @ .., _]| cells)))
    }
}

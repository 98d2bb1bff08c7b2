//! `millrace group seek`: sets a group's offsets to a place, or to those of another group.

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal},
    sync::mpsc,
    thread,
    time::Duration,
};

use bytestring::ByteString;
use millrace_cli_common::requests::rights::{Operation, check_right};
use millrace_cli_common::requests::{
    Cluster,
    committed::{self, code},
    offsets::{self, Place},
};
use millrace_client::requests::{ClientError, Target, error::explain, tell, terminal::escaped};
use millrace_net::kafka::{errors::ResponseError, messages::OffsetCommitRequest};
use serde::Serialize;

use super::{
    ByPartition, Position, committed_positions, describe_classic, list, modern, queue_settings, resend, streams,
};
use crate::{
    command_line::{names::warn_of_id, partitions::select, place::warn_of_future},
    output::{or_dash, table},
};

/// How long the search for a hint may delay a command whose work is done.
const HINT_TIMEOUT: Duration = Duration::from_secs(2);

/// Where a group is to resume.
pub(super) enum Destination {
    /// A place in a topic.
    Place(ByteString, Place),
    /// The offsets of another group, in one topic or in all.
    Group(ByteString, Option<ByteString>),
}

/// What was changed, or would be.
#[derive(Serialize)]
pub(super) struct Sought {
    group: String,
    dry_run: bool,
    /// The group did not exist.
    is_new: bool,
    partitions: Vec<SoughtPartition>,
    #[serde(skip)]
    shows_topics: bool,
}

#[derive(Serialize)]
struct SoughtPartition {
    topic: String,
    partition: i32,
    offset: i64,
    old_offset: Option<i64>,
}

impl Sought {
    pub(super) fn to_text(&self) -> String {
        let rows = self.partitions.iter().map(|p| {
            [
                p.topic.clone(),
                p.partition.to_string(),
                p.offset.to_string(),
                or_dash(p.old_offset),
            ]
        });
        let table = match self.shows_topics {
            true => table(
                ["topic", "partition", "offset", "old offset"],
                &rows.collect::<Vec<_>>(),
            ),
            false => {
                let rows: Vec<_> = rows.map(|[_, rest @ ..]| rest).collect();
                table(["partition", "offset", "old offset"], &rows)
            }
        };
        table
            + if self.dry_run {
                "dry run: nothing is changed\n"
            } else {
                ""
            }
    }
}

/// A group that exists.
struct ExistingGroup {
    is_shared: bool,
    has_members: bool,
    positions: ByPartition<Position>,
}

fn find(cluster: &mut Cluster, group: &ByteString) -> Result<Option<ExistingGroup>, ClientError> {
    let (is_shared, members) = if let Some(classic) = describe_classic(cluster, group)? {
        (false, classic.members.len())
    } else if let Some(consumers) = modern::find_consumers(cluster, group)? {
        (false, consumers.members.len())
    } else if let Some(shared) = modern::find_shared(cluster, group)? {
        (true, shared.members.len())
    } else if let Some(application) = streams::find(cluster, group)? {
        (false, application.members.len())
    } else {
        return Ok(None);
    };
    let positions = match is_shared {
        true => modern::start_positions(cluster, group)?,
        false => committed_positions(cluster, group)?,
    };
    Ok(Some(ExistingGroup {
        is_shared,
        has_members: members > 0,
        positions,
    }))
}

/// Whether a group is known to exist with another type than that of a share group.
pub(super) fn is_other_than_shared(cluster: &mut Cluster, group: &ByteString) -> bool {
    find(cluster, group).is_ok_and(|found| found.is_some_and(|found| !found.is_shared))
}

/// Moves a group in the `named` partitions, or in all if none is named.
pub(super) fn seek(
    target: &Target,
    group: &ByteString,
    to: &Destination,
    named: &[i32],
    dry_run: bool,
) -> Result<Sought, ClientError> {
    let mut connected = Cluster::connect(target)?;
    let cluster = &mut connected;
    let offsets = match to {
        Destination::Place(topic, place) => {
            let numbers = select(cluster, topic, named)?;
            offsets::refuse_time_as_offset(cluster, topic, &numbers, *place)?;
            ByPartition::from([(topic.clone(), offsets::resolve(cluster, topic, &numbers, *place)?)])
        }
        Destination::Group(other, topic) => offsets_of(cluster, other, topic.as_ref(), named)?,
    };
    let found = find(cluster, group)?;
    match &found {
        Some(found) if dry_run && found.has_members => tell(format_args!(
            "millrace: group {} has members: stop its consumers before you seek",
            escaped(group)
        )),
        _ if dry_run => {}
        Some(found) if found.is_shared => modern::set_starts(cluster, group, &offsets)?,
        None if queue_settings::has_any(target, group) || resend::is_progress(cluster, group)? => {
            modern::set_starts(cluster, group, &offsets)?
        }
        _ => commit(cluster, group, &offsets)?,
    }
    if found.is_none() {
        warn_of_id("group", group);
        tell_of_new_group(connected, group, dry_run);
    }
    if let Destination::Place(_, place) = to {
        let effect = "the group skips all earlier records; seeking to the old offsets undoes that";
        warn_of_future("--to", *place, effect);
    }
    if let Destination::Place(topic, Place::Offset(wanted)) = to
        && offsets[topic].values().all(|offset| offset < wanted)
    {
        tell(format_args!(
            "millrace: no partition has reached offset {wanted}, so the group goes on at their ends; a time is written \
             as 2026-01-31T12:00:00Z"
        ));
    }
    let mut partitions = Vec::new();
    for (topic, offsets) in &offsets {
        let old = found.as_ref().and_then(|found| found.positions.get(topic));
        partitions.extend(offsets.iter().map(|(partition, offset)| SoughtPartition {
            topic: topic.to_string(),
            partition: *partition,
            offset: *offset,
            old_offset: old.and_then(|old| old.get(partition)?.offset),
        }));
    }
    Ok(Sought {
        group: group.to_string(),
        dry_run,
        is_new: found.is_none(),
        partitions,
        shows_topics: matches!(to, Destination::Group(..)),
    })
}

/// Gives a group these offsets where it has none. Returns whether it keeps different ones.
pub(in crate::command_line) fn fill_in(
    cluster: &mut Cluster,
    group: &ByteString,
    is_shared: bool,
    topic: &ByteString,
    mut offsets: BTreeMap<i32, i64>,
) -> Result<bool, ClientError> {
    let own = find(cluster, group)?.and_then(|mut found| found.positions.remove(topic));
    let mut keeps_others = false;
    for (partition, position) in own.unwrap_or_default() {
        ClientError::check(position.error_code, None)?;
        if let Some(own) = position.offset {
            keeps_others |= offsets.remove(&partition).is_some_and(|wanted| wanted != own);
        }
    }
    if !offsets.is_empty() {
        let set = if is_shared { modern::set_starts } else { commit };
        set(cluster, group, &ByPartition::from([(topic.clone(), offsets)]))?;
    }
    Ok(keeps_others)
}

/// The offsets of the group that is copied. Fails if it has none, or lacks a `named` partition.
fn offsets_of(
    cluster: &mut Cluster,
    group: &ByteString,
    only: Option<&ByteString>,
    named: &[i32],
) -> Result<ByPartition<i64>, ClientError> {
    let about = format!("group {}", escaped(group));
    let wanted = only.map(|topic| select(cluster, topic, named)).transpose()?;
    let found = find(cluster, group)?.ok_or_else(|| super::unknown_group(group))?;
    let mut offsets = ByPartition::<i64>::new();
    for (topic, positions) in (found.positions.iter()).filter(|(topic, _)| only.is_none_or(|only| only == *topic)) {
        let is_wanted = |partition: &i32| wanted.as_ref().is_none_or(|wanted| wanted.contains(partition));
        for (partition, position) in positions.iter().filter(|(partition, _)| is_wanted(partition)) {
            if position.error_code != 0 {
                return Err(ClientError::Refused(format!(
                    "the offset of {about} in partition {partition} of topic {topic} cannot be read, so nothing is \
                     copied: {}",
                    explain(position.error_code, None)
                )));
            }
            if let Some(offset) = position.offset {
                offsets.entry(topic.clone()).or_default().insert(*partition, offset);
            }
        }
    }
    let is_lacking = |partition: &&i32| !offsets.values().any(|of_topic| of_topic.contains_key(*partition));
    let lacking = match (only, named.iter().find(is_lacking)) {
        (Some(topic), Some(partition)) => format!("no offset in partition {partition} of topic {topic}"),
        (Some(topic), None) if offsets.is_empty() => format!("no offsets in topic {topic}"),
        (None, _) if offsets.is_empty() => "no offsets".to_owned(),
        _ => return Ok(offsets),
    };
    Err(ClientError::Refused(format!(
        "{about} has {lacking}: `millrace group describe` shows those that it has"
    )))
}

/// Commits the offsets of all topics in one request.
fn commit(cluster: &mut Cluster, group: &ByteString, offsets: &ByPartition<i64>) -> Result<(), ClientError> {
    let nobody = ByteString::new();
    let requests = (offsets.iter()).map(|(topic, offsets)| committed::request(group, (&nobody, -1), topic, offsets));
    let joined = requests.reduce(|mut all: OffsetCommitRequest, next| {
        all.topics.extend(next.topics);
        all
    });
    let response = cluster.ask_coordinator(group, 9, &joined.expect("there are offsets"), code)?;
    let refused = match ResponseError::from_code(code(&response)) {
        // Only members may commit while there are any.
        Some(
            ResponseError::UnknownMemberId | ResponseError::IllegalGeneration | ResponseError::RebalanceInProgress,
        ) => ResponseError::NonEmptyGroup.code(),
        _ => code(&response),
    };
    let is_set = |topic: &&_| {
        response
            .topics
            .iter()
            .any(|t| t.name == **topic && t.partitions.iter().all(|p| p.error_code == 0))
    };
    let set: Vec<&str> = offsets.keys().filter(is_set).map(ByteString::as_ref).collect();
    let about = match set.is_empty() {
        true => format!("group {group}"),
        false => format!("group {group} is moved only in {}", set.join(", ")),
    };
    check_right(&about, refused, Operation::Read)
}

/// The result of a search that must not hold up a command whose work is done; `None` if it takes too long.
pub(super) fn hint<T: Send + 'static>(search: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let (sender, found) = mpsc::channel();
    // If a broker hangs, the thread is left to end with its timeout, or with the process.
    thread::spawn(move || _ = sender.send(search()));
    found.recv_timeout(HINT_TIMEOUT).ok()
}

/// Scripts create groups in this way, so they get a message only if the name looks mistyped.
fn tell_of_new_group(mut cluster: Cluster, group: &str, dry_run: bool) {
    let listing = hint(move || list::list_once(&mut cluster)).and_then(Result::ok);
    let others = listing.map(|listing| listing.groups).unwrap_or_default();
    let similar = others.iter().find(|other| looks_mistyped(group, &other.group));
    if similar.is_none() && !dry_run && !io::stderr().is_terminal() {
        return;
    }
    let effect = match dry_run {
        true => "does not exist, and would be created",
        false => "did not exist, and is created; `millrace group delete` removes it",
    };
    let hint = similar.map(|other| format!(". Did you mean {}?", escaped(&other.group)));
    tell(format_args!(
        "millrace: group {} {effect}{}",
        escaped(group),
        hint.unwrap_or_default()
    ));
}

/// Whether two names differ by about one letter in four, two at most. Numbered groups do not.
fn looks_mistyped(name: &str, other: &str) -> bool {
    let without_digits = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "");
    let allowed = (name.chars().count() / 4).min(2);
    name.len().abs_diff(other.len()) <= allowed
        && without_digits(name) != without_digits(other)
        && strsim::osa_distance(&name.to_lowercase(), &other.to_lowercase()) <= allowed
}

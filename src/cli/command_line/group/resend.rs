//! `millrace group resend`: writes the jobs of a share group's dead letters again.
//!
//! Another share group's start offsets in the dead-letter topics record how far that has come. Unlike the offsets of a
//! consumer group they do not expire, so a run after a quiet month repeats nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use bytestring::ByteString;
use clap::Args;
use millrace_broker::share::partitions::jobs::TopicJobs;
use millrace_cli_common::requests::{
    Cluster,
    offsets::{self, Place},
};
use millrace_cli_records::resend::{Resender, Resent};
use millrace_client::{
    consumer::TopicPartition,
    requests::{
        ClientError, Target, tell,
        terminal::{self, escaped},
    },
};
use millrace_cluster::access::letter_topics::own_topic;
use serde::Serialize;

use super::{ByPartition, jobs, modern, queue_settings};
use crate::{
    command_line::{At, partitions::select},
    output::{Output, show},
};

/// Follows a group's name in that of the group which records its progress.
const PROGRESS_SUFFIX: &str = ".resend";

/// Whether a name is that of the progress of a share group.
pub(super) fn is_progress(cluster: &mut Cluster, name: &str) -> Result<bool, ClientError> {
    let Some(group) = name.strip_suffix(PROGRESS_SUFFIX) else {
        return Ok(false);
    };
    Ok(modern::find_shared(cluster, &group.into())?.is_some())
}

#[derive(Args)]
pub struct Resend {
    /// Name of the share group.
    group: String,
    /// Write the jobs to this topic, so that other readers of their own topics do not see them again.
    #[arg(long, value_name = "TOPIC")]
    to: Option<String>,
    /// Only count the jobs that would be sent.
    #[arg(long)]
    dry_run: bool,
    /// Form of the output.
    #[arg(long, value_enum, default_value_t)]
    output: Output,
    /// The cluster.
    #[command(flatten)]
    at: At,
}

#[derive(Serialize)]
struct Report {
    group: String,
    /// The one that the group names.
    dead_letter_topic: Option<String>,
    /// All that were read.
    dead_letter_topics: Vec<String>,
    dry_run: bool,
    #[serde(flatten)]
    counts: Resent,
}

impl Report {
    fn to_text(&self) -> String {
        let Resent {
            resent,
            duplicates,
            others,
            ..
        } = self.counts;
        let verb = if self.dry_run { "would send" } else { "sent" };
        if self.dead_letter_topics.is_empty() {
            return format!("group {} has no dead letters\n", escaped(&self.group));
        }
        let topics = self.dead_letter_topics.join(", ");
        let mut text = format!("{verb} {resent} of the jobs in {topics} again\n");
        if duplicates > 0 || others > 0 {
            text += &format!("skipped: {duplicates} repeated, {others} not of this group\n");
        }
        text
    }
}

impl Resend {
    pub(super) fn run(self) -> Result<String, ClientError> {
        let target = self.at.target()?;
        let cluster = &mut Cluster::connect(&target)?;
        let group = ByteString::from(self.group.as_str());
        let named = self.named_topic(&target, cluster)?;
        let mut letter_topics = Vec::from_iter(named.clone());
        let mut topics = BTreeMap::new();
        for name in modern::start_positions(cluster, &group)?.keys() {
            let topic = cluster.topic(name)?;
            topics.insert(
                name.to_string(),
                i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
            );
            // It may have letters from before the group named a topic.
            let own = own_topic(name);
            match cluster.topic(&own.as_str().into()) {
                Ok(_) => letter_topics.push(own),
                Err(ClientError::UnknownTopic(_)) => {}
                // An older broker does not give the readers of a topic the right to its letters.
                Err(error) if named.is_some() => tell(format_args!("millrace: skipping {own}: {error}")),
                Err(error) => return Err(error),
            }
        }
        if let Some(to) = &self.to {
            cluster.topic(&to.as_str().into())?;
        }
        // Jobs that fail again get letters beyond these ends, so the command does not chase them.
        let mut all_ends = Vec::new();
        for letters in letter_topics.iter().map(|name| ByteString::from(name.as_str())) {
            let partitions = select(cluster, &letters, &[])?;
            let ends = offsets::resolve(cluster, &letters, &partitions, Place::End)?;
            all_ends.push((letters, ends));
        }
        // The named topic's end was taken first, so the jobs of its letters were kept below these ends.
        let first_ends = (all_ends.iter()).filter_map(|(letters, ends)| Some((letters.to_string(), *ends.get(&0)?)));
        let mut resender = Resender::new(
            &target,
            &group,
            topics,
            first_ends.collect(),
            self.to.clone(),
            self.dry_run,
        )?;
        for (letters, ends) in &all_ends {
            self.send_from(cluster, &mut resender, letters, ends)?;
        }
        let reports = jobs::by_topic(cluster, &group)?.unwrap_or_default();
        let report = Report {
            group: self.group.clone(),
            dead_letter_topic: named,
            dead_letter_topics: letter_topics,
            dry_run: self.dry_run,
            counts: resender.counts(),
        };
        self.conclude(&report, reports.iter().find_map(TopicJobs::letters_problem))
    }

    fn progress_group(&self) -> ByteString {
        format!("{}{PROGRESS_SUFFIX}", self.group).into()
    }

    /// Sends the jobs of one topic's letters, up to the end of each partition.
    fn send_from(
        &self,
        cluster: &mut Cluster,
        resender: &mut Resender,
        letters: &ByteString,
        ends: &BTreeMap<i32, i64>,
    ) -> Result<(), ClientError> {
        let progress = self.progress_group();
        let done = modern::start_positions(cluster, &progress)?
            .remove(letters)
            .unwrap_or_default();
        let partitions = BTreeSet::from_iter(ends.keys().copied());
        let starts = offsets::resolve(cluster, letters, &partitions, Place::Beginning)?;
        for index in partitions {
            let position = done.get(&index).copied().unwrap_or_default();
            ClientError::check_about(&format!("group {progress}"), position.error_code, None)?;
            if position.offset.unwrap_or(0) < starts[&index] {
                tell(format_args!(
                    "millrace: {letters}-{index} has deleted records below offset {}, and letters among them were not sent again",
                    starts[&index]
                ));
            }
            let mut next = position.offset.unwrap_or(0).max(starts[&index]);
            let partition = TopicPartition::new(letters.clone(), index);
            let mut store = |next| match self.dry_run {
                true => Ok(()),
                false => modern::set_starts(
                    cluster,
                    &progress,
                    &ByPartition::from([(letters.clone(), [(index, next)].into())]),
                ),
            };
            // A user who may not store the progress must find that out before any job is sent.
            store(next)?;
            while next < ends[&index] {
                let round = resender.round(&partition, next..ends[&index]);
                next = round.map_err(|error| match resender.counts().resent {
                    0 => error,
                    resent => ClientError::Refused(format!("stopped after sending {resent} of the jobs: {error}")),
                })?;
                store(next)?;
            }
        }
        Ok(())
    }

    fn named_topic(&self, target: &Target, cluster: &mut Cluster) -> Result<Option<String>, ClientError> {
        if modern::find_shared(cluster, &self.group.as_str().into())?.is_none() {
            let group = escaped(&self.group);
            return Err(ClientError::Refused(format!(
                "there is no share group {group}, or this user may not describe it"
            )));
        }
        let topic = queue_settings::dead_letter_topic(target, &self.group)?;
        if topic.is_some() && topic == self.to {
            return Err(ClientError::Refused(format!(
                "group {}: --to names its dead-letter topic: name a topic that workers read",
                escaped(&self.group)
            )));
        }
        Ok(topic)
    }

    /// `letters_problem` says why some failed jobs have no letter yet.
    fn conclude(&self, report: &Report, letters_problem: Option<String>) -> Result<String, ClientError> {
        let text = show(self.output, report, Report::to_text);
        let refusal = match (report.counts.failed, letters_problem) {
            (0, None) => return Ok(text),
            (0, Some(problem)) => escaped(&problem).into_owned(),
            (failed, _) => format!(
                "{failed} of the jobs cannot be sent. Their letters stay in {}, and once a run has passed them, \
                 `millrace group seek {} --topic TOPIC --to OFFSET` goes back",
                report.dead_letter_topics.join(", "),
                escaped(&self.progress_group())
            ),
        };
        // The error matters more than a failure to print.
        _ = terminal::write(io::stdout(), &text);
        Err(ClientError::Refused(refusal))
    }
}

//! `millrace group resend`: writes the jobs of a share group's dead letters again.
//!
//! Another share group's start offsets in the dead-letter topic record how far that has come. Unlike the offsets of a
//! consumer group they do not expire, so a run after a quiet month repeats nothing.

use std::{collections::BTreeMap, io};

use bytestring::ByteString;
use clap::Args;
use millrace_cli_records::resend::{Resender, Resent};
use millrace_client::{
    consumer::TopicPartition,
    requests::{
        ClientError, Cluster, Target,
        offsets::{self, Place},
        tell,
        terminal::{self, escaped},
    },
};
use serde::Serialize;

use super::{ByPartition, modern, queue_settings};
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
#[non_exhaustive]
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
    dead_letter_topic: String,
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
        let mut text = format!("{verb} {resent} of the jobs in {} again\n", self.dead_letter_topic);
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
        let letters = self.dead_letter_topic(&target, cluster)?;
        let mut topics = BTreeMap::new();
        for topic in modern::start_positions(cluster, &group)?.keys() {
            let count = i32::try_from(cluster.topic(topic)?.partitions.len()).unwrap_or(i32::MAX);
            topics.insert(topic.to_string(), count);
        }
        if let Some(to) = &self.to {
            cluster.topic(&to.as_str().into())?;
        }
        let progress = ByteString::from(format!("{group}{PROGRESS_SUFFIX}"));
        let done = modern::start_positions(cluster, &progress)?
            .remove(&letters)
            .unwrap_or_default();
        let partitions = select(cluster, &letters, &[])?;
        let starts = offsets::resolve(cluster, &letters, &partitions, Place::Beginning)?;
        // Jobs that fail again get letters beyond these ends, so the command does not chase them.
        let ends = offsets::resolve(cluster, &letters, &partitions, Place::End)?;
        let mut resender = Resender::new(&target, &group, topics, self.to.clone(), self.dry_run)?;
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
        self.report(&letters, &progress, resender.counts())
    }

    fn dead_letter_topic(&self, target: &Target, cluster: &mut Cluster) -> Result<ByteString, ClientError> {
        if modern::find_shared(cluster, &self.group.as_str().into())?.is_none() {
            let group = escaped(&self.group);
            return Err(ClientError::Refused(format!(
                "there is no share group {group}, or this user may not describe it"
            )));
        }
        let topic = queue_settings::dead_letter_topic(target, &self.group)?;
        let refusal = match topic {
            Some(topic) if Some(&topic) != self.to.as_ref() => return Ok(topic.into()),
            Some(_) => "--to names its dead-letter topic: name a topic that workers read",
            None => "it has no dead letters: set its errors.deadletterqueue.topic.name to keep the jobs that fail",
        };
        Err(ClientError::Refused(format!(
            "group {}: {refusal}",
            escaped(&self.group)
        )))
    }

    fn report(&self, letters: &str, progress: &str, counts: Resent) -> Result<String, ClientError> {
        let report = Report {
            group: self.group.clone(),
            dead_letter_topic: letters.to_owned(),
            dry_run: self.dry_run,
            counts,
        };
        let text = show(self.output, &report, Report::to_text);
        if counts.failed == 0 {
            return Ok(text);
        }
        // The error matters more than a failure to print.
        _ = terminal::write(io::stdout(), &text);
        Err(ClientError::Refused(format!(
            "{} of the jobs cannot be sent. Their letters stay in {letters}, and once a run has passed them, `millrace \
             group seek {} --topic {letters} --to OFFSET` goes back",
            counts.failed,
            escaped(progress)
        )))
    }
}

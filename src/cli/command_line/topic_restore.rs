//! `millrace topic restore`: brings one topic back from a restore point.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
};

use millrace_broker::tiering::{
    commands::api::{Command, FoundTopic, GroupOffset, OFFSETS_MAX, Search, TopicStep},
    restore::api::Waiting,
};
use millrace_cli_common::requests::Cluster;
use millrace_client::requests::{ClientError, terminal::escaped};
use millrace_cluster::access::letter_topics::own_topic;
use millrace_settings::units::exact_time_text;

use super::{
    At, backup_check, brokers,
    cluster_restore::{argument, partitions_table},
    group::seek,
    place::past_time,
    steps::CommandSession,
};
use crate::output::{Output, show};

/// `millrace topic restore`
#[derive(clap::Args)]
pub struct TopicRestore {
    /// The topic's name at the restore point.
    #[arg(value_parser = argument)]
    name: String,
    /// Take the last restore point up to this time, such as 2026-01-31T12:00:00Z or 2h [default: that of the
    /// topic's deletion, or else the last one that has it]
    #[arg(long = "at", value_name = "TIME", value_parser = past_time, allow_hyphen_values = true)]
    at_ms: Option<i64>,
    /// Give the topic another name.
    #[arg(long = "as", value_name = "NEW", value_parser = argument)]
    new_name: Option<String>,
    /// Set retention.ms and retention.bytes to -1. Otherwise the retention applies, counted from the restore.
    #[arg(long)]
    no_retention: bool,
    /// Give groups the offsets that they had at the point, unless they have others by now. Stop their consumers first.
    #[arg(long)]
    with_offsets: bool,
    /// Restore what is left although objects are missing or altered.
    #[arg(long)]
    skip_damaged: bool,
    /// Only check the objects, and print what would be restored.
    #[arg(long)]
    dry_run: bool,
    /// Form of the output.
    #[arg(long, value_enum, default_value_t)]
    output: Output,
    /// The cluster.
    #[command(flatten)]
    at: At,
}

impl TopicRestore {
    /// Runs the command and returns what it prints.
    ///
    /// # Errors
    /// The cluster cannot be reached, or refuses a step.
    pub fn run(self) -> Result<String, ClientError> {
        let new_name = self.new_name.as_ref().unwrap_or(&self.name);
        let mut failures = Vec::new();
        let mut found = self.restore(&self.name, new_name, self.at_ms, &mut failures)?;
        if found.has_dead_letters {
            // The restored offsets of share groups are past their failed jobs.
            let letters = own_topic(new_name);
            let point_ms = Some(found.origin.point.id.time_ms);
            let restored = self.restore(&own_topic(&self.name), &letters, point_ms, &mut failures);
            restored.map_err(|error| {
                let topic = escaped(new_name);
                ClientError::Refused(format!(
                    "the dead letters of {topic} cannot be restored with it: {error}"
                ))
            })?;
            (found.notes).push(format!("Its dead letters come with it, in {letters}."));
        }
        brokers::complete(
            show(self.output, &*found, |found| self.text(found)),
            "offsets",
            &failures,
        )
    }

    /// Restores one topic, and adds to `failures` why some groups have not got their offsets.
    fn restore(
        &self,
        name: &str,
        new_name: &str,
        at_ms: Option<i64>,
        failures: &mut Vec<String>,
    ) -> Result<Box<FoundTopic>, ClientError> {
        let command = |step| Command::Topic {
            name: name.into(),
            new_name: new_name.into(),
            step,
        };
        let mut session = CommandSession::new(&self.at, "looking for the restore point")?;
        let find = |session: &mut CommandSession, at_ms| {
            let mut before = None;
            loop {
                match session.step(&command(TopicStep::Find { at_ms, before }))? {
                    Search::Found(found) => return Ok::<_, ClientError>(found),
                    Search::Before(id) => {
                        before = Some(id);
                        let time = exact_time_text(id.time_ms);
                        (session.progress).describe(&format!("looking before {time}; --at is quicker"));
                    }
                }
            }
        };
        let mut found = find(&mut session, at_ms)?;
        let point = found.origin.point.id;
        if !found.exists {
            let call = |session: &mut CommandSession, from| session.step(&command(TopicStep::Check { point, from }));
            let damage = backup_check::check(&mut session, call)?.damage;
            found.notes.extend(backup_check::accept(&damage, self.skip_damaged)?);
        }
        if !self.dry_run {
            session.step::<()>(&command(TopicStep::Create {
                point,
                keeps_records: self.no_retention,
                skips_damage: self.skip_damaged,
            }))?;
            session.repeat(|session| {
                let waiting: Waiting = session.ask(&command(TopicStep::Wait))?;
                if waiting.is_some() && !self.skip_damaged {
                    backup_check::check_refills(session, Some(new_name))?;
                }
                Ok(waiting.map_or(Ok(()), Err))
            })?;
            // The topic has its id now.
            found.origin = find(&mut session, None)?.origin;
        }
        let restores_offsets = self.with_offsets && !self.dry_run;
        let mut unlisted = Vec::new();
        let mut page_len = found.groups.len();
        while restores_offsets && page_len == OFFSETS_MAX {
            let after = found.groups.len() + unlisted.len();
            let page: Vec<GroupOffset> = session.step(&command(TopicStep::Offsets { point, after }))?;
            page_len = page.len();
            unlisted.extend(page);
        }
        drop(session);
        if restores_offsets {
            failures.extend(self.restore_offsets(&mut found, &unlisted)?);
        }
        Ok(found)
    }

    /// Returns why some groups have not got their offsets.
    fn restore_offsets(&self, found: &mut FoundTopic, unlisted: &[GroupOffset]) -> Result<Vec<String>, ClientError> {
        let mut cluster = Cluster::connect(&self.at.target()?)?;
        let mut groups = BTreeMap::<_, BTreeMap<_, _>>::new();
        for at in found.groups.iter().chain(unlisted) {
            // A topic with delayed uploads ends early, and a group beyond its end would skip new records.
            let restored = found.origin.topic.partitions.get(at.partition as usize);
            let offset = restored.map_or(at.offset, |partition| at.offset.min(partition.end_offset));
            groups
                .entry((&*at.group, at.is_share_group))
                .or_default()
                .insert(at.partition.cast_signed(), offset);
        }
        let topic = found.origin.topic.name.as_str().into();
        let mut failures = Vec::new();
        for ((group, is_shared), offsets) in groups {
            match seek::fill_in(&mut cluster, &group.into(), is_shared, &topic, offsets) {
                Ok(false) => found.notes.push(format!("Group {group} has its offsets again.")),
                Ok(true) => found.notes.push(format!(
                    "Group {group} keeps the offsets that it has committed since the restore."
                )),
                Err(error) => failures.push(format!("{}, and then repeat this command", escaped(&error.to_string()))),
            }
        }
        Ok(failures)
    }

    fn text(&self, found: &FoundTopic) -> String {
        let verb = match (found.exists, self.dry_run) {
            (true, _) => "an earlier command has restored",
            (false, true) => "would restore",
            (false, false) => "restored",
        };
        let (origin, time) = (&found.origin, exact_time_text(found.origin.point.id.time_ms));
        let (name, new_name) = (escaped(&origin.name), escaped(&origin.topic.name));
        let mut text = format!("{verb} {name} as {new_name}, from the restore point of {time}\n\n");
        text += &partitions_table(std::slice::from_ref(&origin.topic));
        let groups = BTreeSet::from_iter(found.groups.iter().map(|at| &*at.group));
        let groups = (!groups.is_empty() && !self.with_offsets).then(|| {
            let list = Vec::from_iter(groups).join(", ");
            format!("Repeat the command with --with-offsets to restore the offsets of these groups: {list}.")
        });
        let expiry =
            "The topic's retention applies. To keep its records for longer, restore it with --no-retention, under a \
             name that is free."
                .to_owned();
        let expiry = (!found.exists && !self.no_retention).then_some(expiry);
        for note in found.notes.iter().chain(&groups).chain(&expiry) {
            _ = write!(text, "\n{}", escaped(note));
        }
        text.trim_end().to_owned() + "\n"
    }
}

//! `millrace mirror create`: the options that say what is copied, and from where.

use std::path::Path;

use clap::{ArgGroup, Args};
use millrace_broker::{
    host::clock::now_ms,
    mirror::api::{Action, Plan, Spec},
};
use millrace_cli_common::requests::offsets::Place;
use millrace_client::requests::ClientError;
use millrace_settings::{
    ByteSize,
    units::{parse_duration, parse_rate},
};

use super::{Named, session::unless, text};
use crate::{
    command_line::{
        place::{CLOCK_MARGIN_MS, PlaceError, place},
        profile_file::check_brokers,
    },
    output::show,
};

/// The cluster that is copied.
#[derive(Args)]
pub(super) struct SourceCluster {
    /// Brokers of the cluster to copy from, separated by commas.
    #[arg(long = "from", value_name = "HOST:PORT", value_parser = brokers)]
    pub(super) brokers: String,
    /// File with the TLS and SASL settings for that cluster, as for --command-config. The brokers read
    /// it, so it must be at this absolute path on every node.
    #[arg(long, value_name = "PATH", value_parser = absolute)]
    pub(super) client_file: Option<String>,
}

#[derive(Args)]
#[command(group = ArgGroup::new("selection").required(true).multiple(true))]
pub(super) struct CreateOptions {
    #[command(flatten)]
    source: SourceCluster,
    /// Copy this topic. Can be given more than once.
    #[arg(long = "topic", value_name = "TOPIC", value_delimiter = ',', group = "selection")]
    topics: Vec<String>,
    /// Copy the topics whose whole names match this regular expression, also new ones. Can be given
    /// more than once.
    #[arg(long = "pattern", value_name = "REGEX", group = "selection")]
    patterns: Vec<String>,
    /// Copy all topics except the brokers' internal ones, also new ones.
    #[arg(long, group = "selection")]
    all: bool,
    /// Leave out the topics whose whole names match this. Can be given more than once.
    #[arg(long = "exclude", value_name = "REGEX")]
    excluded: Vec<String>,
    /// Copy the offsets only of the groups whose whole names match this. Can be given more than once
    /// [default: all groups].
    #[arg(long = "group", value_name = "REGEX")]
    groups: Vec<String>,
    /// Leave out the groups whose whole names match this. Can be given more than once.
    #[arg(long = "exclude-group", value_name = "REGEX")]
    excluded_groups: Vec<String>,
    /// Do not copy ACLs.
    #[arg(long)]
    no_acls: bool,
    /// Begin empty partitions at a time such as 2026-01-31T12:00:00Z, or so long before now, such as 7d
    /// [default: the oldest record].
    #[arg(long, value_name = "TIME", value_parser = since_ms)]
    since: Option<i64>,
    /// Keep records until they are this old, such as 30d, even if the source has deleted them.
    #[arg(long, value_name = "TIME", value_parser = keep_ms)]
    keep: Option<i64>,
    /// What each node may fetch a second, for example 50MiB [default: no limit].
    #[arg(long, value_name = "SIZE", value_parser = rate)]
    rate: Option<u64>,
    /// Only show what would be copied, and what would not work.
    #[arg(long)]
    dry_run: bool,
}

impl CreateOptions {
    pub(super) fn run(self, mirror: &Named) -> Result<String, ClientError> {
        let (name, is_dry_run) = (&mirror.name, self.dry_run);
        let spec = Spec {
            brokers: self.source.brokers,
            client_file: self.source.client_file,
            topics: self.topics,
            patterns: self.patterns,
            is_all: self.all,
            excluded: self.excluded,
            groups: self.groups,
            excluded_groups: self.excluded_groups,
            skips_acls: self.no_acls,
            since_ms: self.since,
            keep_ms: self.keep,
            bytes_per_second: self.rate,
        };
        let plan: Plan = mirror.ask(Action::Create { spec, is_dry_run }, "reading the source")?;
        let text = show(mirror.output, &plan, |plan| text::plan(name, plan, is_dry_run));
        let failure = format!("mirror {name} cannot be created: {}", plan.problems.join("; "));
        unless(text, (!plan.problems.is_empty()).then_some(failure))
    }
}

fn brokers(text: &str) -> Result<String, String> {
    check_brokers(text).map(|()| text.to_owned())
}

fn absolute(text: &str) -> Result<String, &'static str> {
    match Path::new(text).is_absolute() {
        true => Ok(text.to_owned()),
        false => Err("the brokers read this file: write its absolute path on their hosts"),
    }
}

fn since_ms(text: &str) -> Result<i64, String> {
    match place(text) {
        Ok(Place::Time(ms)) if ms.saturating_sub(now_ms()) > CLOCK_MARGIN_MS => {
            Err("it is in the future by this machine's clock: check its time zone (Z is UTC), or write now".into())
        }
        Ok(Place::Time(ms)) => Ok(ms),
        Err(error @ (PlaceError::NoZone | PlaceError::Duration(_))) => Err(error.to_string()),
        _ => Err("write a time such as 2026-01-31T12:00:00Z, or a duration before now such as 1h or 7d".into()),
    }
}

fn keep_ms(text: &str) -> Result<i64, String> {
    let duration = parse_duration(text).map_err(|error| error.to_string())?;
    Ok(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX))
}

fn rate(text: &str) -> Result<u64, String> {
    match parse_rate(text)? {
        ByteSize(0) => Err("nothing would be copied: `millrace mirror pause` stops a mirror".into()),
        ByteSize(bytes) => Ok(bytes),
    }
}

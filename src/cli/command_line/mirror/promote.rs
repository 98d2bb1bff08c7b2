//! `millrace mirror promote`, of a stage or of all that is left, and its dry run.

use std::time::Duration;

use clap::Args;
use millrace_broker::mirror::api::{Action, Bundle, Stage};
use millrace_client::requests::{ClientError, terminal::escaped};
use millrace_settings::units::parse_duration;

use super::{Named, text};
use crate::output::show;

#[derive(Args)]
pub(super) struct PromoteOptions {
    /// Promote only this topic, with its groups. The others stay copies. Can be given more than once
    /// [default: all topics].
    #[arg(long = "topic", value_name = "TOPIC", value_delimiter = ',')]
    topics: Vec<String>,
    /// Let this group move though it also has offsets in other copies. Can be given more than once.
    #[arg(long = "split-group", value_name = "GROUP", requires = "topics")]
    split_groups: Vec<String>,
    /// Only show which topics belong together through their groups.
    #[arg(long)]
    dry_run: bool,
    /// How long a source that cannot be frozen must have had no new records.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parse_duration)]
    quiet_for: Duration,
    /// How long to try.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_duration)]
    wait: Duration,
}

impl PromoteOptions {
    pub(super) fn run(self, mirror: &Named) -> Result<String, ClientError> {
        let (name, wait) = (escaped(&mirror.name), self.wait);
        let stage = (!self.topics.is_empty()).then(|| Stage {
            topics: self.topics.into_iter().collect(),
            split_groups: self.split_groups.into_iter().collect(),
        });
        if self.dry_run {
            let bundles: Vec<Bundle> = mirror.ask(Action::Bundles { stage }, "reading the groups")?;
            let next = format!(
                "next: stop the clients of a row's topics, and run `millrace mirror promote {name}` with a --topic for \
                 each of them"
            );
            return Ok(show(mirror.output, &bundles, |all| {
                format!("{}\n{next}\n", text::bundles(all))
            }));
        }
        let quiet_ms = u64::try_from(self.quiet_for.as_millis()).unwrap_or(u64::MAX);
        let (action, outcome, next) = match stage {
            Some(stage) => (
                Action::PromoteStage { stage, quiet_ms },
                "has promoted a stage: these topics are writable",
                format!(
                    "restart their producers and consumers with this cluster's address. After the last stage, run \
                     `millrace mirror promote {name}` without --topic"
                ),
            ),
            None => (
                Action::Promote { quiet_ms },
                "is promoted: its topics are writable",
                format!(
                    "restart producers and consumers with this cluster's address. Once you need no way back, run \
                     `millrace mirror delete {name}`, which keeps the topics"
                ),
            ),
        };
        let late = |reason| ClientError::Refused(format!("mirror {name} is not promoted after {wait:?}: {reason}"));
        let switch = mirror.open("promoting")?.ask_for(action, wait)?.map_err(late)?;
        Ok(mirror.switched(&switch, outcome, &next))
    }
}

//! `millrace mirror`: copies of another cluster's topics, with the same offsets. The brokers do the
//! work; this module has the options, and asks before something is lost.

mod create;
mod promote;
mod session;
mod text;
mod verify;

use std::time::Duration;

use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use millrace_broker::mirror::api::{Action, Status, Switch};
use millrace_client::requests::{ClientError, terminal::escaped};
use millrace_settings::units::parse_duration;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::json;

use self::{
    create::{CreateOptions, SourceCluster},
    session::MirrorSession,
};
use super::{At, question};
use crate::output::{Output, report, show};

/// `millrace mirror …`
#[derive(Args)]
pub struct Mirror {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Begins to copy topics of another cluster, with their settings, groups' offsets and ACLs. The
    /// copies are read-only. For a mirror that exists, the options replace the earlier ones.
    Create {
        #[command(flatten)]
        options: CreateOptions,
        #[command(flatten)]
        mirror: Named,
    },
    /// Shows the state, the problems and the lag of mirrors.
    Status {
        /// Name of the mirror [default: all mirrors].
        name: Option<String>,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Stops copying until `millrace mirror resume`.
    Pause(Named),
    /// Goes on copying after a pause, or calls off a promotion that has not finished.
    Resume(Named),
    /// Waits until the source has stopped and all of it is here, and makes the topics writable. A
    /// Millrace source is frozen first. For another source, stop its producers first.
    Promote {
        #[command(flatten)]
        mirror: Named,
        #[command(flatten)]
        options: promote::PromoteOptions,
    },
    /// Makes the topics writable without the source. What has not been copied is missing, and open
    /// transactions are aborted.
    Failover {
        #[command(flatten)]
        mirror: Named,
        /// Do not ask.
        #[arg(long, short)]
        yes: bool,
    },
    /// Compares the copies with the source, batch by batch. The exit code is 1 if they differ, or if
    /// a copy does not reach the end that its source had when the comparison began.
    Verify {
        #[command(flatten)]
        mirror: Named,
        /// Compare only this topic. Can be given more than once.
        #[arg(long = "topic", value_name = "TOPIC", value_delimiter = ',')]
        topics: Vec<String>,
        /// How long to wait for copies that lag.
        #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_duration)]
        wait: Duration,
    },
    /// Deletes the records of one copy, and copies its topic anew.
    Resync {
        #[command(flatten)]
        mirror: Named,
        /// The topic.
        #[arg(long, value_name = "TOPIC")]
        topic: String,
        /// Do not ask.
        #[arg(long, short)]
        yes: bool,
    },
    /// Deletes a mirror. The topics of a promoted one stay, and those of a frozen one become writable
    /// again.
    Delete {
        #[command(flatten)]
        mirror: Named,
        /// Delete its read-only copies, too. A mirror that is not promoted needs this.
        #[arg(long)]
        with_topics: bool,
        /// Do not ask.
        #[arg(long, short)]
        yes: bool,
    },
    /// Makes an old source a mirror of the cluster that was promoted. Run it on the old source, and
    /// name the promoted cluster with --from.
    Reverse {
        #[command(flatten)]
        mirror: Named,
        #[command(flatten)]
        source: SourceCluster,
    },
}

/// The options of every command for one mirror.
#[derive(Args)]
struct Named {
    /// Name of the mirror.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// Form of the output.
    #[arg(long, value_enum, default_value_t)]
    output: Output,
    /// The cluster.
    #[command(flatten)]
    at: At,
}

impl Mirror {
    /// Runs the command and returns what it prints.
    ///
    /// # Errors
    /// [`ClientError`]. A plan with problems and a comparison with differences are printed first.
    pub fn run(self) -> Result<String, ClientError> {
        match self.command {
            Command::Create { mirror, options } => options.run(&mirror),
            Command::Status { name, output, at } => {
                let mut session = MirrorSession::open(&at.target()?, &name.unwrap_or_default(), "asking the nodes")?;
                let all: Vec<Status> = session.ask(Action::Status)?;
                Ok(show(output, &all, |all| text::statuses(all)))
            }
            Command::Pause(mirror) => mirror.change(Action::Pause, "pausing", "is paused"),
            Command::Resume(mirror) => mirror.change(Action::Resume, "resuming", "is copying"),
            Command::Promote { mirror, options } => options.run(&mirror),
            Command::Failover { mirror, yes } => failover(&mirror, yes),
            Command::Verify { mirror, topics, wait } => verify::run(&mirror, &topics, wait),
            Command::Resync { mirror, topic, yes } => resync(&mirror, &topic, yes),
            Command::Delete {
                mirror,
                with_topics,
                yes,
            } => delete(&mirror, with_topics, yes),
            Command::Reverse { mirror, source } => reverse(&mirror, source),
        }
    }
}

impl Named {
    /// `work` is shown as progress.
    fn open(&self, work: &str) -> Result<MirrorSession, ClientError> {
        MirrorSession::open(&self.at.target()?, &self.name, work)
    }

    fn ask<T: DeserializeOwned>(&self, action: Action, work: &str) -> Result<T, ClientError> {
        self.open(work)?.ask(action)
    }

    /// Runs an action that has no response. `outcome` ends a sentence about the mirror.
    fn change(&self, action: Action, work: &str, outcome: &str) -> Result<String, ClientError> {
        self.ask::<IgnoredAny>(action, work)?;
        let text = format!("mirror {} {outcome}\n", self.name);
        Ok(report(self.output, &json!({ "name": self.name }), text))
    }

    /// Fails unless the user agrees to `verb` the mirror, or is not asked.
    fn confirm(&self, is_confirmed: bool, loss: &str, verb: &str) -> Result<(), ClientError> {
        let name = escaped(&self.name);
        let agrees = || question::agrees(&self.at.target()?, loss, &format!("{verb} mirror {name}"));
        match is_confirmed || !question::can_ask() || agrees()? {
            true => Ok(()),
            false => Err(ClientError::Refused(format!("mirror {name} is not changed"))),
        }
    }

    /// The outcome of a switch, between a sentence about the mirror and the next step.
    fn switched(&self, switch: &Switch, outcome: &str, next: &str) -> String {
        show(self.output, switch, |switch| {
            format!(
                "mirror {} {outcome}\n{}\nnext: {next}\n",
                self.name,
                text::switch(switch)
            )
        })
    }
}

fn failover(mirror: &Named, is_confirmed: bool) -> Result<String, ClientError> {
    let loss = "A failover ends the copying for good, and aborts open transactions. What has not been copied will be \
                missing. If the source is up, `millrace mirror promote` loses nothing.\n";
    mirror.confirm(is_confirmed, loss, "Fail over")?;
    let switch = mirror.ask(Action::Failover, "failing over")?;
    let next = "restart producers and consumers with this cluster's address, and keep them from the source";
    Ok(mirror.switched(&switch, "has failed over: its topics are writable", next))
}

fn resync(mirror: &Named, topic: &str, is_confirmed: bool) -> Result<String, ClientError> {
    let shown = escaped(topic);
    let loss = format!("All records of {shown} here are deleted, also those that the source no longer has.\n");
    mirror.confirm(is_confirmed, &loss, &format!("Resync {shown} of"))?;
    mirror.ask::<IgnoredAny>(Action::Resync { topic: topic.into() }, "emptying the copy")?;
    let text = format!("mirror {} copies {shown} anew\n", mirror.name);
    let facts = json!({ "name": mirror.name, "topic": topic });
    Ok(report(mirror.output, &facts, text))
}

fn delete(mirror: &Named, with_topics: bool, is_confirmed: bool) -> Result<String, ClientError> {
    let loss = match with_topics {
        true => "The mirror's read-only copies are deleted, with all their records.\n",
        false => "A promoted mirror can then no longer be reversed, and a frozen one takes writes again.\n",
    };
    mirror.confirm(is_confirmed, loss, "Delete")?;
    mirror.change(Action::Delete { with_topics }, "deleting", "is deleted")
}

fn reverse(mirror: &Named, source: SourceCluster) -> Result<String, ClientError> {
    let outcome = format!("copies from {} now", escaped(&source.brokers));
    let SourceCluster { brokers, client_file } = source;
    let mut session = mirror.open("reversing")?;
    // The operator can end a transaction that would hold it up until its timeout.
    session.tells_at_once = true;
    let switch = session.ask(Action::Reverse { brokers, client_file })?;
    let next = format!(
        "`millrace mirror status {0}` shows the lag, and `millrace mirror promote {0}` switches back",
        mirror.name
    );
    Ok(mirror.switched(&switch, &outcome, &next))
}

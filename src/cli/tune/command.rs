//! The command line of `millrace tune`.

use std::{
    path::{self, Path, PathBuf},
    process::ExitCode,
};

use millrace_cluster::metadata::NodeId;
use serde::Serialize;

use super::{
    apply::{self, SAVED, TuneError, Written},
    checks, cores,
    facts::{Broker, Facts},
    finding::{Change, Finding, State},
    spinning,
    tree::Tree,
};
use crate::{
    output::{Output, show},
    progress::Progress,
};

/// The subcommands of `millrace tune`.
#[derive(clap::Subcommand, Debug)]
pub enum Tune {
    /// Says what makes a broker slower on this host. Changes nothing. The exit code is 1 if something
    /// is not as wanted.
    Check {
        /// The host.
        #[command(flatten)]
        host: Host,
        /// Its shards.
        #[command(flatten)]
        shards: Shards,
    },
    /// Changes what `check` finds and the kernel can change while it runs, until the next restart.
    Apply {
        /// The host.
        #[command(flatten)]
        host: Host,
        /// Its shards.
        #[command(flatten)]
        shards: Shards,
        /// How it is written.
        #[command(flatten)]
        writes: Writes,
    },
    /// Writes the values back that were there before the first `apply`.
    Undo {
        /// The host.
        #[command(flatten)]
        host: Host,
        /// How it is written.
        #[command(flatten)]
        writes: Writes,
    },
    /// Measures wake-ups and durable writes on each core, for a few seconds, and proposes how many
    /// shards to run, and a set-up in which shards and local clients spin.
    Cores {
        /// The host.
        #[command(flatten)]
        host: Host,
    },
}

/// The host, and the broker that it is for.
#[derive(clap::Args, Debug)]
pub struct Host {
    /// Data folder of the broker.
    #[arg(long, value_name = "DIR", env = "MILLRACE_DATA_DIR", default_value = "millrace-data")]
    data_dir: PathBuf,
    /// Id of the broker: it decides which cores the shards use.
    #[arg(long, value_name = "N", env = "MILLRACE_NODE_ID", default_value_t = 0)]
    node_id: i32,
    /// Form of the output.
    #[arg(long, value_enum, value_name = "FORM", default_value_t = Output::Text)]
    output: Output,
    /// Folder that has the host's `/sys` and `/proc`, for tests.
    #[arg(long, value_name = "DIR", default_value = "/", hide = true)]
    root: PathBuf,
}

/// The shards of the broker.
#[derive(clap::Args, Debug)]
pub struct Shards {
    /// Number of shards of the broker [default: all available cores except one]
    #[arg(
        long,
        value_name = "N",
        env = "MILLRACE_CORES",
        default_value_t = 0,
        hide_default_value = true
    )]
    cores: usize,
}

/// How settings are written.
#[derive(clap::Args, Debug)]
pub struct Writes {
    /// Only prints the commands that would do the same.
    #[arg(long)]
    dry_run: bool,
    /// File for the former values.
    #[arg(long, value_name = "FILE", default_value = SAVED)]
    saved: PathBuf,
}

/// The JSON of `check`.
#[derive(Serialize)]
struct Checked {
    as_wanted: bool,
    findings: Vec<Finding>,
}

/// The JSON of `apply` and `undo`.
#[derive(Serialize)]
struct Changed<'a> {
    dry_run: bool,
    changes: &'a [Written],
}

impl Tune {
    /// `check` for a broker with this data folder.
    #[must_use]
    pub fn check(data_dir: PathBuf) -> Self {
        Self::Check {
            host: Host {
                data_dir,
                node_id: 0,
                output: Output::Text,
                root: PathBuf::from("/"),
            },
            shards: Shards { cores: 0 },
        }
    }

    /// Runs the command. Returns its output and exit code.
    ///
    /// # Errors
    /// Nothing was changed: see [`TuneError`].
    pub fn run(self) -> Result<(String, ExitCode), TuneError> {
        match self {
            Self::Check { host, shards } => {
                let findings = checks::examine(&host.facts(&Tree::new(&host.root), shards.cores));
                let as_wanted = findings
                    .iter()
                    .all(|f| matches!(f.state, State::AsWanted | State::Hardware));
                let checked = Checked { as_wanted, findings };
                Ok((show(host.output, &checked, text_of), exit_code(as_wanted)))
            }
            Self::Apply { host, shards, writes } => {
                let tree = Tree::new(&host.root);
                let findings = checks::examine(&host.facts(&tree, shards.cores));
                let changes: Vec<Change> = findings.into_iter().flat_map(|f| f.changes).collect();
                let written = match writes.dry_run {
                    true => apply::plan(&changes),
                    false => apply::apply(&tree, &tree.place(absolute(&writes.saved)), &changes)?,
                };
                Ok(writes.report(&host, &tree, &written))
            }
            Self::Undo { host, writes } => {
                let tree = Tree::new(&host.root);
                let saved = tree.place(absolute(&writes.saved));
                let written = match writes.dry_run {
                    true => apply::plan_undo(&tree, &saved)?,
                    false => apply::undo(&tree, &saved)?,
                };
                Ok(writes.report(&host, &tree, &written))
            }
            Self::Cores { host } => {
                let tree = Tree::new(&host.root);
                let usable = host.facts(&tree, 0).cores.usable;
                let facts = |cores| host.facts(&tree, cores::propose(cores));
                let beside_clients = facts(usable - spinning::cores_for_clients(usable));
                let _progress = Progress::waiting("measuring wake-ups and durable writes on each core");
                let proposal = cores::measure(&tree, &facts(usable), &beside_clients.cores.shards)?;
                Ok((show(host.output, &proposal, ToString::to_string), ExitCode::SUCCESS))
            }
        }
    }
}

impl Host {
    fn facts(&self, tree: &Tree, cores: usize) -> Facts {
        let broker = Broker {
            data_dir: absolute(&self.data_dir),
            cores,
            node_id: NodeId(self.node_id),
        };
        Facts::read(tree, &broker)
    }
}

impl Writes {
    fn report(&self, host: &Host, tree: &Tree, written: &[Written]) -> (String, ExitCode) {
        let changed = Changed {
            dry_run: self.dry_run,
            changes: written,
        };
        let text = show(host.output, &changed, |_| match self.dry_run {
            true => written.iter().map(|value| value.command(tree)).collect(),
            false if written.is_empty() => "nothing to change\n".into(),
            false => written.iter().map(line).collect(),
        });
        (text, exit_code(written.iter().all(|value| value.error.is_none())))
    }
}

fn exit_code(is_good: bool) -> ExitCode {
    if is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn absolute(path: &Path) -> PathBuf {
    path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

fn text_of(Checked { findings, .. }: &Checked) -> String {
    let count = |state| findings.iter().filter(|f| f.state == state).count();
    let mut text: String = findings.iter().map(ToString::to_string).collect();
    text += &match (count(State::Apply), count(State::ByHand)) {
        (0, 0) => "everything is as wanted\n".into(),
        (changes, by_hand) => {
            format!("not as wanted: {changes} that `millrace tune apply` changes, {by_hand} to be changed by hand\n")
        }
    };
    text
}

/// What was done, as a line.
fn line(value: &Written) -> String {
    let Written { path, from, to, error } = value;
    let from = from.as_deref().unwrap_or("gone");
    match error {
        None => format!("{path}: {from} → {to}\n"),
        Some(error) => format!("{path}: {from}, and not {to}: {error}\n"),
    }
}

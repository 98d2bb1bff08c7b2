//! The command line of `millrace tune`.

use std::{
    path::{self, Path, PathBuf},
    process::ExitCode,
};

use millrace_cli_common::properties::name_and_value;
use millrace_settings::{ConfigError, StaticSettings, tables::find_broker_setting};
use serde::Serialize;

use super::{
    apply::{self, SAVED, TuneError, WrittenValue},
    checks, cores,
    facts::{Broker, Facts},
    finding::{Finding, FindingState, HostChange},
    tree::Tree,
};
use crate::{
    output::{Output, show},
    progress::ProgressLine,
    settings::surroundings_of,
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
    /// The broker's file with settings, which decide the disk and the shards' cores.
    #[arg(long, value_name = "FILE", env = "MILLRACE_CONFIG")]
    config: Option<PathBuf>,
    /// A setting that the broker gets with --set. Can be given more than once.
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = name_and_value)]
    sets: Vec<(String, String)>,
    /// Data folder of the broker, instead of that of its settings [env: MILLRACE_DATA_DIR] [default:
    /// millrace-data]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Id of the broker, instead of that of its settings or data folder [env: MILLRACE_NODE_ID]
    /// [default: 0]
    #[arg(long, value_name = "N")]
    node_id: Option<i32>,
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
    /// Number of shards, instead of that of the broker's settings [env: MILLRACE_CORES]
    #[arg(long, value_name = "N", value_parser = check_cores)]
    cores: Option<String>,
}

fn check_cores(value: &str) -> Result<String, String> {
    find_broker_setting("cores").expect("it is a setting").check(value)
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
    changes: &'a [WrittenValue],
}

impl Tune {
    /// Runs the command. Returns its output and exit code.
    ///
    /// # Errors
    /// Nothing was changed: see [`TuneError`].
    pub fn run(self) -> Result<(String, ExitCode), TuneError> {
        match self {
            Self::Check { host, shards } => {
                let checked = check(&Tree::new(&host.root), &host.broker(shards.cores)?)?;
                Ok((show(host.output, &checked, text_of), exit_code(checked.as_wanted)))
            }
            Self::Apply { host, shards, writes } => {
                let tree = Tree::new(&host.root);
                let findings = check(&tree, &host.broker(shards.cores)?)?.findings;
                let changes: Vec<HostChange> = findings.into_iter().flat_map(|f| f.changes).collect();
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
                let broker = host.broker(None)?;
                let _progress = ProgressLine::waiting("measuring wake-ups and durable writes on each core");
                let proposal = cores::measure(&Tree::new(&host.root), &broker)?;
                Ok((show(host.output, &proposal, ToString::to_string), ExitCode::SUCCESS))
            }
        }
    }
}

impl Host {
    /// Reads the settings as `millrace serve` does. `cores` is the value of `--cores`.
    fn broker(&self, cores: Option<String>) -> Result<Broker, ConfigError> {
        let mut surroundings = surroundings_of(self.config.as_deref(), &self.sets)?;
        if let Some(cores) = cores {
            surroundings.sources.set("--cores", "cores", &cores)?;
        }
        if let Some(node_id) = self.node_id {
            surroundings.sources.set("--node-id", "node.id", &node_id.to_string())?;
        }
        let settings = surroundings.finish()?;
        let data_dir = absolute(self.data_dir.as_ref().unwrap_or(&settings.broker(|_| None).data_dir));
        Ok(Broker { data_dir, settings })
    }
}

fn check(tree: &Tree, broker: &Broker) -> Result<Checked, ConfigError> {
    let findings = checks::examine(&Facts::read(tree, broker)?);
    let as_wanted = findings
        .iter()
        .all(|f| matches!(f.state, FindingState::AsWanted | FindingState::Hardware));
    Ok(Checked { as_wanted, findings })
}

/// The text of `check` for a broker on this host.
pub(crate) fn check_host_of(settings: &StaticSettings, data_dir: &Path) -> Result<String, ConfigError> {
    let broker = Broker {
        data_dir: absolute(data_dir),
        settings: settings.clone(),
    };
    Ok(text_of(&check(&Tree::new(Path::new("/")), &broker)?))
}

impl Writes {
    fn report(&self, host: &Host, tree: &Tree, written: &[WrittenValue]) -> (String, ExitCode) {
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
    text += &match (count(FindingState::Apply), count(FindingState::ByHand)) {
        (0, 0) => "everything is as wanted\n".into(),
        (changes, by_hand) => {
            format!("not as wanted: {changes} that `millrace tune apply` changes, {by_hand} to be changed by hand\n")
        }
    };
    text
}

/// What was done, as a line.
fn line(value: &WrittenValue) -> String {
    let WrittenValue { path, from, to, error } = value;
    let from = from.as_deref().unwrap_or("gone");
    match error {
        None => format!("{path}: {from} → {to}\n"),
        Some(error) => format!("{path}: {from}, and not {to}: {error}\n"),
    }
}

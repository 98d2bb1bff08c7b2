//! `kafka-configs`: the settings of topics, brokers and groups, quotas, and SCRAM credentials.

mod changes;
mod clients;
mod entities;
mod resources;

use std::path::PathBuf;

use clap::{ArgGroup, ArgMatches, CommandFactory, Parser};
use millrace_client::requests::{ClientError, terminal::escaped};

use self::{
    changes::Changes,
    entities::{Entities, NO_METRICS, Name, SET_LEVEL},
};
use super::{
    connect::{CHECK_WAIT, Server, WORK_WAIT},
    flags,
    tool::{Tool, refused},
};

/// Setup steps create the first users in ZooKeeper, before any broker runs.
const USE_BROKER: &str = "The brokers keep the metadata: use --bootstrap-server HOST:PORT with a broker's listener. For \
                          a first user, give the brokers MILLRACE_BOOTSTRAP_USER=NAME:PASSWORD:SCRAM-SHA-256 (or -512), \
                          and log in as that user with --command-config FILE";

pub(super) const TOOL: Tool = Tool {
    name: "kafka-configs",
    command: ConfigsTool::command,
    unsupported: &[
        ("--broker-logger", SET_LEVEL),
        ("--client-metrics", NO_METRICS),
        ("--force", "Leave it out: the tool asks nothing"),
        ("--zookeeper", USE_BROKER),
    ],
    usage_code: 1,
    run,
};

/// Shows and changes settings, quotas and SCRAM credentials.
#[derive(Parser)]
#[command(group = ArgGroup::new("action").required(true).args(["describe", "alter"]))]
#[command(group = ArgGroup::new("changes").multiple(true).args(["add_config", "add_config_file", "delete_config"]))]
struct ConfigsTool {
    /// Show what is set.
    #[arg(long, conflicts_with = "changes")]
    describe: bool,
    /// Change what is set.
    #[arg(long, requires = "changes")]
    alter: bool,
    /// With --describe: also show defaults and static settings.
    #[arg(long, conflicts_with = "alter")]
    all: bool,
    /// Values to set. One that has commas stands in brackets: cleanup.policy=[compact,delete]
    #[arg(long, value_name = "NAME=VALUE,…", conflicts_with = "add_config_file")]
    add_config: Option<String>,
    /// File of properties to set.
    #[arg(long, value_name = "FILE")]
    add_config_file: Option<PathBuf>,
    /// Names to unset.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    delete_config: Vec<String>,
    #[command(flatten)]
    entities: Entities,
    #[command(flatten)]
    server: Server,
}

fn run(matches: &ArgMatches) -> Result<String, ClientError> {
    let options: ConfigsTool = flags::options(matches);
    let entities = options.entities.list(matches)?;
    let first = &entities[0];
    let client = options.server.client()?;
    if options.describe {
        let mut cluster = client.connect(CHECK_WAIT)?;
        let lines = match first.kind.resource() {
            Some(kind) => resources::describe(&mut cluster, kind, first, options.all)?,
            None => clients::describe(&mut cluster, &entities)?,
        };
        return Ok(lines.iter().map(|line| format!("{}\n", escaped(line))).collect());
    }
    if entities.iter().any(|entity| entity.name == Name::Any) {
        return Err(refused(
            "--alter needs --entity-name or --entity-default for each --entity-type",
        ));
    }
    let changes = Changes::read(
        options.add_config.as_deref(),
        options.add_config_file.as_deref(),
        &options.delete_config,
    )?;
    let mut cluster = client.connect(WORK_WAIT)?;
    match first.kind.resource() {
        Some(kind) => resources::alter(&mut cluster, kind, &first.name, changes)?,
        None => clients::alter(&mut cluster, &entities, &changes)?,
    }
    let kind = first.kind.singular();
    Ok(match first.name.exact() {
        Some(name) => format!("Completed updating config for {kind} {}.\n", escaped(name)),
        None => format!("Completed updating default config for {kind}s in the cluster.\n"),
    })
}

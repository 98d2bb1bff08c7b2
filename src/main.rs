//! The command line.

mod help;

use std::{
    fmt::Display,
    fs::{self, OpenOptions},
    io,
    os::unix::fs::OpenOptionsExt,
    panic,
    path::{Path, PathBuf},
    process::{self, ExitCode},
};

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use millrace_broker::{
    host::{doctor, memory},
    logging::{self, AuditFile},
    server::journal_folder,
};
use millrace_cli::{
    command_line::{
        acl::Acl,
        backup::Backup,
        cert::Cert,
        chosen_cluster,
        client::Client,
        cluster::Cluster,
        config::Config,
        consume::Consume,
        core::Core,
        failure::{tell_failure, tell_usage},
        group::GroupCommand,
        kafka_tools,
        mirror::Mirror,
        name_and_value,
        produce::Produce,
        profile::Profile,
        quota::Quota,
        rule::RuleCommand,
        schema::Schema,
        set_aside::SetAside,
        support_bundle::SupportBundle,
        top::Top,
        topic::TopicCommands,
        txn::Txn,
        user::User,
    },
    exposure, node_id_of,
    offline::{LogCommand, StoredRecords},
    output::{Output, report},
    store_check, surroundings_of, tune,
};
use millrace_client::requests::{tell, terminal};
use millrace_settings::{BrokerSettings, ConfigError, LogFormat, StaticSettings, Surroundings};
use rustix::fs::Mode;
use serde_json::json;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A distributed message queue that speaks the Kafka protocol.
#[derive(Parser)]
#[command(
    name = "millrace",
    version,
    after_help = "Exit codes: 0 done, 1 refused or failed, 2 wrong usage, 3 done, and something is damaged or degraded."
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

// Each command also needs a heading in `help.rs`.
#[derive(Subcommand)]
enum Command {
    /// Runs a broker.
    Serve(Serve),
    /// Checks whether this host has what a broker needs, and says what to do where it has not.
    Doctor {
        /// File with the settings of a broker: also says what is open to whom, and tries its object store.
        #[arg(long, value_name = "FILE", env = "MILLRACE_CONFIG")]
        config: Option<PathBuf>,
        /// A setting that the broker gets with --set. Can be given more than once.
        #[arg(long = "set", value_name = "NAME=VALUE", value_parser = name_and_value)]
        sets: Vec<(String, String)>,
        /// Data folder that a broker would use [default: that of the settings].
        #[arg(long, value_name = "DIR")]
        data_dir: Option<PathBuf>,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
    /// Finds what makes a broker slower on this host, and changes it.
    #[command(subcommand)]
    Tune(tune::Tune),
    /// Verifies, prints and exports the records of a stopped broker.
    #[command(subcommand)]
    Log(LogCommand),
    /// The same as `log export`, with the exit code 2 if any record was damaged or missing.
    Export {
        /// What is read.
        #[command(flatten)]
        stored: StoredRecords,
        /// Folder to create, with a folder for each partition.
        #[arg(long, value_name = "DIR")]
        to: PathBuf,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
    /// Manages profiles: names for clusters, with their brokers and how to connect to them.
    #[command(subcommand)]
    Profile(Profile),
    /// Manages topics and their partitions.
    #[command(subcommand)]
    Topic(TopicCommands),
    /// Writes each line of standard input as a record, and waits until all are acknowledged.
    Produce(Produce),
    /// Prints the records of topics.
    Consume(Consume),
    /// Manages consumer groups and their committed offsets.
    #[command(subcommand)]
    Group(GroupCommand),
    /// Shows who uses the cluster: each client's rates, errors and throttled time.
    #[command(subcommand)]
    Client(Client),
    /// Shows the busiest topics, clients and groups, live.
    Top(Top),
    /// Shows transactions, finds those that hang, and aborts them.
    #[command(subcommand)]
    Txn(Txn),
    /// Lists, shows, registers, checks and compares the schemas of the built-in registry.
    Schema(Schema),
    /// Copies topics of another cluster with the same offsets, and switches over to the copies.
    Mirror(Mirror),
    /// Lists, checks and takes the restore points in the object store.
    #[command(subcommand)]
    Backup(Backup),
    /// Lists, shows and dismisses the records that nodes have set aside after a crash.
    #[command(subcommand)]
    SetAside(SetAside),
    /// Manages users: who may log in.
    #[command(subcommand)]
    User(User),
    /// Manages access control lists: what users may do.
    #[command(subcommand)]
    Acl(Acl),
    /// Limits how fast users and client ids may produce and consume.
    #[command(subcommand)]
    Quota(Quota),
    /// Limits the partitions, replicas, durability and bytes of the topics with a prefix.
    #[command(subcommand)]
    Rule(RuleCommand),
    /// Makes certificates for clients' connections.
    #[command(subcommand)]
    Cert(Cert),
    /// Shows and changes settings of topics and brokers that serve.
    #[command(subcommand)]
    Config(Config),
    /// Manages the nodes of a cluster and their certificates.
    #[command(subcommand)]
    Cluster(Cluster),
    /// Shows which core has which partitions, moves them, and gives topics cores of their own.
    #[command(subcommand)]
    Core(Core),
    /// Writes a file for somebody who is asked for help: the state of the host and of the broker.
    SupportBundle(SupportBundle),
    /// Lists all settings with their defaults.
    Settings {
        /// Print a configuration file with all broker settings, each of them commented out.
        #[arg(long)]
        toml: bool,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t, conflicts_with = "toml")]
        output: Output,
    },
    /// Prints the script that completes commands in a shell, for example for
    /// ~/.local/share/bash-completion/completions/millrace.
    Completions {
        /// The shell.
        shell: Shell,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
    /// Writes manual pages, for packages.
    ManPages {
        /// Folder for them.
        #[arg(value_name = "DIR")]
        dir: PathBuf,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
}

#[derive(Clone, Copy, ValueEnum)]
enum Shell {
    Bash,
    Zsh,
    Fish,
}

/// The completion script for a shell.
fn completions(shell: Shell) -> String {
    let shell = match shell {
        Shell::Bash => clap_complete::Shell::Bash,
        Shell::Zsh => clap_complete::Shell::Zsh,
        Shell::Fish => clap_complete::Shell::Fish,
    };
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "millrace", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

/// Writes a manual page for each command.
fn man_pages(dir: &Path, output: Output) -> io::Result<String> {
    fs::create_dir_all(dir)?;
    clap_mangen::generate_to(Cli::command(), dir)?;
    let text = format!("the pages are in {}: `man {0}/millrace.1`\n", dir.display());
    Ok(report(output, &json!({ "dir": dir.to_string_lossy() }), text))
}

#[derive(clap::Args)]
struct Serve {
    /// File with settings: TOML, or Java properties such as Kafka's server.properties.
    #[arg(long, value_name = "FILE", env = "MILLRACE_CONFIG")]
    config: Option<PathBuf>,
    /// Sets any setting; `millrace settings` lists them. Can be given more than once.
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = name_and_value)]
    sets: Vec<(String, String)>,
    /// Data folder [default: millrace-data]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// Address to listen on for clients [default: 127.0.0.1:9092]
    #[arg(long, value_name = "HOST:PORT")]
    kafka_listen: Option<String>,
    /// Address that clients are told to connect to, if it differs
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// Address for metrics and health checks over HTTP [default: 127.0.0.1:9644]
    #[arg(long, value_name = "HOST:PORT")]
    admin_listen: Option<String>,
    /// Number of shards, each with a core of its own; the setting shard.cpus lists CPUs instead
    /// [default: all available cores except one]
    #[arg(long, value_name = "N")]
    cores: Option<String>,
    /// Memory for batches, caches and requests [default: 1GiB, or half of the host's or cgroup's if
    /// that is less]
    #[arg(long, value_name = "SIZE")]
    memory: Option<String>,
    /// Id of this broker [default: 0]
    #[arg(long, value_name = "N")]
    node_id: Option<String>,
    /// Address on which other nodes reach this one
    #[arg(long, value_name = "HOST:PORT")]
    cluster_listen: Option<String>,
    /// Nodes that found a cluster, or nodes of the one to join, and this one:
    /// 1@10.0.0.1:9192,2@10.0.0.2:9192
    #[arg(long, value_name = "ID@HOST:PORT,…")]
    peers: Option<String>,
    /// Form of the line that says that the broker is ready. logging.format sets that of the log
    #[arg(long, value_enum, default_value_t)]
    output: Output,
}

impl Serve {
    fn settings(&self) -> Result<StaticSettings, ConfigError> {
        let mut surroundings = surroundings_of(self.config.as_deref(), &self.sets)?;
        for (option, name, value) in [
            ("--data-dir", "data.dir", &self.data_dir),
            ("--kafka-listen", "kafka.listen", &self.kafka_listen),
            ("--advertise", "advertise", &self.advertise),
            ("--admin-listen", "admin.listen", &self.admin_listen),
            ("--cores", "cores", &self.cores),
            ("--memory", "memory", &self.memory),
            ("--node-id", "node.id", &self.node_id),
            ("--cluster-listen", "cluster.listen", &self.cluster_listen),
            ("--peers", "peers", &self.peers),
        ] {
            if let Some(value) = value {
                surroundings.sources.set(option, name, value)?;
            }
        }
        surroundings.finish()
    }
}

fn main() -> ExitCode {
    if let Some(exit_code) = kafka_tools::run_by_name() {
        return exit_code;
    }
    let matches = help::with_headings(Cli::command()).try_get_matches();
    let parsed = matches.and_then(|mut matches| Cli::from_arg_matches_mut(&mut matches));
    let cli = parsed.unwrap_or_else(|error| {
        tell_usage(&error);
        process::exit(error.exit_code())
    });
    let command = match cli.command {
        Command::Serve(options) => return serve(&options),
        other => other,
    };
    let _flushes_when_dropped = logging::start(LogFormat::Text, None);
    // Commands report the client's events in their own words.
    logging::set_levels("info,millrace_client=off");
    // These commands save records or names, which other users of the host must not read.
    if let Command::Log(_) | Command::Export { .. } | Command::SetAside(_) | Command::SupportBundle(_) = command {
        rustix::process::umask(Mode::RWXG | Mode::RWXO);
    }
    match command {
        Command::Serve(_) => unreachable!("it was run above"),
        Command::Doctor {
            config,
            sets,
            data_dir,
            output,
        } => {
            let settings = match surroundings_of(config.as_deref(), &sets).and_then(Surroundings::finish) {
                Ok(settings) => settings,
                Err(error) => return fail(error),
            };
            let dir = data_dir.unwrap_or_else(|| settings.broker(|_| None).data_dir);
            let node_id = node_id_of(&settings, &dir).unwrap_or_default();
            let mut findings = doctor::examine(&dir, &settings, node_id);
            findings.extend(journal_folder::examine(&settings, &dir));
            findings.extend(exposure::examine(&settings));
            findings.extend(exposure::find_unusable(&settings));
            findings.extend(store_check::examine(&settings, &dir));
            let fatal = findings.iter().any(|f| f.level == doctor::Level::Fatal);
            let text: String = findings.iter().map(|f| format!("{f}\n")).collect();
            let facts = json!({ "can_start": !fatal, "findings": findings });
            print(
                &report(output, &facts, text),
                if fatal { ExitCode::FAILURE } else { ExitCode::SUCCESS },
            )
        }
        Command::Tune(tune) => match tune.run() {
            Ok((text, exit_code)) => print(&text, exit_code),
            Err(error) => fail(error),
        },
        Command::Log(log) => read_offline(log, 3),
        Command::Export { stored, to, output } => read_offline(LogCommand::Export { stored, to, output }, 2),
        Command::Profile(profile) => finish(profile.run()),
        Command::Topic(topic) => finish(topic.run()),
        Command::Backup(backup) => match backup.run() {
            Ok((text, exit_code)) => print(&text, ExitCode::from(exit_code)),
            Err(error) => fail(error),
        },
        Command::Produce(produce) => finish(produce.run().map(|()| String::new())),
        Command::Consume(consume) => finish(consume.run().map(|()| String::new())),
        Command::Group(group) => finish(group.run()),
        Command::Client(client) => finish(client.run()),
        Command::Top(top) => finish(top.run()),
        Command::Txn(txn) => finish(txn.run()),
        Command::Schema(schema) => match schema.run() {
            Ok((text, exit_code)) => print(&text, ExitCode::from(exit_code)),
            Err(error) => fail(error),
        },
        Command::Mirror(mirror) => finish(mirror.run()),
        Command::User(user) => finish(user.run()),
        Command::Acl(acl) => finish(acl.run()),
        Command::Cert(cert) => match cert.run() {
            Ok(text) => print(&text, ExitCode::SUCCESS),
            Err(error) => fail(error),
        },
        Command::Quota(quota) => finish(quota.run()),
        Command::Rule(rule) => finish(rule.run()),
        Command::SetAside(command) => finish(command.run()),
        Command::Config(config) => finish(config.run()),
        Command::Cluster(cluster) => match cluster.run() {
            Ok((text, exit_code)) => print(&text, ExitCode::from(exit_code)),
            Err(error) => fail(error),
        },
        Command::Core(core) => finish(core.run()),
        Command::SupportBundle(bundle) => {
            match surroundings_of(bundle.config.as_deref(), &[]).and_then(Surroundings::finish) {
                Ok(settings) => finish(bundle.run(&settings)),
                Err(error) => fail(error),
            }
        }
        Command::ManPages { dir, output } => finish(man_pages(&dir, output)),
        Command::Settings { toml: false, output } => print(
            &report(output, &millrace_settings::as_json(), millrace_settings::for_terminal()),
            ExitCode::SUCCESS,
        ),
        Command::Settings { toml: true, .. } => print(&millrace_settings::as_toml(), ExitCode::SUCCESS),
        Command::Completions { shell, output } => {
            let script = completions(shell);
            print(&report(output, &json!({ "script": script }), script), ExitCode::SUCCESS)
        }
    }
}

/// Runs a command that reads a data folder. `damaged` is the exit code if it finds damage.
fn read_offline(log: LogCommand, damaged: u8) -> ExitCode {
    let read = match log.run() {
        Ok(read) => read,
        Err(error) => return fail(error),
    };
    for damage in &read.damage {
        tell(format_args!("damage: {}", read.describe(damage)));
    }
    if let Some(note) = &read.note {
        tell(note);
    }
    print(
        &read.text,
        ExitCode::from(if read.damage.is_empty() { 0 } else { damaged }),
    )
}

fn serve(options: &Serve) -> ExitCode {
    abort_on_panic();
    let settings = match options.settings() {
        Ok(settings) => settings,
        Err(error) => return fail(error),
    };
    let broker = settings.broker(|_| None);
    let audit = match audit_file(&broker) {
        Ok(audit) => audit,
        Err(error) => return fail(error),
    };
    let _flushes_when_dropped = logging::start(broker.logging_format, audit);
    logging::set_levels(&broker.logging_level);
    if let Err(error) = memory::give_back_in_background() {
        tracing::warn!(
            %error,
            "the thread that returns free memory to the kernel did not start: shards do it themselves"
        );
    }
    let served = match options.output {
        Output::Text => millrace::serve(settings, |addresses| {
            format!("millrace: ready, Kafka clients connect to {}", addresses.join(", "))
        }),
        Output::Json => millrace::serve(settings, |addresses| {
            json!({ "ready": true, "addresses": addresses }).to_string()
        }),
    };
    served.map_or_else(
        |error| {
            logging::end_soon(|| process::exit(1));
            fail(error)
        },
        |()| ExitCode::SUCCESS,
    )
}

/// Opens the file for the audit log, if there is one.
fn audit_file(settings: &BrokerSettings) -> Result<Option<AuditFile>, String> {
    let Some(path) = &settings.audit_log_path else {
        return Ok(None);
    };
    // It names users and topics.
    let opened = OpenOptions::new().create(true).append(true).mode(0o640).open(path);
    let file = opened.map_err(|e| format!("audit.log.path: cannot write {}: {e}", path.display()))?;
    Ok(Some(AuditFile {
        file,
        has_data_access: settings.audit_log_data_access,
    }))
}

/// Ends the process when a thread panics. Without this the partitions of a panicked shard would
/// keep a leader that does not answer. When the whole broker is gone, other brokers take over, and
/// it recovers all acknowledged records when it restarts.
fn abort_on_panic() {
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        logging::end_soon(|| process::abort());
        report(info);
        process::abort();
    }));
}

/// Prints the output of a command. Returns `exit_code` if that succeeds, or if the reader has
/// closed the pipe.
fn print(text: &str, exit_code: ExitCode) -> ExitCode {
    match terminal::write(io::stdout(), text) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => fail(format_args!("cannot print: {error}")),
        _ => exit_code,
    }
}

/// Prints what a command returns, or why it failed.
fn finish(result: Result<String, impl Display>) -> ExitCode {
    result.map_or_else(fail, |text| print(&text, ExitCode::SUCCESS))
}

fn fail(error: impl Display) -> ExitCode {
    match chosen_cluster() {
        Some(cluster) => tell_failure(format_args!("millrace: {error} ({cluster})")),
        None => tell_failure(format_args!("millrace: {error}")),
    }
    ExitCode::FAILURE
}

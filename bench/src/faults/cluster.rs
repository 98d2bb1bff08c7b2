//! Three nodes of Millrace or Kafka, each in its own network namespace and on its own disk.

use std::{
    fs::{self, File},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::{
    FaultOptions,
    cases::Case,
    network::{NODES, Network, address},
    producer::RECORD_BYTES,
};
use crate::{
    Outcome,
    machine::{
        disk::Disk,
        host::{self, Interrupt},
    },
    process::KillOnDrop,
    target::kafka,
};

const CLIENT_PORT: u16 = 9092;
/// Millrace's port for other nodes, and Kafka's for its controllers.
const CLUSTER_PORT: u16 = 9192;
/// Room on a disk besides the records: journals, preallocated segments and the broker's reserve.
const SPARE_BYTES: u64 = 16 << 30;

/// Where clients reach a node.
pub(super) fn client_address(node: u8) -> String {
    format!("{}:{CLIENT_PORT}", address(node))
}

/// Which of the measured Millrace clusters it is.
#[derive(Clone, Copy)]
pub(super) enum Variant {
    Usual,
    Majority,
    Baseline,
}

/// The program that the nodes run.
pub(super) enum Broker {
    Millrace {
        binary: PathBuf,
        version: String,
        variant: Variant,
    },
    Kafka {
        lib: PathBuf,
    },
}

impl Broker {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Millrace { variant, .. } => match variant {
                Variant::Usual => "Millrace",
                Variant::Majority => "Millrace, majority",
                Variant::Baseline => "Millrace, baseline",
            },
            Self::Kafka { .. } => "Kafka",
        }
    }

    /// The number of its colour in charts: blue, green, grey and orange.
    pub(super) fn colour(&self) -> usize {
        match self {
            Self::Millrace { variant, .. } => match variant {
                Variant::Usual => 0,
                Variant::Majority => 4,
                Variant::Baseline => 6,
            },
            Self::Kafka { .. } => 2,
        }
    }

    /// Seconds of load before the fault.
    pub(super) fn warm_up(&self, options: &FaultOptions) -> u64 {
        match self {
            Self::Millrace { .. } => options.warm_up,
            Self::Kafka { .. } => options.kafka_warm_up.unwrap_or(options.warm_up),
        }
    }

    /// The settings of its nodes that the options give.
    fn settings<'a>(&self, options: &'a FaultOptions) -> impl Iterator<Item = &'a str> {
        let majority = matches!(
            self,
            Self::Millrace {
                variant: Variant::Majority,
                ..
            }
        )
        .then_some("commit.quorum=majority");
        options.settings.iter().map(String::as_str).chain(majority)
    }

    pub(super) fn takes(&self, case: Case) -> bool {
        case != Case::QuorumLeaderPaused || matches!(self, Self::Millrace { .. })
    }

    /// Version and settings, for reports.
    pub(super) fn describe(&self, options: &FaultOptions) -> String {
        let nodes = match self {
            Self::Millrace { version, .. } => {
                let settings: String = self.settings(options).map(|s| format!(", `{s}`")).collect();
                format!(
                    "{version}, 3 nodes with TLS between them, memory {}{settings}",
                    options.builds.memory
                )
            }
            Self::Kafka { .. } => kafka::describe(
                &options.builds.kafka_version,
                &options.builds.memory.heap(),
                NODES.len(),
            ),
        };
        format!("{nodes}; {} s of load before each fault", self.warm_up(options))
    }
}

/// The nodes. The fields are dropped in their order: processes before the disks that they use.
pub(super) struct Cluster {
    processes: Vec<KillOnDrop>,
    disks: Vec<Disk>,
    /// Millrace's certificates and memory journals, which a killed node would leave behind.
    scratch: TempDir,
    logs: PathBuf,
    /// The node that a fault has ended.
    ended: Option<u8>,
}

impl Cluster {
    /// Starts the nodes, without waiting until they are ready. Their logs go below `logs`.
    pub(super) fn start(
        options: &FaultOptions,
        broker: &Broker,
        network: &Network,
        logs: &Path,
        interrupt: &Interrupt,
    ) -> Outcome<Self> {
        let mut cluster = Self {
            processes: Vec::new(),
            disks: Vec::new(),
            scratch: TempDir::with_prefix_in("millrace-faults-", "/dev/shm")?,
            logs: logs.to_owned(),
            ended: None,
        };
        if let Broker::Millrace { binary, .. } = broker {
            host::run(
                Command::new(binary)
                    .args(["cluster", "init-ca", "--dir"])
                    .arg(cluster.ca()),
            )?;
        }
        // Twice the records' size leaves room for batch headers and indexes.
        let records_bytes = 2 * options.rate * (broker.warm_up(options) + options.seconds) * RECORD_BYTES as u64;
        let mut commands = Vec::new();
        for id in NODES {
            interrupt.check()?;
            let disk = Disk::new(&options.dir, SPARE_BYTES + records_bytes)?;
            let data = disk.data_dir();
            cluster.disks.push(disk);
            commands.push(match broker {
                Broker::Millrace { binary, .. } => {
                    let mut command = cluster.millrace(options, binary, id, &data)?;
                    command.args(broker.settings(options).flat_map(|setting| ["--set", setting]));
                    command
                }
                Broker::Kafka { lib } => cluster.kafka(options, lib, id, &data)?,
            });
        }
        for (id, mut command) in NODES.into_iter().zip(commands) {
            command.stdin(Stdio::null()).process_group(0);
            let child = network.node(id).within(|| Ok(command.spawn()?))?;
            cluster.processes.push(KillOnDrop(child));
        }
        Ok(cluster)
    }

    fn ca(&self) -> PathBuf {
        self.scratch.path().join("ca")
    }

    fn log_dir(&self, id: u8) -> PathBuf {
        self.logs.join(id.to_string())
    }

    /// Millrace refuses node traffic without TLS on other than loopback addresses.
    fn millrace(&self, options: &FaultOptions, binary: &Path, id: u8, data: &Path) -> Outcome<Command> {
        let (ca, node_id) = (self.ca(), id.to_string());
        host::run(
            Command::new(binary)
                .args(["cluster", "issue", "--node-id", &node_id, "--dir"])
                .arg(&ca),
        )?;
        let cluster_address = |id| format!("{}:{CLUSTER_PORT}", address(id));
        let peers = NODES.map(|id| format!("{id}@{}", cluster_address(id))).join(",");
        let settings = [
            format!("cluster.tls.ca={}/ca.pem", ca.display()),
            format!("cluster.tls.cert={}/node-{id}.pem", ca.display()),
            format!("cluster.tls.key={}/node-{id}.key", ca.display()),
            format!("memory.journal.dir={}", self.scratch.path().display()),
        ];
        fs::create_dir_all(self.log_dir(id))?;
        let log = File::create(self.log_dir(id).join("broker.log"))?;
        let mut command = Command::new(binary);
        command
            .args(["serve", "--node-id", &node_id, "--peers", &peers])
            .args(["--kafka-listen", &client_address(id)])
            .args(["--cluster-listen", &cluster_address(id)])
            .args(["--memory", &options.builds.memory.to_string()])
            .arg("--data-dir")
            .arg(data)
            .args(settings.iter().flat_map(|s| ["--set", s]))
            .stdout(log.try_clone()?)
            .stderr(log);
        Ok(command)
    }

    fn kafka(&self, options: &FaultOptions, lib: &Path, id: u8, data: &Path) -> Outcome<Command> {
        let ports = NODES.map(|id| kafka::Ports {
            host: address(id),
            clients: CLIENT_PORT,
            controller: CLUSTER_PORT,
        });
        kafka::node(
            lib,
            &options.builds.memory.heap(),
            &[],
            usize::from(id - 1),
            &ports,
            &self.log_dir(id),
            data,
        )
    }

    /// Fails if a node has ended by itself.
    pub(super) fn check(&mut self) -> Outcome<()> {
        for id in NODES {
            if self.ended != Some(id)
                && let Some(status) = self.process(id).try_wait()?
            {
                let log = self.log_dir(id).join("broker.log");
                return Err(format!("node {id} has ended ({status}); see {}", log.display()).into());
            }
        }
        Ok(())
    }

    pub(super) fn signal(&mut self, id: u8, signal: Signal) -> Outcome<()> {
        // The pid of a node that has ended may belong to another process.
        self.check()?;
        Ok(kill_process(Pid::from_child(self.process(id)), signal)?)
    }

    pub(super) fn end(&mut self, id: u8, signal: Signal) -> Outcome<()> {
        self.signal(id, signal)?;
        self.ended = Some(id);
        Ok(())
    }

    fn process(&mut self, id: u8) -> &mut Child {
        &mut self.processes[usize::from(id - 1)].0
    }

    pub(super) fn disk(&mut self, id: u8) -> &mut Disk {
        &mut self.disks[usize::from(id - 1)]
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Not even SIGKILL ends a process that waits for a frozen file system.
        self.disks.iter_mut().for_each(|disk| host::warn(disk.thaw()));
    }
}

//! `millrace cluster`: the nodes of a cluster and their certificates.

use std::{
    io::{self, IsTerminal, Write},
    path::PathBuf,
    time::Duration,
};

use clap::Subcommand;
use millrace_broker::peers::{
    ca::{Ca, NODE_DAYS},
    credentials::{CredentialsError, write_issued},
};
use millrace_client::requests::{ClientError, Target, tell, terminal};
use millrace_cluster::metadata::NodeId;
use rustix::event::{self, PollFd, PollFlags, Timespec};
use serde_json::json;

use super::{At, arguments::topic_and_partition, cert::written, cluster_restore::Restore, cluster_wait::Wait};
use crate::{
    admin::{
        nodes, placement,
        replicas::{self, Rebalanced},
        status::Status,
        upgrade::Upgrade,
    },
    output::{Output, report, show},
    progress::ProgressLine,
};

/// Exit code of `cluster status` if a node is down, or a partition is offline or damaged.
pub(super) const DEGRADED: u8 = 3;

/// Exit code of `cluster upgrade` if the cluster refuses the level.
const REFUSED: u8 = 1;

/// How often `cluster status --watch` asks the cluster.
const WATCH_EVERY: Duration = Duration::from_secs(1);
/// Clears a terminal and moves the cursor to its first line.
const CLEAR: &str = "\x1b[H\x1b[2J";

/// `millrace cluster …`
#[derive(Subcommand)]
pub enum Cluster {
    /// Creates the CA of a new cluster: ca.pem, which every node needs, and ca.key, which is
    /// secret.
    InitCa {
        /// Folder for the two files.
        #[arg(long, value_name = "DIR", default_value = "millrace-ca")]
        dir: PathBuf,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
    /// Issues a node's certificate, node-N.pem for cluster.tls.cert, and its key, node-N.key for
    /// cluster.tls.key.
    Issue {
        /// Folder of the CA. The files are written to it.
        #[arg(long, value_name = "DIR", default_value = "millrace-ca")]
        dir: PathBuf,
        /// Id of the node.
        #[arg(long, value_name = "N")]
        node_id: i32,
        /// Days for which the certificate is valid.
        #[arg(
            long, value_name = "N", default_value_t = NODE_DAYS,
            value_parser = clap::value_parser!(u32).range(1..=3650)
        )]
        days: u32,
        /// Replace the files if they exist. Copy them to the node, which takes them within seconds.
        #[arg(long)]
        renew: bool,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
    /// Adds a certificate to the CA's revocation list, ca.crl, for cluster.tls.crl.
    Revoke {
        /// Folder of the CA. The list is written to it.
        #[arg(long, value_name = "DIR", default_value = "millrace-ca")]
        dir: PathBuf,
        /// The certificate, as written by `issue`.
        #[arg(value_name = "NODE.PEM")]
        certificate: PathBuf,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
    /// Shows the nodes, their roles and replicas, and partitions that are offline, damaged,
    /// under-replicated or in too few racks. The exit code is 3 if a node is down, or a partition is
    /// offline or damaged.
    Status {
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// Show it again whenever it changes, until Ctrl-C.
        #[arg(long)]
        watch: bool,
        /// The cluster.
        #[command(flatten)]
        at: At,
        /// Also exit with 3 if a drain is unfinished, or the loss of a node or rack can interrupt the cluster.
        #[arg(long, conflicts_with = "watch")]
        strict: bool,
    },
    /// Makes a node a voter of the metadata quorum. It joins by itself before, when it is started
    /// with --peers.
    AddNode {
        /// Id of the node.
        node: i32,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Moves all replicas of a node to other nodes, and places no new ones on it. Partitions stay
    /// available.
    Drain {
        /// Id of the node.
        node: i32,
        /// Allow new replicas on the node again, and end a running drain.
        #[arg(long)]
        undo: bool,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Moves replicas to the nodes that have fewer than others, for example after a node was added,
    /// and to racks that a partition lacks. Partitions stay available.
    Rebalance {
        /// Only print what would be moved.
        #[arg(long)]
        dry_run: bool,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Moves the replicas of a partition to these nodes, and waits until they are in sync.
    Reassign {
        /// The partition, such as orders-3.
        #[arg(value_name = "TOPIC-PARTITION", value_parser = topic_and_partition)]
        partition: (String, i32),
        /// Ids of the nodes, the preferred leader first.
        #[arg(long, value_name = "ID,…", value_delimiter = ',', required = true)]
        to: Vec<i32>,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Lets a machine with an empty data folder take over the id of a node whose data folder is
    /// lost.
    ReplaceNode {
        /// Id of the node.
        node: i32,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Removes a node from the cluster. It has to be drained and stopped.
    RemoveNode {
        /// Id of the node.
        node: i32,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Raises the feature level once all nodes are upgraded, which enables what is new in their
    /// build. It cannot be lowered, and older builds cannot run in the cluster afterwards. From
    /// level 4 on, `compact` topics lose the records that later ones have replaced.
    Upgrade {
        /// The level. The default is the highest that this program knows.
        #[arg(long, value_name = "LEVEL", value_parser = clap::value_parser!(u16).range(1..=32767))]
        to: Option<u16>,
        /// Only print what would change.
        #[arg(long)]
        dry_run: bool,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Waits until the metadata quorum has a leader, all nodes are up, and all replicas are in sync,
    /// for example between the steps of a rolling restart. The exit code is 3 if the time runs out.
    Wait(Wait),
    /// Fills a new cluster from the backup of a lost one: topics, records, settings, users, ACLs and
    /// the offsets of groups. It can be repeated after an interruption.
    Restore(Restore),
}

/// Why a `cluster` command failed.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// A certificate or the CA.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The cluster.
    #[error(transparent)]
    Client(#[from] ClientError),
}

impl Cluster {
    /// Runs the command and returns what it prints, with the exit code.
    ///
    /// # Errors
    /// [`ClusterError`].
    pub fn run(self) -> Result<(String, u8), ClusterError> {
        let text = match self {
            Self::Status {
                output,
                watch,
                at,
                strict,
            } => {
                let target = at.target()?;
                if watch {
                    watch_status(output, &target);
                    return Ok((String::new(), 0));
                }
                let status = Status::of(&target)?;
                let unknown = "--strict needs Describe on the cluster, and a Millrace broker that is newer than 0.3";
                let is_unsafe = strict && !status.is_safe().ok_or_else(|| ClientError::Refused(unknown.into()))?;
                let code = if is_unsafe || status.is_degraded() { DEGRADED } else { 0 };
                return Ok((show(output, &status, ToString::to_string), code));
            }
            Self::Wait(wait) => return Ok(wait.run()?),
            Self::Restore(restore) => restore.run()?,
            Self::Upgrade {
                to,
                dry_run,
                output,
                at,
            } => {
                let target = at.target()?;
                let progress = ProgressLine::waiting("waiting for the nodes and the metadata quorum");
                let upgrade = Upgrade::run(&target, to, dry_run)?;
                drop(progress);
                let refusal = upgrade
                    .refusal()
                    .inspect(|reason| tell(format_args!("millrace: {reason}")));
                let code = if refusal.is_some() { REFUSED } else { 0 };
                return Ok((show(output, &upgrade, ToString::to_string), code));
            }
            Self::AddNode { node, output, at } => {
                report(output, &json!({ "node": node }), nodes::add(&at.target()?, node)?)
            }
            Self::Drain { node, undo, output, at } => {
                let (moved, text) = match undo {
                    true => (0, nodes::undrain(&at.target()?, node)?),
                    false => nodes::drain(&at.target()?, node)?,
                };
                report(
                    output,
                    &json!({ "node": node, "draining": !undo, "moved": moved }),
                    text,
                )
            }
            Self::Rebalance { dry_run, output, at } => {
                show(output, &Rebalanced::run(&at.target()?, dry_run)?, Rebalanced::to_text)
            }
            Self::Reassign {
                partition: (topic, partition),
                to,
                output,
                at,
            } => {
                let facts = json!({ "topic": topic, "partition": partition, "replicas": to });
                let target = at.target()?;
                let text = replicas::reassign(&target, &topic, partition, to.clone())?;
                placement::warn_if_temporary(&target, &topic, &to);
                report(output, &facts, text)
            }
            Self::RemoveNode { node, output, at } => {
                report(output, &json!({ "node": node }), nodes::remove(&at.target()?, node)?)
            }
            Self::ReplaceNode { node, output, at } => {
                report(output, &json!({ "node": node }), nodes::replace(&at.target()?, node)?)
            }
            Self::InitCa { dir, output } => {
                Ca::new()?.store(&dir)?;
                let text = format!(
                    "{0}/ca.pem is for every node (cluster.tls.ca). Keep {0}/ca.key secret: it can issue \
                     certificates\n",
                    dir.display()
                );
                report(output, &written(&dir.join("ca.pem"), &dir.join("ca.key")), text)
            }
            Self::Revoke {
                dir,
                certificate,
                output,
            } => {
                let listed = Ca::load(&dir)?.revoke(&dir, &certificate)?;
                let text = format!(
                    "{0}/ca.crl lists {listed} revoked certificates. Copy it to every node, which closes their \
                     connections within seconds. If cluster.tls.crl is not set yet, set it and restart the nodes one \
                     by one\n",
                    dir.display()
                );
                let facts = json!({ "file": dir.join("ca.crl").to_string_lossy(), "revoked": listed });
                report(output, &facts, text)
            }
            Self::Issue {
                dir,
                node_id,
                days,
                renew,
                output,
            } => {
                let (certificate, key) = Ca::load(&dir)?.issue(NodeId(node_id), days)?;
                let path = |end: &str| dir.join(format!("node-{node_id}.{end}"));
                write_issued(&path("pem"), &certificate, renew)?;
                write_issued(&path("key"), &key, renew)?;
                let text = format!("node {node_id}: {}, {}\n", path("pem").display(), path("key").display());
                report(output, &written(&path("pem"), &path("key")), text)
            }
        };
        Ok((text, 0))
    }
}

/// Prints the status whenever it changes, until nobody reads it any more. A cluster that cannot be
/// reached is such a change, too.
fn watch_status(output: Output, target: &Target) {
    let mut out = io::stdout();
    let clear = if out.is_terminal() { CLEAR } else { "" };
    let mut last = String::new();
    loop {
        let now = match Status::of(target) {
            Ok(status) => show(output, &status, ToString::to_string),
            Err(error) => {
                let message = error.to_string();
                show(output, &serde_json::json!({ "error": message }), |_| {
                    format!("{message}\n")
                })
            }
        };
        if now != last {
            if write!(out, "{clear}")
                .and_then(|()| terminal::write(io::stdout(), &now))
                .is_err()
            {
                return;
            }
            last = now;
        }
        // Waits for nothing but the end of the reader.
        let mut reader = [PollFd::new(&out, PollFlags::empty())];
        let time = Timespec::try_from(WATCH_EVERY).expect("a short time");
        if event::poll(&mut reader, Some(&time)).is_ok_and(|ended| ended > 0) {
            return;
        }
    }
}

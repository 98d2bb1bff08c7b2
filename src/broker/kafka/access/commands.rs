//! Rights of the administrative commands. Each needs one, and a command without it does not compile.

use std::rc::Rc;

use bytes::Bytes;
use millrace_cluster::access::acl::{Operation, ResourceType};

use super::{Ask, CLUSTER, Guard};
use crate::{
    commands::{CommandError, json},
    kafka::{
        common::{
            commands::AdminCommand, rules::Command as Rules, set_aside::Command as SetAside, tier_status::TierStatus,
        },
        service::{Peer, Service},
    },
    mirror::api::Action as Mirror,
    node::services::NodePlatform,
    tiering::{commands::api::Command as Backup, reads::HIDDEN_PROBLEM, restore::api::Action as Restore},
};

enum Right<'a> {
    Cluster(Operation),
    Topic(Operation, &'a str),
    Group(Operation, &'a str),
    /// Alter on the cluster. The audit log names the kind and the name of what is changed.
    Change(&'static str, String),
    /// As [`Change`](Self::Change), and Read on the topic whose records the client gets.
    Copy {
        kind: &'static str,
        name: &'a str,
        topic: &'a str,
    },
    /// The command itself checks each subject or group that it names.
    OnEach,
}

#[deny(clippy::wildcard_enum_match_arm, reason = "no command may get a right by default")]
fn right<'a>(command: &'a AdminCommand, ask: &Ask) -> Right<'a> {
    match command {
        AdminCommand::Mirror(command) => match command.action {
            Mirror::Status => Right::Cluster(Operation::DescribeConfigs),
            Mirror::Create { .. }
            | Mirror::Pause
            | Mirror::Resume
            | Mirror::Promote { .. }
            | Mirror::PromoteStage { .. }
            | Mirror::Bundles { .. }
            | Mirror::Failover
            | Mirror::FreezeStage { .. }
            | Mirror::Verify { .. }
            | Mirror::Uncopied
            | Mirror::Resync { .. }
            | Mirror::Delete { .. }
            | Mirror::Reverse { .. }
            | Mirror::Freeze { .. }
            | Mirror::Thaw { .. }
            | Mirror::History => Right::Change("MIRROR", command.name.clone()),
        },
        AdminCommand::Restore(command) => match command.action {
            // The client's URL is not logged: one that is wrong may have a password.
            Restore::Check | Restore::Metadata { .. } | Restore::Groups | Restore::Finish | Restore::TakeOver => {
                Right::Change("RESTORE", ask.shard.store_url().to_owned())
            }
        },
        AdminCommand::Backup(command) => match command {
            Backup::List { .. } | Backup::Await { .. } | Backup::Problems => Right::Cluster(Operation::Describe),
            // Both cause many requests to the store.
            Backup::Verify { .. } | Backup::Request => Right::Change("BACKUP", ask.shard.store_url().to_owned()),
            Backup::Topic { name, new_name, .. } => Right::Copy {
                kind: "RESTORE",
                name: new_name,
                topic: name,
            },
        },
        AdminCommand::TierStatus(query) if query.topic.is_empty() => Right::Cluster(Operation::Describe),
        AdminCommand::TierStatus(query) => Right::Topic(Operation::Describe, &query.topic),
        AdminCommand::Health(_) | AdminCommand::Limits(_) | AdminCommand::SetAside(_) => {
            Right::Cluster(Operation::DescribeConfigs)
        }
        AdminCommand::SetAsideEntries(command) => match command {
            SetAside::List { .. } => Right::Cluster(Operation::DescribeConfigs),
            SetAside::Read { topic, path, .. } => Right::Copy {
                kind: "SET_ASIDE_READ",
                name: path,
                topic,
            },
            SetAside::Dismiss { path } => Right::Change("SET_ASIDE", path.clone()),
        },
        AdminCommand::Clients(_) => Right::OnEach,
        // As DescribeLogDirs, which names the same partitions. The handler of `Survival` leaves out hidden topics.
        AdminCommand::Cores(_) | AdminCommand::Survival(_) | AdminCommand::Usage(_) => {
            Right::Cluster(Operation::Describe)
        }
        // The handler leaves out the topics that the client may not describe.
        AdminCommand::Jobs(query) => Right::Group(Operation::Describe, &query.group),
        AdminCommand::ChangeCores(change) => Right::Change("CORES", change.topic.clone()),
        AdminCommand::Rules(command) => match command {
            Rules::List => Right::OnEach,
            Rules::Set { prefix, .. } | Rules::Delete { prefix } => Right::Change("RULE", format!("{prefix}*")),
        },
        AdminCommand::Schemas(_) | AdminCommand::Lag(_) => Right::OnEach,
    }
}

/// As [`guard`](super::guard). Every command is administrative, and none names a topic by its id.
pub(in crate::kafka) fn guard_command(
    service: &Rc<Service<impl NodePlatform>>,
    peer: &Peer,
    command: &AdminCommand,
) -> Guard<Result<Bytes, CommandError>> {
    let ask = &Ask::new(service, peer);
    let (may, denial) = match right(command, ask) {
        Right::OnEach => return Guard::Open,
        Right::Cluster(wanted) => (ask.cluster(wanted), CommandError::ClusterDenied { wanted }),
        Right::Topic(wanted, name) => (ask.topic(wanted, name), CommandError::TopicDenied { wanted }),
        Right::Group(wanted, id) => (ask.group(wanted, id), CommandError::GroupDenied { wanted }),
        Right::Change(kind, name) => {
            let wanted = Operation::Alter;
            (
                ask.part_of_cluster(wanted, kind, [name]),
                CommandError::ClusterDenied { wanted },
            )
        }
        Right::Copy { kind, name, topic } => match ask.part_of_cluster(Operation::Alter, kind, [name.to_owned()]) {
            true => {
                let wanted = Operation::Read;
                (ask.topic(wanted, topic), CommandError::TopicDenied { wanted })
            }
            false => (
                false,
                CommandError::ClusterDenied {
                    wanted: Operation::Alter,
                },
            ),
        },
    };
    let describes_cluster = || ask.may_without_audit(Operation::Describe, ResourceType::Cluster, CLUSTER);
    if may && matches!(command, AdminCommand::TierStatus(_)) && !describes_cluster() {
        return Guard::Partly(Box::new(hide_problems));
    }
    Guard::whole(may, || Err(denial))
}

fn hide_problems(response: &mut Result<Bytes, CommandError>) {
    let Ok(result) = response else { return };
    let mut status: TierStatus = serde_json::from_slice(result).expect("the handler's result");
    let of_partitions = status.partitions.iter_mut().map(|partition| &mut partition.problem);
    for problem in of_partitions.chain([&mut status.store_problem]).flatten() {
        HIDDEN_PROBLEM.clone_into(problem);
    }
    *result = json(&status);
}

//! AdminCommand, version 0: Millrace's own API for its administrative commands.

use std::rc::Rc;

use bytes::Bytes;
use millrace_cluster::access::acl::{Acls, CLUSTER, Operation, ResourceType};
use millrace_engine::host::Host;
use millrace_net::kafka::messages::AdminCommandRequest;

use crate::{
    commands::{Arguments, CommandError, Outcome, json},
    kafka::{
        access::{self, Ask},
        common::{
            commands::AdminCommand,
            cores::NodeCores,
            health::{HealthReport, Sight},
            rules::{self, Viewer},
            set_aside::Listing,
            survival,
            tier_status::TierStatus,
            topics, usage,
        },
        schemas::mailbox::{ApiRequest, MailboxError},
        service::{Peer, Service},
    },
    mirror::api::MirrorRefusal,
    node::{self, services::NodePlatform},
    share::partitions::jobs::TopicJobs,
    tiering::{
        commands as backup,
        restore::{self, RestoreError},
    },
};

/// Bytes of arguments that are decoded for any client. Decoding may take 50 times as much memory, and only changes
/// have longer arguments.
const UNCHECKED_BYTES_MAX: usize = 64 << 10;

/// Checks the client's right, runs its command, and counts it.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    peer: &Peer,
    request: AdminCommandRequest,
) -> Outcome {
    let wanted = Operation::Alter;
    // A request to the schema registry has only three strings.
    let is_harmless = request.arguments.len() <= UNCHECKED_BYTES_MAX || request.name == ApiRequest::NAME;
    let decoded = match is_harmless || Ask::new(service, peer).cluster(wanted) {
        true => AdminCommand::decode(&request),
        false => Err(CommandError::ClusterDenied { wanted }),
    };
    let (label, done) = match decoded {
        Ok(command) => {
            let label = command.label();
            match access::guard_command(service, peer, &command).parts() {
                (Some(refused), _) => (label, refused),
                (None, correction) => {
                    // In a box, or the commands' state would enlarge that of every request.
                    let mut done = Box::pin(run(service, peer, command)).await;
                    if let Some(correct) = correction {
                        correct(&mut done);
                    }
                    (label, done)
                }
            }
        }
        // A name that the client has chosen would make any number of labels.
        Err(error) => ("unknown", Err(error)),
    };
    let outcome = match &done {
        Ok(_) => "done",
        Err(
            CommandError::ClusterDenied { .. } | CommandError::TopicDenied { .. } | CommandError::GroupDenied { .. },
        ) => "denied",
        Err(error) if error.is_passing() => "not_yet",
        Err(_) => "failed",
    };
    service.stats.count_command(label, outcome);
    Ok(done?)
}

fn refused(error: RestoreError) -> CommandError {
    CommandError::Refused {
        reason: error.to_string(),
        is_passing: error.is_passing(),
    }
}

async fn run<P: NodePlatform>(
    service: &Rc<Service<P>>,
    peer: &Peer,
    command: AdminCommand,
) -> Result<Bytes, CommandError> {
    Ok(match command {
        AdminCommand::Mirror(command) => {
            let refused = |MirrorRefusal { reason, is_passing }| CommandError::Refused { reason, is_passing };
            json(&service.mirrors().run(command).await.map_err(refused)?)
        }
        AdminCommand::Restore(command) => {
            let rules = &service.clients.authorizer;
            let may_alter =
                |acls: &Acls| (peer.access).judge(rules, acls, Operation::Alter, ResourceType::Cluster, CLUSTER);
            let done = restore::run(service.tiering(), command, &may_alter).await;
            json(&done.map_err(refused)?)
        }
        AdminCommand::Backup(backup::api::Command::Problems) => {
            let mut all = backup::api::Problems::default();
            for shard in 0..service.router.shards() {
                let look = |service: Rc<Service<P>>| async move { backup::problems(service.tiering()) };
                let found = service.router.call(service, shard, look).await?;
                all.point = all.point.or(found.point);
                all.refills.extend(found.refills);
            }
            json(&all)
        }
        AdminCommand::Backup(command) => json(&backup::run(service.tiering(), command).await.map_err(refused)?),
        AdminCommand::TierStatus(query) => json(&TierStatus::of_node(service, &query.topic).await?),
        AdminCommand::Health(_) => json(&HealthReport::of_node(service, &Ask::new(service, peer)).await?),
        AdminCommand::Limits(_) => json(&usage::of_node(service).await?),
        AdminCommand::SetAside(_) => json(&Listing::of_node(&service.context)?),
        AdminCommand::SetAsideEntries(command) => command.run(&service.context).await?,
        AdminCommand::Clients(query) => query.run(service, peer).await?,
        AdminCommand::Cores(query) => json(&NodeCores::of(&service.node, query).await?),
        AdminCommand::ChangeCores(change) => json(&change.run(&service.node).await?),
        AdminCommand::Rules(command) => {
            if matches!(command, rules::Command::List) {
                (topics::require_latest(service).await).map_err(|error| CommandError::Refused {
                    reason: error.to_string(),
                    is_passing: true,
                })?;
            }
            let viewer = Viewer {
                sees_all_rules: Ask::new(service, peer).sees_cluster(Operation::Describe),
                may_describe: peer.access.may_describe_topics(&service.clients.authorizer),
            };
            json(&command.run(&service.node, viewer).await?)
        }
        AdminCommand::Survival(_) => {
            let mut survival = survival::of_cluster(&service.node).await?;
            survival::hide_topics(&mut survival, &Ask::new(service, peer));
            json(&survival)
        }
        AdminCommand::Jobs(query) => {
            let mut all = Vec::new();
            for shard in 0..service.router.shards() {
                let wanted = query.group.clone();
                let look = |service: Rc<Service<P>>| async move { service.node.shares.jobs(|group| group == wanted) };
                all.extend(service.router.call(service, shard, look).await?);
            }
            let mut topics = TopicJobs::merge(all);
            topics.retain(|jobs| Ask::new(service, peer).topic(Operation::Describe, &jobs.topic));
            json(&topics)
        }
        AdminCommand::Lag(query) => json(&query.run(service, &Ask::new(service, peer)).await?),
        AdminCommand::Schemas(request) => {
            let refused = |error: MailboxError| CommandError::Refused {
                reason: error.to_string(),
                is_passing: !matches!(error, MailboxError::Off),
            };
            let mailbox = service.schemas.mailbox(&service.context.settings()).map_err(refused)?;
            let response = mailbox
                .call(request, peer.access.copy().into())
                .await
                .map_err(refused)?;
            service.context.host.spawn_blocking(move || json(&response)).await
        }
        AdminCommand::Usage(_) => {
            let usage = node::usage::collect(&service.node, &service.context.view().image).await;
            let usage = usage.map_err(|error| CommandError::Refused {
                reason: error.to_string(),
                is_passing: true,
            })?;
            service.context.host.spawn_blocking(move || json(&usage)).await
        }
    })
}

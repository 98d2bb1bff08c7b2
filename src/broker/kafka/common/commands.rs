//! The administrative commands that this broker has. `src/broker/kafka/access/commands.rs` has their
//! rights, and `src/broker/kafka/handlers/admin_command.rs` runs them.

use millrace_net::kafka::messages::AdminCommandRequest;

use super::{
    clients::ClientsQuery,
    cores::{self, CoresChange, CoresQuery},
    health::HealthQuery,
    lag::LagQuery,
    rules,
    set_aside::{self, SetAsideQuery},
    survival::SurvivalQuery,
    tier_status::TierQuery,
    usage::LimitsQuery,
};
use crate::{
    commands::{ARGUMENTS_BYTES_MAX, Arguments, CommandError},
    kafka::schemas::mailbox::ApiRequest,
    mirror::api as mirror,
    node::usage::UsageQuery,
    share::partitions::jobs::JobsQuery,
    tiering::{commands::api as backup, restore::api as restore},
};

/// Characters of an unknown name that its error repeats.
const SHOWN_MAX: usize = 100;

#[derive(Debug)]
pub enum AdminCommand {
    Mirror(mirror::Command),
    Restore(restore::Command),
    Backup(backup::Command),
    TierStatus(TierQuery),
    Health(HealthQuery),
    Limits(LimitsQuery),
    SetAside(SetAsideQuery),
    SetAsideEntries(set_aside::Command),
    Clients(ClientsQuery),
    Cores(CoresQuery),
    ChangeCores(CoresChange),
    Rules(rules::Command),
    Survival(SurvivalQuery),
    Usage(UsageQuery),
    Jobs(JobsQuery),
    Lag(LagQuery),
    Schemas(ApiRequest),
}

impl AdminCommand {
    pub fn decode(request: &AdminCommandRequest) -> Result<Self, CommandError> {
        let json = &request.arguments;
        if json.len() > ARGUMENTS_BYTES_MAX {
            return Err(CommandError::TooLong);
        }
        Ok(match &*request.name {
            mirror::Command::NAME => Self::Mirror(serde_json::from_slice(json)?),
            restore::Command::NAME => Self::Restore(serde_json::from_slice(json)?),
            backup::Command::NAME => Self::Backup(serde_json::from_slice(json)?),
            TierQuery::NAME => Self::TierStatus(serde_json::from_slice(json)?),
            HealthQuery::NAME => Self::Health(serde_json::from_slice(json)?),
            LimitsQuery::NAME => Self::Limits(serde_json::from_slice(json)?),
            SetAsideQuery::NAME => Self::SetAside(serde_json::from_slice(json)?),
            set_aside::Command::NAME => Self::SetAsideEntries(serde_json::from_slice(json)?),
            ClientsQuery::NAME => Self::Clients(serde_json::from_slice(json)?),
            CoresQuery::NAME => Self::Cores(serde_json::from_slice(json)?),
            CoresChange::NAME => Self::ChangeCores(serde_json::from_slice(json)?),
            rules::Command::NAME => Self::Rules(serde_json::from_slice(json)?),
            SurvivalQuery::NAME => Self::Survival(serde_json::from_slice(json)?),
            UsageQuery::NAME => Self::Usage(serde_json::from_slice(json)?),
            JobsQuery::NAME => Self::Jobs(serde_json::from_slice(json)?),
            LagQuery::NAME => Self::Lag(serde_json::from_slice(json)?),
            ApiRequest::NAME => Self::Schemas(serde_json::from_slice(json)?),
            other => {
                let name = other.chars().take(SHOWN_MAX).collect();
                return Err(CommandError::Unknown { name });
            }
        })
    }

    /// Its label in metrics.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Mirror(command) => match command.action {
                mirror::Action::Create { .. } => "mirror.create",
                mirror::Action::Status => "mirror.status",
                mirror::Action::Pause => "mirror.pause",
                mirror::Action::Resume => "mirror.resume",
                mirror::Action::Promote { .. } => "mirror.promote",
                mirror::Action::PromoteStage { .. } => "mirror.promote_stage",
                mirror::Action::Bundles { .. } => "mirror.bundles",
                mirror::Action::FreezeStage { .. } => "mirror.freeze_stage",
                mirror::Action::Failover => "mirror.failover",
                mirror::Action::Verify { .. } => "mirror.verify",
                mirror::Action::Uncopied => "mirror.uncopied",
                mirror::Action::Resync { .. } => "mirror.resync",
                mirror::Action::Delete { .. } => "mirror.delete",
                mirror::Action::Reverse { .. } => "mirror.reverse",
                mirror::Action::Freeze { .. } => "mirror.freeze",
                mirror::Action::Thaw { .. } => "mirror.thaw",
                mirror::Action::History => "mirror.history",
            },
            Self::Restore(command) => match command.action {
                restore::Action::Check => "restore.check",
                restore::Action::Metadata { .. } => "restore.metadata",
                restore::Action::Groups => "restore.groups",
                restore::Action::Finish => "restore.finish",
                restore::Action::TakeOver => "restore.take_over",
            },
            Self::Backup(command) => match command {
                backup::Command::List { .. } => "backup.list",
                backup::Command::Verify { .. } => "backup.verify",
                backup::Command::Request => "backup.request",
                backup::Command::Await { .. } => "backup.await",
                backup::Command::Problems => "backup.problems",
                backup::Command::Topic { .. } => "backup.restore_topic",
            },
            Self::TierStatus(_) => TierQuery::NAME,
            Self::Health(_) => HealthQuery::NAME,
            Self::Limits(_) => LimitsQuery::NAME,
            Self::SetAside(_) => SetAsideQuery::NAME,
            Self::SetAsideEntries(command) => match command {
                set_aside::Command::List { .. } => "set_aside.list",
                set_aside::Command::Read { .. } => "set_aside.read",
                set_aside::Command::Dismiss { .. } => "set_aside.dismiss",
            },
            Self::Clients(_) => ClientsQuery::NAME,
            Self::Rules(command) => match command {
                rules::Command::List => "rules.list",
                rules::Command::Set { .. } => "rules.set",
                rules::Command::Delete { .. } => "rules.delete",
            },
            Self::Cores(_) => CoresQuery::NAME,
            Self::Survival(_) => SurvivalQuery::NAME,
            Self::Usage(_) => UsageQuery::NAME,
            Self::Jobs(_) => JobsQuery::NAME,
            Self::Lag(_) => LagQuery::NAME,
            Self::Schemas(_) => ApiRequest::NAME,
            Self::ChangeCores(change) => match change.action {
                cores::Action::Pin { .. } => "cores.pin",
                cores::Action::Unpin => "cores.unpin",
                cores::Action::Release { .. } => "cores.release",
            },
        }
    }
}

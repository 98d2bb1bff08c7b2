//! `millrace cluster restore`: fills a new cluster from the backups of another.
//!
//! The command sends the steps of the [`api`] one after the other. [`sources`] finds the backup, and [`plan`]
//! turns it into changes of the metadata. Each node commits the offsets of the [`groups`] that it
//! coordinates, and the leaders of compacted partitions refill them. [`take_over`] lets the cluster delete
//! its ancestors' objects.
//!
//! Invariants:
//! - The metadata has all [`progress`], so every step can be repeated on any node.
//! - A step only adds what is missing here. Once the restore is complete, it adds nothing.
//! - No topic exists before the ACLs do, and no partition before its catalog and its topic's settings.
//! - What an authorizer has protected is not restored without one, unless the caller says so.
//! - Nothing of another cluster is written or deleted before a take-over.

pub mod api;
mod error;
mod groups;
mod plan;
mod progress;
mod sources;
mod take_over;

use millrace_cluster::{
    access::acl::Acls,
    metadata::{Image, TIERING_LEVEL, rows, tier::Role},
};
use millrace_engine::host::Host;
use serde::Serialize;
use serde_json::Value;

pub(crate) use self::error::RestoreError;
use self::{
    api::{Action, Command, Report, State, Waiting},
    error::abridged,
    plan::Step,
};
use super::{Tiering, backup::access_of};
use crate::node::{controller, services::NodePlatform};

/// Runs a step. `may_alter` says whether these ACLs would allow the sender to alter the cluster.
pub(crate) async fn run<P: NodePlatform>(
    tiering: &Tiering<P>,
    command: Command,
    may_alter: &dyn Fn(&Acls) -> bool,
) -> Result<Value, RestoreError> {
    check(tiering, &command.url).await?;
    match command.action {
        Action::Check => Ok(Value::Null),
        Action::Metadata {
            cluster_id,
            is_dry_run,
            is_without_authorizer,
        } => (metadata(tiering, cluster_id, (is_dry_run, is_without_authorizer), may_alter).await).map(json),
        Action::Groups => groups::restore(tiering).await.map(json),
        Action::Finish => finish(tiering).await.map(json),
        Action::TakeOver => take_over::run(tiering).await.map(json),
    }
}

fn json(response: impl Serialize) -> Value {
    serde_json::to_value(response).expect("responses are JSON")
}

/// The URL is only compared. A client never chooses what a broker reads.
async fn check<P: NodePlatform>(tiering: &Tiering<P>, url: &str) -> Result<(), RestoreError> {
    let node = tiering.context.shared.node_id;
    let own = (tiering.settings.remote_storage_url.as_deref()).ok_or(RestoreError::NoStore { node })?;
    if own.trim_end_matches('/') != url.trim_end_matches('/') {
        return Err(RestoreError::OtherStore { node, url: own.into() });
    }
    tiering
        .node
        .share_store
        .catch_up()
        .await
        .map_err(RestoreError::not_yet)?;
    match tiering.context.view().image.feature_level {
        level @ ..TIERING_LEVEL => Err(RestoreError::Level { level }),
        _ => Ok(()),
    }
}

/// Restores everything that the metadata holds.
async fn metadata<P: NodePlatform>(
    tiering: &Tiering<P>,
    wanted: Option<String>,
    (is_dry_run, is_without_authorizer): (bool, bool),
    may_alter: &dyn Fn(&Acls) -> bool,
) -> Result<Report, RestoreError> {
    let (node, here) = (&tiering.node, tiering.context.view().image.clone());
    let begun = progress::origin(&here);
    let cluster = match &begun {
        Some(origin) => {
            progress::check_source(origin, wanted.as_deref())?;
            if !progress::is_running(&here) {
                return progress::report(&here);
            }
            origin.cluster_id.clone()
        }
        None => {
            plan::check_empty(&here)?;
            plan::check_founded(&here)?;
            sources::choose(tiering, wanted).await?
        }
    };
    // A source that still runs replaces its backups, so a repeated step may go on from a newer one.
    let (backup, mut notes) = sources::read(tiering, &cluster).await?;
    let old = plan::keep_retention(
        &backup.image,
        &here,
        &tiering.context.shared.static_settings,
        &mut notes,
    );
    let access = access_of(&tiering.context.settings());
    if plan::lacks_authorizer(&old, access) && !is_without_authorizer {
        let node = tiering.context.shared.node_id;
        return Err(RestoreError::NoAuthorizer { node });
    }
    notes.extend(plan::wider_rights(&old, &here, access));
    let brokers = controller::defaults(node, &here).brokers.len();
    let origin = match begun {
        Some(origin) => origin,
        None => {
            if !may_alter(here.apply(&plan::cluster_acls(&old)).acls()) {
                return Err(RestoreError::LockOut);
            }
            let groups = groups::count(tiering, &old, &mut notes).await?;
            plan::origin((&old, backup.time_ms), (&here, brokers), groups, notes)
        }
    };
    if is_dry_run {
        let topics = plan::topics(&old).map(|topic| plan::outcome(&old, topic, brokers));
        let (state, topics) = (State::Planned, topics.collect());
        return Ok(Report { state, origin, topics });
    }
    let source = old.clone();
    controller::propose_on(node, false, move |_, image| plan::begin(image, &source, &origin)).await?;
    for stage in [Step::before_topics, Step::of_topics] {
        let source = old.clone();
        let steps = tiering.context.host.spawn_blocking(move || stage(&source)).await;
        let source = old.clone();
        let decide = move |defaults: &_, image: &Image, step: &Step| Ok((step.records(defaults, image, &source)?, ()));
        let outcomes: Vec<Result<(), RestoreError>> = controller::propose_each(node, steps, false, decide).await;
        outcomes.into_iter().collect::<Result<(), _>>()?;
    }
    progress::report(&tiering.context.view().image)
}

/// Ends the restore once all compacted partitions are refilled.
async fn finish<P: NodePlatform>(tiering: &Tiering<P>) -> Result<Waiting, RestoreError> {
    let view = tiering.context.view();
    let refilling = (view.image.catalogs().iter()).filter(|(_, catalog)| catalog.role == Role::Refill);
    let left = refilling.filter_map(|(key, _)| {
        let (topic, _) = view.image.find(&key.topic, key.partition)?;
        Some(format!("{}-{}", topic.name, key.partition))
    });
    if let Some(left) = abridged(left) {
        return Ok(Some(format!(
            "leaders are refilling compacted partitions, and log why if they cannot: {left}"
        )));
    }
    let end = |_: &_, image: &Image| {
        let record = progress::is_running(image).then(|| rows::RESTORING.remove());
        Ok::<_, RestoreError>(Vec::from_iter(record))
    };
    controller::propose_on(&tiering.node, false, end).await?;
    Ok(None)
}

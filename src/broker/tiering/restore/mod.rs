//! `millrace cluster restore`: fills a new cluster from the backups of another.
//!
//! The command sends the steps of the [`api`] one after the other. [`sources`] finds the backup and its
//! restore point, [`plan`] turns them into changes of the metadata, and [`notes`] says what will differ. Each node
//! commits the offsets of the [`groups`] that it coordinates, and leaders do the [`refills`]. [`take_over`] lets the
//! cluster delete its ancestors' objects.
//!
//! Invariants:
//! - The metadata has all [`progress`], so every step can be repeated on any node.
//! - A step only adds what is missing here. Once the restore is complete, it adds nothing.
//! - A setting, ACL or topic that this cluster refuses stops the restore before its first change, and a dry run too.
//! - No topic exists before the ACLs and the rules do, and no partition before its catalog and its topic's settings.
//! - What an authorizer has protected is not restored without one, unless the caller says so.
//! - Nothing of another cluster is written or deleted before a take-over.

pub mod api;
mod error;
mod groups;
mod notes;
pub(super) mod plan;
mod progress;
pub(super) mod refills;
pub(super) mod sources;
mod take_over;

use millrace_cluster::{
    access::acl::Acls,
    controller::registry_topic,
    metadata::{Image, SAFE_DEFAULTS_LEVEL, restore::Extent, rows},
};
use millrace_engine::host::Host;
use serde::Serialize;
use serde_json::Value;

pub(crate) use self::error::RestoreError;
use self::{
    api::{Action, Choice, Command, Origin, Report, RestoreState, Waiting},
    plan::{Chosen, RestoreStep},
};
use super::{
    Tiering,
    backup::{self, access_of},
    points::format,
};
use crate::node::{controller, held_names, services::NodePlatform};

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
        } => {
            let wanted = (cluster_id, command.choice);
            (metadata(tiering, wanted, (is_dry_run, is_without_authorizer), may_alter).await).map(json)
        }
        Action::Groups => groups::restore(tiering).await.map(json),
        Action::Finish => finish(tiering).await.map(json),
        Action::TakeOver => take_over::run(tiering, command.choice.discards_later).await.map(json),
    }
}

pub(super) fn json(response: impl Serialize) -> Value {
    serde_json::to_value(response).expect("responses are JSON")
}

/// The URL is only compared. A client never chooses what a broker reads.
async fn check<P: NodePlatform>(tiering: &Tiering<P>, url: &str) -> Result<(), RestoreError> {
    let node = tiering.context.shared.node_id;
    let own = (tiering.settings.remote_storage_url.as_deref()).ok_or(RestoreError::NoStore { node })?;
    if own.trim_end_matches('/') != url.trim_end_matches('/') {
        return Err(RestoreError::OtherStore { node, url: own.into() });
    }
    tiering.node.share_store.catch_up().await.map_err(RestoreError::not_yet)
}

/// Fails if a repeated command asks for another restore than the one that has begun.
fn check_choice(origin: &Origin, choice: &Choice) -> Result<(), RestoreError> {
    let is_same = match (origin.point, choice.at_ms) {
        (None, None) => true,
        (None, Some(_)) => false,
        (Some(point), Some(at_ms)) => point.extent == Extent::Point && point.id.time_ms <= at_ms,
        (Some(point), None) => !choice.takes_all || point.extent == Extent::All,
    };
    let time_ms = origin.point.map_or(origin.backup_ms, |point| point.id.time_ms);
    is_same.then_some(()).ok_or(RestoreError::OtherPoint { time_ms })
}

/// Restores everything that the metadata holds.
async fn metadata<P: NodePlatform>(
    tiering: &Tiering<P>,
    (wanted, choice): (Option<String>, Choice),
    (is_dry_run, is_without_authorizer): (bool, bool),
    may_alter: &dyn Fn(&Acls) -> bool,
) -> Result<Report, RestoreError> {
    let node = &tiering.node;
    held_names::release(node).await;
    let here = tiering.context.view().image.clone();
    let begun = progress::origin(&here);
    let mut source = match &begun {
        Some(origin) => {
            progress::check_source(origin, wanted.as_deref())?;
            check_choice(origin, &choice)?;
            if !progress::is_running(&here) {
                return progress::report(&here);
            }
            sources::resume(tiering, origin).await?
        }
        None => {
            plan::check_empty(&here)?;
            plan::check_founded(&here)?;
            sources::select(tiering, &sources::choose(tiering, wanted).await?, &choice).await?
        }
    };
    let given = &tiering.context.shared.static_settings;
    let mut old = Chosen {
        image: plan::keep_retention(&source.chosen.image, &here, given, &mut source.notes),
        newest: source.newest.image.clone(),
        point_ms: source.point.map(|point| point.id.time_ms),
    };
    if let Some(record) = registry_topic::skip_ids(&old.image, tiering.context.wall_ms()) {
        old.image.extend(&[record]);
        source.notes.push(registry_topic::SKIPPED_NOTE.into());
    }
    if here.feature_level >= SAFE_DEFAULTS_LEVEL {
        let now_ms = tiering.context.wall_ms();
        let times = plan::topics(&old.image).map(|topic| rows::RESTORED_MS.of(topic.id).set(now_ms));
        let times = Vec::from_iter(times);
        old.image.extend(&times);
    }
    let access = access_of(&tiering.context.settings());
    if notes::lacks_authorizer(&old.newest, access) && !is_without_authorizer {
        let node = tiering.context.shared.node_id;
        return Err(RestoreError::NoAuthorizer { node });
    }
    source.notes.extend(notes::wider_rights(&old.newest, &here, access));
    let defaults = controller::defaults(node, &here);
    let brokers = defaults.brokers.len();
    let origin = match begun.clone() {
        Some(origin) => origin,
        None => {
            if !may_alter(here.apply(&plan::cluster_acls(&old.newest)).acls()) {
                return Err(RestoreError::LockOut);
            }
            let groups = groups::complete(tiering, &mut source).await?;
            source.notes.extend(notes::inconsistency(&source));
            Origin {
                point: source.point,
                skips_damage: choice.skips_damage,
                ..notes::origin((&old, source.newest.time_ms), (&here, brokers), groups, source.notes)
            }
        }
    };
    let rehearsal = {
        let here = here.clone();
        let old = old.clone();
        let origin = origin.clone();
        move || plan::rehearse(&defaults, &here, &old, &origin)
    };
    tiering.context.host.spawn_blocking(rehearsal).await?;
    if is_dry_run {
        let topics = plan::topics(&old.image).map(|topic| plan::outcome(&old, topic, brokers));
        let (state, topics) = (RestoreState::Planned, topics.collect());
        return Ok(Report { state, origin, topics });
    }
    if let (None, Some(point)) = (begun, origin.point) {
        let written = format::write(
            tiering,
            &sources::plan_folder(&here.cluster_id),
            point.id,
            source.chosen,
        )
        .await;
        written.map_err(RestoreError::not_yet)?;
    }
    let (newest, skips_damage) = (old.newest.clone(), choice.skips_damage || origin.skips_damage);
    controller::propose(node, false, move |_, image| plan::begin(image, &newest, &origin)).await?;
    let stages: [fn(&Chosen) -> Vec<RestoreStep>; 2] = [
        |old| RestoreStep::before_topics(&old.newest),
        |old| RestoreStep::of_topics(&old.image),
    ];
    for stage in stages {
        let source = old.clone();
        let steps = tiering.context.host.spawn_blocking(move || stage(&source)).await;
        let source = old.clone();
        let decide =
            move |defaults: &_, image: &Image, step: &RestoreStep| Ok((step.records(defaults, image, &source)?, ()));
        let outcomes: Vec<Result<(), RestoreError>> =
            controller::propose_each_despite_rules(node, steps, false, decide).await;
        outcomes.into_iter().collect::<Result<(), _>>()?;
    }
    if skips_damage {
        refills::skip_damage(tiering, None).await?;
    }
    progress::report(&tiering.context.view().image)
}

/// Ends the restore once all partitions are refilled.
async fn finish<P: NodePlatform>(tiering: &Tiering<P>) -> Result<Waiting, RestoreError> {
    let view = tiering.context.view();
    if let Some(waiting) = refills::waiting(&view.image, None) {
        return Ok(Some(waiting));
    }
    let end = |_: &_, image: &Image| {
        let record = progress::is_running(image).then(|| rows::RESTORING.remove());
        Ok::<_, RestoreError>(Vec::from_iter(record))
    };
    controller::propose(&tiering.node, false, end).await?;
    // The restore is complete even if the store refuses this deletion.
    if let Ok(plans) = backup::list(tiering, &sources::plan_folder(&view.image.cluster_id)).await {
        _ = backup::remove(tiering, plans.iter()).await;
    }
    Ok(None)
}

//! Runs the commands of mirrors on the first shard, and has the short ones.

use std::{collections::BTreeSet, rc::Rc};

use millrace_cluster::{
    controller::{held_names::release_one, topics},
    metadata::rows,
};
use millrace_engine::host::Host;
use serde::Serialize;
use serde_json::Value;

use super::{create, failover, freeze, promote, reverse, status, switch};
use crate::{
    mirror::{
        metadata::{
            acls::{self, AclChange},
            steward,
            topics::Survey,
        },
        model::{
            api::{Action, Command, MirrorRefusal},
            error::MirrorError,
            selection::Selection,
            stored::{self, Copied, Link, Phase, Spec},
        },
        records::verify,
        shared::state::Mirrors,
    },
    node::{controller::CaughtUp, held_names, services::NodePlatform},
};

impl<P: NodePlatform> Mirrors<P> {
    /// Runs a command, whose sender's rights are checked. It goes on if the sender hangs up.
    pub async fn run(self: &Rc<Self>, command: Command) -> Result<Value, MirrorRefusal> {
        let work = |first: Rc<Self>| async move { Box::pin(run(&first, command)).await };
        let outcome = self.router.call_elsewhere(0, work).await;
        Ok(outcome.map_err(MirrorError::from)??)
    }
}

fn json(response: impl Serialize) -> Value {
    serde_json::to_value(response).expect("responses are JSON")
}

async fn run<P: NodePlatform>(mirrors: &Rc<Mirrors<P>>, command: Command) -> Result<Value, MirrorError> {
    let caught_up = mirrors.node.coordinator().controller.catch_up(&mirrors.node).await;
    let name = &*command.name;
    match command.action {
        Action::Status => status::of(mirrors, name).await.map(json),
        _ if caught_up != CaughtUp::Yes => Err(MirrorError::not_yet("the metadata quorum does not respond")),
        Action::Create { spec, is_dry_run } => create::create(mirrors, name, spec, is_dry_run).await.map(json),
        Action::Pause => pause(mirrors, name).await.map(|_| Value::Null),
        Action::Resume => resume(mirrors, name).await.map(json),
        Action::Promote { quiet_ms } => promote::promote(mirrors, name, None, quiet_ms).await.map(json),
        Action::PromoteStage { stage, quiet_ms } => {
            promote::promote(mirrors, name, Some(&stage), quiet_ms).await.map(json)
        }
        Action::Bundles { stage } => promote::bundles(mirrors, name, stage.as_ref()).await.map(json),
        Action::Failover => failover::failover(mirrors, name).await.map(json),
        Action::Verify { cursors } => verify::verify(mirrors, name, cursors).await.map(json),
        Action::Uncopied => verify::uncopied(mirrors, name).await.map(json),
        Action::Resync { topic } => resync(mirrors, name, &topic).await.map(json),
        Action::Delete { with_topics } => delete(mirrors, name, with_topics).await.map(json),
        Action::Reverse { brokers, client_file } => {
            reverse::reverse(mirrors, name, brokers, client_file).await.map(json)
        }
        Action::Freeze {
            cluster_id,
            topics,
            kept,
            version,
        } => {
            let frozen = freeze::freeze(mirrors, (name, &cluster_id, version), topics, Some(&kept));
            frozen.await.map(json)
        }
        Action::FreezeStage {
            cluster_id,
            topics,
            version,
        } => match topics.is_empty() {
            true => Ok(json(topics)),
            false => (freeze::freeze(mirrors, (name, &cluster_id, version), topics, None).await).map(json),
        },
        Action::Thaw {
            cluster_id,
            kept,
            version,
        } => end_freeze(mirrors, (name, &cluster_id, version), &kept).await.map(json),
        Action::History => reverse::history(mirrors, name).map(json),
    }
}

/// Makes the topics writable that were frozen for the cluster `cluster_id`, except those that are `kept`. The frozen
/// mirror ends with its last topic.
async fn end_freeze<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, cluster_id, version): (&str, &str, Option<u64>),
    kept: &BTreeSet<String>,
) -> Result<(), MirrorError> {
    let is_frozen = |link: &Rc<Link>| link.phase == Phase::Frozen && link.cluster_id == cluster_id;
    let (Some(link), view) = (mirrors.link(name).ok().filter(is_frozen), mirrors.context.view()) else {
        return Ok(());
    };
    let next = freeze::admit(&view.image, (name, cluster_id, version))?;
    let (staying, thawed): (Vec<_>, Vec<_>) =
        (Copied::all(&view.image, name).into_iter()).partition(|topic| kept.contains(topic.name()));
    if staying.is_empty() {
        return remove(mirrors, name, &link).await;
    }
    mirrors.replace(name, Some(&link), Some(&next)).await?;
    freeze::release(mirrors, (name, &next), &thawed).await
}

async fn pause<P: NodePlatform>(mirrors: &Mirrors<P>, name: &str) -> Result<Link, MirrorError> {
    let link = mirrors.link(name)?;
    match link.phase {
        Phase::Copying | Phase::Paused | Phase::Sealed { .. } | Phase::FailingOver { has_offsets: false } => {
            mirrors.enter(name, &link, Phase::Paused).await
        }
        _ => Err(MirrorError::in_phase(name, &link, "it copies no more")),
    }
}

/// Lets the source's producers go on, except in topics that have moved. The mirror is paused, so no promotion relies
/// on the freeze.
async fn thaw<P: NodePlatform>(mirrors: &Rc<Mirrors<P>>, name: &str, paused: &Link) -> Result<(), MirrorError> {
    let view = mirrors.context.view();
    stored::check_for(name, paused)(&view.image)?;
    let thawed = async {
        let source = mirrors.source(name).await?;
        let action = Action::Thaw {
            cluster_id: view.image.cluster_id.clone(),
            kept: freeze::kept(&source, &view.image, name).await?,
            version: Some(view.image.version),
        };
        let name = name.to_owned();
        source.command::<()>(&Command { name, action }).await
    };
    let next = format!("The source may still be frozen: repeat this, or run `millrace mirror delete {name}` there");
    thawed.await.map_err(|error| error.unless_connected().with_note(&next))
}

async fn resume<P: NodePlatform>(mirrors: &Rc<Mirrors<P>>, name: &str) -> Result<(), MirrorError> {
    let link = mirrors.link(name)?;
    if link.phase == Phase::Copying && !link.may_have_frozen {
        return Ok(());
    }
    let paused = pause(mirrors, name).await?;
    let thawed = if paused.may_have_frozen {
        thaw(mirrors, name, &paused).await
    } else {
        Ok(())
    };
    let copying = Link {
        may_have_frozen: thawed.is_err(),
        ..paused.in_phase(Phase::Copying)
    };
    mirrors.replace(name, Some(&paused), Some(&copying)).await?;
    thawed
}

/// Replaces a copy by an empty one, if the source has a topic to fill it from.
async fn resync<P: NodePlatform>(mirrors: &Rc<Mirrors<P>>, name: &str, topic: &str) -> Result<(), MirrorError> {
    let (link, context) = (mirrors.link(name)?, &mirrors.context);
    if !matches!(link.phase, Phase::Copying | Phase::Paused) {
        return Err(MirrorError::in_phase(
            name,
            &link,
            "only a mirror that copies or is paused can begin anew",
        ));
    }
    let old = Copied::named(&context.view().image, name, topic)?.image.id;
    let selection = Selection::of(&Spec {
        topics: vec![topic.into()],
        ..Spec::default()
    })?;
    let source = mirrors.source(name).await?;
    let mut survey = Survey::take(&source, (name, Some(&link.cluster_id)), &selection, &[]).await?;
    MirrorError::all(&survey.errors)?;
    // Its dead letters stay as they are.
    survey.topics.retain(|original| original.name == topic);
    survey.keep(context, &link);
    // One change replaces the copy, so that it keeps its own settings. The brokers can only confirm beforehand.
    held_names::confirm(&mirrors.node).await.map_err(MirrorError::not_yet)?;
    let (mirror, new) = (name.to_owned(), (context.host.random_id(), context.monotonic_ms()));
    let replaced = mirrors.change_each(name, &link, survey.topics, move |defaults, image, original| {
        if image.topic_by_id(&old).is_none() {
            return Ok(Vec::new());
        }
        let mut deletion = topics::delete(old);
        deletion.extend(release_one(&image.apply(&deletion), &original.name));
        let creation = original
            .with_own_settings(image)
            .create((defaults, &image.apply(&deletion)), &mirror, new)?;
        let reversed_ms = image.row(&rows::REVERSED_MS.of(old));
        let reversal = Vec::from_iter(reversed_ms.map(|ms| rows::REVERSED_MS.of(new.0).set(ms)));
        Ok([deletion, creation, reversal].concat())
    });
    MirrorError::all(&replaced.await)
}

async fn delete<P: NodePlatform>(mirrors: &Rc<Mirrors<P>>, name: &str, with_topics: bool) -> Result<(), MirrorError> {
    let link = mirrors.link(name)?;
    let copies = || Copied::all(&mirrors.context.view().image, name);
    match (link.phase.has_copies(), with_topics) {
        (false, false) => return remove(mirrors, name, &link).await,
        (false, true) => {
            return Err(MirrorError::in_phase(
                name,
                &link,
                "its topics are no copies, so leave out --with-topics",
            ));
        }
        (true, false) if !copies().is_empty() => {
            let next = "keep its topics with `millrace mirror promote` or `failover` first, or add --with-topics";
            return Err(MirrorError::in_phase(name, &link, next));
        }
        (true, _) => {}
    }
    let paused = match link.phase {
        // Such copies have aborts of their own, and must never be resumed.
        Phase::FailingOver { has_offsets: true } => {
            return Err(MirrorError::in_phase(
                name,
                &link,
                "finish that first, after deleting any topic that holds it up",
            ));
        }
        _ => pause(mirrors, name).await?,
    };
    // The steward may have created the first copy meanwhile.
    if !with_topics && !copies().is_empty() {
        return Err(MirrorError::Overtaken { name: name.into() });
    }
    let thawed = if paused.may_have_frozen {
        thaw(mirrors, name, &paused).await
    } else {
        Ok(())
    };
    let ids = copies().iter().map(|copy| copy.image.id).collect();
    let deleted = mirrors.change_each(name, &paused, ids, |_, image, id| {
        Ok(image
            .topic_by_id(id)
            .map_or_else(Vec::new, |topic| topics::delete(topic.id)))
    });
    MirrorError::all(&deleted.await)?;
    let view = mirrors.context.view();
    for changes in steward::site(mirrors, &view.image, name).parting() {
        MirrorError::all(&steward::change_acls(mirrors, (name, &paused), &view.image, changes).await)?;
    }
    switch::forget_progress(mirrors, (name, &paused)).await?;
    mirrors.replace(name, Some(&paused), None).await?;
    thawed.map_err(|error| MirrorError::refused(format!("the mirror is deleted, but {error}")))
}

/// Removes a mirror that has no copies. Its topics and ACLs stay.
async fn remove<P: NodePlatform>(mirrors: &Mirrors<P>, name: &str, link: &Link) -> Result<(), MirrorError> {
    let view = mirrors.context.view();
    freeze::release(mirrors, (name, link), &Copied::all(&view.image, name)).await?;
    let owned = acls::owned(&view.image, name)
        .into_iter()
        .map(AclChange::Disown)
        .collect();
    MirrorError::all(&steward::change_acls(mirrors, (name, link), &view.image, owned).await)?;
    switch::forget_progress(mirrors, (name, link)).await?;
    mirrors.replace(name, Some(link), None).await
}

//! `mirror promote`: makes copies writable once they have all of their source, all at once or in [`stages`].
//!
//! Invariant: a promotion compares log ends only while the mirror is sealed, as leaders report them
//! that know of the seal. So no copy grows between that comparison and the first write of a client.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use futures_lite::future;
use millrace_engine::host::Host;

use super::{
    freeze, lockouts,
    readiness::{FREEZE_LAG_MS, check_none, check_sound, check_whole, each},
    rights,
    switch::{store_switch_offsets, switch_of, wait_for},
};
use crate::{
    mirror::{
        client::source::{self, Source, Wanted},
        metadata::{
            descriptions,
            groups::{self, Ends},
            stale_offsets, steward,
        },
        model::{
            api::{Action, Bundle, Command, Stage, Switch, TopicEnds},
            error::{MirrorError, abridged},
            selection::Selection,
            stages::{self, Readers},
            stored::{self, Copied, Link, Part, Phase},
        },
        shared::{
            reports::{self, Report},
            state::Mirrors,
        },
    },
    node::services::NodePlatform,
};

/// Time that another attempt gets to finish under its seal. After that it counts as cut off.
const SEAL_PATIENCE: Duration = Duration::from_secs(3);

/// The groups that have offsets in a mirror's copies, and the names of those copies.
async fn readers<P: NodePlatform>(
    mirrors: &Rc<Mirrors<P>>,
    (name, link): (&str, &Link),
) -> Result<(Readers, BTreeSet<String>), MirrorError> {
    let (source, selection) = (mirrors.source(name).await?, Selection::of(&link.spec)?);
    let copies = Copied::all(&mirrors.context.view().image, name);
    let topics = copies.iter().map(|copy| copy.name().to_owned()).collect();
    let (readers, errors) = groups::readers(&source, (&link.cluster_id, &selection), &topics).await?;
    MirrorError::all(&errors).map(|()| (readers, topics))
}

/// The dry run of a promotion.
pub(super) async fn bundles<P: NodePlatform>(
    mirrors: &Rc<Mirrors<P>>,
    name: &str,
    stage: Option<&Stage>,
) -> Result<Vec<Bundle>, MirrorError> {
    let link = mirrors.link(name)?;
    if !link.phase.has_copies() {
        return Err(MirrorError::in_phase(name, &link, "it has no copies"));
    }
    let (readers, copies) = readers(mirrors, (name, &link)).await?;
    match stage {
        None => Ok(stages::bundles(&copies, &readers)),
        Some(stage) => {
            let topics = stages::unmoved(&mirrors.context.view().image, name, stage)?;
            Ok(vec![stages::choose(&topics, &stage.split_groups, &readers)?])
        }
    }
}

/// One attempt to promote a stage of a mirror, or all that is left of it.
pub(super) async fn promote<P: NodePlatform>(
    mirrors: &Rc<Mirrors<P>>,
    name: &str,
    stage: Option<&Stage>,
    quiet_ms: u64,
) -> Result<Switch, MirrorError> {
    if let sealed @ Some(Phase::Sealed { .. }) = mirrors.phase(name) {
        let lifted = mirrors.views.wait(|| (mirrors.phase(name) != sealed).then_some(()));
        future::or(lifted, mirrors.context.sleep(SEAL_PATIENCE)).await;
    }
    let link = mirrors.link(name)?;
    let topics = stage.map(|stage| stages::unmoved(&mirrors.context.view().image, name, stage));
    let topics = topics.transpose()?;
    let outcome = |notes| switch_of(mirrors, (name, stage.map(|stage| &stage.topics)), notes);
    let link = match link.phase {
        Phase::Promoted => return Ok(outcome(Vec::new())),
        _ if topics.as_ref().is_some_and(BTreeSet::is_empty) => return Ok(outcome(Vec::new())),
        // An earlier attempt may have been cut off.
        Phase::Copying | Phase::Sealed { .. } => mirrors.enter(name, &link, Phase::Copying).await?,
        Phase::Paused => {
            return Err(MirrorError::in_phase(
                name,
                &link,
                "resume it first, or use `millrace mirror failover`",
            ));
        }
        Phase::FailingOver { .. } => {
            return Err(MirrorError::in_phase(
                name,
                &link,
                "finish that with `millrace mirror failover`",
            ));
        }
        Phase::Frozen => {
            return Err(MirrorError::in_phase(
                name,
                &link,
                "promote it in the cluster that has the copies",
            ));
        }
    };
    let bundle = match stage.zip(topics) {
        Some((stage, topics)) => {
            let (readers, _) = readers(mirrors, (name, &link)).await?;
            Some(stages::choose(&topics, &stage.split_groups, &readers)?)
        }
        None => None,
    };
    let next = format!(
        "The source may stay frozen until the promotion succeeds, or `millrace mirror resume {name}` calls it off"
    );
    match attempt(mirrors, (name, bundle.as_ref()), link, quiet_ms).await {
        Ok(notes) => Ok(outcome(notes)),
        Err(error) if mirrors.link(name).is_ok_and(|link| link.may_have_frozen) => Err(error.with_note(&next)),
        Err(error) => Err(error),
    }
}

/// Returns the notes of the promotion.
async fn attempt<P: NodePlatform>(
    mirrors: &Rc<Mirrors<P>>,
    (name, stage): (&str, Option<&Bundle>),
    mut link: Link,
    quiet_ms: u64,
) -> Result<Vec<String>, MirrorError> {
    let part = stage.map(|stage| &stage.topics);
    let (source, reports) = (
        mirrors.source(name).await?,
        reports::complete(mirrors, (name, part)).await?,
    );
    if reports.is_empty() && link.stages == 0 {
        return Err(MirrorError::in_phase(
            name,
            &link,
            "it has no topics, so correct it with `millrace mirror create`",
        ));
    }
    check_sound(&reports)?;
    let behind: i64 = each(&reports)
        .filter_map(|(_, report)| report.lag_records())
        .fold(0, i64::saturating_add);
    if each(&reports).any(|(_, report)| report.lag_ms.is_none_or(|ms| ms > FREEZE_LAG_MS)) {
        return Err(MirrorError::not_yet(format!(
            "the copies are catching up, and lack {behind} records"
        )));
    }
    let can_freeze = source.is_millrace().await?;
    if !can_freeze {
        let reason = format!("has not stood still at the source for {quiet_ms} ms: stop its producers");
        check_none(&reports, &reason, |report| report.still_ms < quiet_ms)?;
    }
    MirrorError::all(&steward::follow(mirrors, (name, &link), &source, part).await?.errors)?;
    if can_freeze {
        source.check_freezes(name, stage.is_some() || link.stages > 0).await?;
        let freezing = Link {
            may_have_frozen: true,
            ..link.clone()
        };
        mirrors.replace(name, Some(&link), Some(&freezing)).await?;
        link = freezing;
    }
    let outcome = seal(mirrors, (name, &link), &source, stage).await;
    if let Ok(now) = mirrors.link(name)
        && can_freeze
        && !now.may_have_frozen
    {
        // `resume` has thawed the source meanwhile, perhaps before this attempt's freeze arrived.
        let freezing = Link {
            may_have_frozen: true,
            ..Link::clone(&now)
        };
        mirrors.replace(name, Some(&now), Some(&freezing)).await?;
    }
    outcome
}

/// Waits for the source's last records, and finishes the promotion under a seal.
async fn seal<P: NodePlatform>(
    mirrors: &Rc<Mirrors<P>>,
    (name, link): (&str, &Link),
    source: &Source,
    stage: Option<&Bundle>,
) -> Result<Vec<String>, MirrorError> {
    let part = stage.map(|stage| &stage.topics);
    let ends = final_ends(mirrors, (name, link), source, part).await?;
    wait_for(mirrors, (name, part), |reports| check_whole(reports, &ends)).await?;
    let attempt = mirrors.context.host.random_id().as_u64_pair().1;
    let sealed = mirrors.enter(name, link, Phase::Sealed { attempt }).await?;
    let outcome = finish(mirrors, (name, &sealed), source, (stage, &ends)).await;
    if outcome.is_err() {
        // If this fails, the next attempt lifts the seal.
        _ = mirrors.enter(name, &sealed, Phase::Copying).await;
    }
    outcome
}

/// The steps of a promotion that run while the mirror is sealed.
async fn finish<P: NodePlatform>(
    mirrors: &Rc<Mirrors<P>>,
    (name, sealed): (&str, &Link),
    source: &Source,
    (stage, ends): (Option<&Bundle>, &[TopicEnds]),
) -> Result<Vec<String>, MirrorError> {
    let part = stage.map(|stage| &stage.topics);
    let mut followed = steward::follow(mirrors, (name, sealed), source, part).await?;
    MirrorError::all(&followed.errors)?;
    if part.is_some_and(|part| !followed.originals.is_subset(part)) {
        return Err(MirrorError::not_yet(
            "a topic of the stage has got its first dead letter",
        ));
    }
    (followed.notes).extend(descriptions::copy_last(mirrors, (name, sealed), source).await?);
    let (reports, mut by_name) = (
        wait_for(mirrors, (name, part), |reports| check_whole(reports, ends)).await?,
        Ends::new(),
    );
    for (topic, reports) in &reports {
        let named = |(key, report): (millrace_engine::PartitionKey, &Report)| {
            ((topic.name().into(), key.partition as i32), (key, report.end))
        };
        by_name.extend(topic.keys().zip(reports).map(named));
    }
    let round = groups::copy(mirrors, (name, sealed), source, &by_name, &mut groups::Known::default()).await?;
    MirrorError::all(&round.errors)?;
    let stale = stale_offsets::remove(mirrors, (name, sealed), source, (part, &round.readers)).await?;
    let moving = rights::settle(mirrors, (name, sealed), Some(source), part).await?;
    if final_ends(mirrors, (name, sealed), source, part).await? != ends {
        return Err(MirrorError::not_yet(
            "the source has grown during the promotion: stop its producers",
        ));
    }
    let now_ms = mirrors.context.monotonic_ms();
    if let Some(stage) = stage {
        if reports.len() != stage.topics.len() {
            return Err(MirrorError::not_yet("a topic of the stage was deleted here"));
        }
        let ids = Vec::from_iter(reports.iter().map(|(topic, _)| topic.image.id));
        let (mirror, link) = (name.to_owned(), sealed.clone());
        let promoted = mirrors.change_each(
            name,
            sealed,
            vec![(ids, ends.to_vec())],
            move |_, image, (ids, ends)| stages::records(image, (&mirror, &link), ids.iter().zip(ends), now_ms),
        );
        MirrorError::all(&promoted.await)?;
        let (topics, groups) = (stage.topics.len(), stage.groups.len());
        tracing::info!(mirror = name, topics, groups, "a stage of a mirror is promoted");
    } else {
        store_switch_offsets(mirrors, (name, sealed), &reports, Some(now_ms)).await?;
        mirrors.enter(name, sealed, Phase::Promoted).await?;
    }
    let lockouts = lockouts::notes(mirrors, (name, &sealed.spec), source, &moving).await;
    Ok([
        abridged(round.notes.into_iter().collect()),
        stale,
        abridged(followed.notes),
        lockouts,
    ]
    .concat())
}

/// Where the source's logs end. It fails if they have uncommitted records or open transactions.
async fn final_ends<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, link): (&str, &Link),
    source: &Source,
    part: Part<'_>,
) -> Result<Vec<TopicEnds>, MirrorError> {
    let view = mirrors.context.view();
    stored::check_for(name, link)(&view.image)?;
    let copies = Copied::of_part(&view.image, name, part);
    let metadata = source
        .metadata(Some(&link.cluster_id), Some(copies.iter().map(Copied::name).collect()))
        .await?;
    let found = source::by_name(&metadata.topics);
    let same = |copy: &Copied| source::check_same(name, copy.name(), copy.source_id, found.get(copy.name()).copied());
    let originals = copies.iter().map(same).collect::<Result<Vec<_>, _>>()?;
    if link.may_have_frozen {
        let topics = copies.iter().map(|copy| copy.name().into()).collect();
        let (cluster_id, version) = (view.image.cluster_id.clone(), Some(view.image.version));
        let action = match part {
            Some(_) => Action::FreezeStage {
                cluster_id,
                topics,
                version,
            },
            None => Action::Freeze {
                cluster_id,
                topics,
                kept: freeze::kept(source, &view.image, name).await?,
                version,
            },
        };
        let name = name.to_owned();
        return source.command(&Command { name, action }).await;
    }
    // The lowest first: if all are equal, they were so at the time of the first.
    let stable = source.offsets_of(originals.iter().copied(), Wanted::LastStable).await?;
    for (wanted, reason) in [
        (
            Wanted::HighWatermark,
            "has an open transaction or new records at the source",
        ),
        (Wanted::LogEnd, "has records at the source that are not committed yet"),
    ] {
        let higher = source.offsets_of(originals.iter().copied(), wanted).await?;
        if let Some(((topic, index), _)) = stable.iter().find(|(named, offset)| higher.get(named) != Some(offset)) {
            return Err(MirrorError::not_yet(format!(
                "{topic}-{index} {reason}: stop its producers"
            )));
        }
    }
    let mut ends = BTreeMap::<String, Vec<i64>>::new();
    for ((topic, _), end) in stable {
        ends.entry(topic).or_default().push(end);
    }
    Ok(ends
        .into_iter()
        .map(|(name, end_offsets)| TopicEnds { name, end_offsets })
        .collect())
}

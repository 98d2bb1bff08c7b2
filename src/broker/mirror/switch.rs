//! Makes copies writable: `promote` and `failover`, with the freeze of a source and its `reverse`.
//!
//! Invariant: a promotion compares log ends only while the mirror is sealed, as leaders report them
//! that know of the seal. So no copy grows between that comparison and the first write of a client.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use millrace_cluster::metadata::rows;
use millrace_engine::host::Host;
use uuid::Uuid;

use super::{
    api::{Action, Command, History, Switch, TopicEnds},
    create,
    error::{MirrorError, abridged},
    groups::{self, Ends},
    reports::{self, Report},
    source::{self, Source, Wanted},
    state::Mirrors,
    steward,
    stored::{Copied, Link, Phase, Spec},
};
use crate::node::services::NodePlatform;

/// A source is frozen only if no copy lags by more, since its producers wait from then on.
const FREEZE_LAG_MS: u64 = 2_000;
/// Time that one attempt waits for logs to stand still, and between its looks.
const SETTLING: (Duration, Duration) = (Duration::from_secs(1), Duration::from_millis(20));

type Reports = Vec<(Copied, Vec<Report>)>;

/// Each partition's name and report.
fn each(reports: &Reports) -> impl Iterator<Item = (String, &Report)> {
    (reports.iter()).flat_map(|(topic, reports)| (0..).zip(reports).map(|(i, r)| (format!("{}-{i}", topic.name()), r)))
}

fn ends_of(reports: &Reports) -> Vec<TopicEnds> {
    let ends = |(topic, reports): &(Copied, Vec<Report>)| TopicEnds {
        name: topic.name().into(),
        end_offsets: reports.iter().map(|report| report.end).collect(),
    };
    reports.iter().map(ends).collect()
}

/// Gathers reports until they pass `check`, for a short while.
async fn wait_for<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    name: &str,
    check: impl Fn(&Reports) -> Result<(), MirrorError>,
) -> Result<Reports, MirrorError> {
    let until = mirrors.context.now() + SETTLING.0;
    loop {
        let reports = reports::complete(mirrors, name).await;
        match reports.and_then(|reports| check(&reports).map(|()| reports)) {
            Err(error) if error.is_passing() && mirrors.context.now() < until => {
                mirrors.context.sleep(SETTLING.1).await
            }
            outcome => return outcome,
        }
    }
}

/// Fails if `obstacle` is true of any partition, for which `reason` is a sentence without its subject.
fn check_none(reports: &Reports, reason: &str, obstacle: impl Fn(&Report) -> bool) -> Result<(), MirrorError> {
    let found = each(reports).find(|(_, report)| obstacle(report));
    found.map_or(Ok(()), |(partition, _)| {
        Err(MirrorError::not_yet(format!("{partition} {reason}")))
    })
}

fn check_settled(reports: &Reports) -> Result<(), MirrorError> {
    check_none(reports, "has records that are not committed yet", |report| {
        !report.is_settled
    })
}

fn check_closed(reports: &Reports) -> Result<(), MirrorError> {
    check_settled(reports)?;
    check_none(
        reports,
        "has an open transaction: end it, or wait for its timeout",
        |r| r.has_open_transaction,
    )
}

/// Fails unless every partition is being copied without a fault.
fn check_sound(reports: &Reports) -> Result<(), MirrorError> {
    let failed = reports
        .iter()
        .flat_map(|(topic, _)| topic.failed.values().map(|reason| (topic.name(), reason)));
    let mut errors: Vec<MirrorError> = Vec::new();
    for (partition, report) in each(reports) {
        errors.extend(
            report
                .problem
                .clone()
                .map(|problem| MirrorError::from(problem).about(partition)),
        );
    }
    if errors.is_empty() {
        errors.extend(failed.map(|(topic, reason)| MirrorError::not_yet(format!("{topic}: {reason}"))));
    }
    errors.sort_by_key(MirrorError::is_passing);
    errors.into_iter().next().map_or(Ok(()), Err)?;
    check_none(reports, "has not been compared with the source yet", |r| {
        !r.is_checked || r.source_end.is_none()
    })
}

/// Fails unless the copies are sound, and end where the source does.
fn check_whole(reports: &Reports, source_ends: &[TopicEnds]) -> Result<(), MirrorError> {
    check_sound(reports)?;
    let ends = ends_of(reports);
    if ends != source_ends {
        let other = ends.iter().zip(source_ends).find(|(ours, theirs)| ours != theirs);
        let topic = other.map_or("a new topic", |(ours, _)| &ours.name);
        return Err(MirrorError::not_yet(format!(
            "the copy of {topic} does not end where the source does yet"
        )));
    }
    check_closed(reports)
}

fn switch_of<P: NodePlatform>(mirrors: &Mirrors<P>, name: &str, notes: Vec<String>) -> Switch {
    let ends = |topic: Copied| TopicEnds {
        name: topic.name().into(),
        end_offsets: topic.switch_offsets,
    };
    let topics = Copied::all(&mirrors.context.view().image, name)
        .into_iter()
        .map(ends)
        .collect();
    Switch { topics, notes }
}

async fn store_switch_offsets<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, link): (&str, &Link),
    reports: &Reports,
) -> Result<(), MirrorError> {
    let ends = (reports.iter().map(|(topic, _)| topic.image.id))
        .zip(ends_of(reports))
        .collect();
    let stored = mirrors.change_each(name, link, ends, |_, image, (id, ends): &(Uuid, TopicEnds)| {
        let topic = image
            .topic_by_id(id)
            .ok_or_else(|| MirrorError::not_yet(format!("{} was deleted", ends.name)))?;
        Ok(vec![rows::SWITCH_OFFSETS.of(topic.id).set(&ends.end_offsets)])
    });
    MirrorError::all(&stored.await)
}

/// One attempt to promote a mirror.
pub(super) async fn promote<P: NodePlatform>(
    mirrors: &Rc<Mirrors<P>>,
    name: &str,
    quiet_ms: u64,
) -> Result<Switch, MirrorError> {
    let link = mirrors.link(name)?;
    let link = match link.phase {
        Phase::Promoted => return Ok(switch_of(mirrors, name, Vec::new())),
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
    attempt(mirrors, name, link, quiet_ms)
        .await
        .map_err(|error| {
            match mirrors.link(name) {
        Ok(link) if link.may_have_frozen => error.with_note(&format!(
            "The source may stay frozen until the promotion succeeds, or `millrace mirror resume {name}` calls it off"
        )),
        _ => error,
    }
        })
}

async fn attempt<P: NodePlatform>(
    mirrors: &Rc<Mirrors<P>>,
    name: &str,
    mut link: Link,
    quiet_ms: u64,
) -> Result<Switch, MirrorError> {
    let (source, reports) = (mirrors.source(name).await?, reports::complete(mirrors, name).await?);
    if reports.is_empty() {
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
    MirrorError::all(&steward::follow(mirrors, name, &link, &source).await?.errors)?;
    if can_freeze {
        source.check_freezes(name).await?;
        let freezing = Link {
            may_have_frozen: true,
            ..link.clone()
        };
        mirrors.replace(name, Some(&link), Some(&freezing)).await?;
        link = freezing;
    }
    let outcome = seal(mirrors, (name, &link), &source).await;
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
) -> Result<Switch, MirrorError> {
    let ends = final_ends(mirrors, (name, link), source).await?;
    wait_for(mirrors, name, |reports| check_whole(reports, &ends)).await?;
    let attempt = mirrors.context.host.random_id().as_u64_pair().1;
    let sealed = mirrors.enter(name, link, Phase::Sealed { attempt }).await?;
    let outcome = finish(mirrors, (name, &sealed), source, &ends).await;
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
    ends: &[TopicEnds],
) -> Result<Switch, MirrorError> {
    let followed = steward::follow(mirrors, name, sealed, source).await?;
    MirrorError::all(&followed.errors)?;
    let (reports, mut by_name) = (
        wait_for(mirrors, name, |reports| check_whole(reports, ends)).await?,
        Ends::new(),
    );
    for (topic, reports) in &reports {
        let named = |(key, report): (millrace_engine::PartitionKey, &Report)| {
            ((topic.name().into(), key.partition as i32), (key, report.end))
        };
        by_name.extend(topic.keys().zip(reports).map(named));
    }
    let round = groups::copy(mirrors, (name, sealed), source, &by_name, &BTreeSet::new()).await?;
    MirrorError::all(&round.errors)?;
    if final_ends(mirrors, (name, sealed), source).await? != ends {
        return Err(MirrorError::not_yet(
            "the source has grown during the promotion: stop its producers",
        ));
    }
    store_switch_offsets(mirrors, (name, sealed), &reports).await?;
    mirrors.enter(name, sealed, Phase::Promoted).await?;
    let notes = [abridged(round.notes.into_iter().collect()), abridged(followed.notes)].concat();
    Ok(switch_of(mirrors, name, notes))
}

/// Where the source's logs end. It fails if they have uncommitted records or open transactions.
async fn final_ends<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, link): (&str, &Link),
    source: &Source,
) -> Result<Vec<TopicEnds>, MirrorError> {
    let view = mirrors.context.view();
    let copies = Copied::all(&view.image, name);
    let metadata = source
        .metadata(Some(&link.cluster_id), Some(copies.iter().map(Copied::name).collect()))
        .await?;
    let found = source::by_name(&metadata.topics);
    let same = |copy: &Copied| source::check_same(name, copy.name(), copy.source_id, found.get(copy.name()).copied());
    let originals = copies.iter().map(same).collect::<Result<Vec<_>, _>>()?;
    if link.may_have_frozen {
        let topics = copies.iter().map(|copy| copy.name().into()).collect();
        let (name, cluster_id) = (name.into(), view.image.cluster_id.clone());
        return source
            .command(&Command {
                name,
                action: Action::Freeze { cluster_id, topics },
            })
            .await;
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

/// Makes the copies writable without the source.
pub(super) async fn failover<P: NodePlatform>(mirrors: &Mirrors<P>, name: &str) -> Result<Switch, MirrorError> {
    let mut link = Link::clone(&*mirrors.link(name)?);
    match link.phase {
        Phase::Promoted => return Ok(switch_of(mirrors, name, Vec::new())),
        Phase::Frozen => {
            return Err(MirrorError::in_phase(
                name,
                &link,
                "`millrace mirror delete` makes its topics writable",
            ));
        }
        Phase::FailingOver { has_offsets: true } => {}
        _ => {
            link = mirrors
                .enter(name, &link, Phase::FailingOver { has_offsets: false })
                .await?;
            let next = format!(
                "Repair that or delete the topic, and repeat this; `millrace mirror resume {name}` calls it off"
            );
            let settled = wait_for(mirrors, name, check_settled).await;
            store_switch_offsets(
                mirrors,
                (name, &link),
                &settled.map_err(|error| error.with_note(&next))?,
            )
            .await?;
            link = mirrors
                .enter(name, &link, Phase::FailingOver { has_offsets: true })
                .await?;
        }
    }
    reports::abort_all(mirrors, name).await?;
    let reports = wait_for(mirrors, name, check_closed).await?;
    mirrors.enter(name, &link, Phase::Promoted).await?;
    Ok(switch_of(
        mirrors,
        name,
        reports
            .iter()
            .flat_map(|(topic, reports)| losses(topic, reports))
            .collect(),
    ))
}

/// What a topic may lack after a failover.
fn losses(topic: &Copied, reports: &[Report]) -> Vec<String> {
    let (name, switched) = (topic.name(), || reports.iter().zip(&topic.switch_offsets));
    let known: i64 = switched()
        .filter_map(|(report, switch)| Some((report.source_end? - switch).max(0)))
        .fold(0, i64::saturating_add);
    let mut notes = vec![
        match reports.iter().map(|report| report.lag_ms).collect::<Option<Vec<_>>>() {
            Some(lags) => format!(
                "{name}: records that are known to be missing: {known}; any of the last {} s may be missing, too",
                lags.into_iter().max().unwrap_or(0).max(FREEZE_LAG_MS).div_ceil(1_000)
            ),
            None => format!("{name}: records that are known to be missing: {known}; more may be missing"),
        },
    ];
    for (index, (report, switch)) in switched()
        .enumerate()
        .filter(|(_, (report, switch))| report.end > **switch)
    {
        let count = report.end - switch;
        notes.push(format!(
            "{name}-{index}: aborted {count} open transactions, which other partitions may have committed"
        ));
    }
    notes.extend(
        topic
            .failed
            .iter()
            .map(|(index, reason)| format!("{name}-{index} had failed: {reason}")),
    );
    notes
}

/// Stops the writes to these topics for the cluster `cluster_id`, and returns their final ends.
pub(super) async fn freeze<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    name: &str,
    cluster_id: &str,
    topics: Vec<String>,
) -> Result<Vec<TopicEnds>, MirrorError> {
    let frozen = Link::new(Spec::default(), cluster_id.into(), Phase::Frozen);
    let before = mirrors.link(name).ok();
    if let Some(link) = &before {
        if link.phase.has_copies() || link.cluster_id != cluster_id {
            return Err(MirrorError::in_phase(
                name,
                link,
                "its name is needed for the topics that move, so delete it first",
            ));
        }
        let mut others = Copied::all(&mirrors.context.view().image, name);
        let wanted: BTreeSet<&str> = topics.iter().map(String::as_str).collect();
        others.retain(|topic| !wanted.contains(topic.name()));
        release(mirrors, (name, link), &others).await?;
    }
    mirrors.replace(name, before.as_deref(), Some(&frozen)).await?;
    let mirror = name.to_owned();
    let joined = mirrors.change_each(name, &frozen, topics, move |_, image, topic: &String| {
        let id = image
            .topic(topic)
            .ok_or_else(|| MirrorError::not_yet(format!("there is no topic {topic}")))?
            .id;
        match (image.mirrored().mirror_of(&id), image.mirrored().guard_of(&id)) {
            (Some(own), _) if own == mirror => Ok(Vec::new()),
            (Some(other), Some(_)) => Err(MirrorError::refused(format!(
                "topic {topic} belongs to mirror {other}: promote or delete that one first"
            ))),
            _ => Ok(Copied::join(image, &id, &mirror, Uuid::nil(), 0)),
        }
    });
    MirrorError::all(&joined.await)?;
    Ok(ends_of(&wait_for(mirrors, name, check_closed).await?))
}

/// Takes topics out of their mirror.
pub(super) async fn release<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, link): (&str, &Link),
    topics: &[Copied],
) -> Result<(), MirrorError> {
    let (ids, mirror) = (topics.iter().map(|topic| topic.image.id).collect(), name.to_owned());
    let left = mirrors.change_each(name, link, ids, move |_, image, id: &Uuid| {
        let is_member = image.mirrored().mirror_of(id) == Some(&mirror);
        Ok(if is_member {
            Copied::leave(image, id)
        } else {
            Vec::new()
        })
    });
    MirrorError::all(&left.await)
}

/// What the old source needs to know of a promoted mirror.
pub(super) fn history<P: NodePlatform>(mirrors: &Mirrors<P>, name: &str) -> Result<History, MirrorError> {
    let link = mirrors.link(name)?;
    if link.phase != Phase::Promoted {
        return Err(MirrorError::in_phase(
            name,
            &link,
            "only a promoted mirror can be reversed",
        ));
    }
    let topic = |topic: Copied| {
        let (name, ids) = (
            topic.name().into(),
            (topic.source_id.to_string(), topic.image.id.to_string()),
        );
        (
            TopicEnds {
                name,
                end_offsets: topic.switch_offsets,
            },
            ids.0,
            ids.1,
        )
    };
    Ok(History {
        spec: link.spec.clone(),
        source_cluster_id: link.cluster_id.clone(),
        topics: Copied::all(&mirrors.context.view().image, name)
            .into_iter()
            .map(topic)
            .collect(),
    })
}

/// Makes this cluster's topics copies of those that were promoted from them.
pub(super) async fn reverse<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    name: &str,
    brokers: String,
    client_file: Option<String>,
) -> Result<Switch, MirrorError> {
    let reach = Spec {
        brokers,
        client_file,
        ..Spec::default()
    };
    let (source, view) = (
        Source::start::<P>(&mirrors.node.peers, &reach).await?,
        mirrors.context.view(),
    );
    let metadata = source
        .metadata(None, Some(Vec::new()))
        .await
        .map_err(MirrorError::unless_connected)?;
    let cluster_id = metadata.cluster_id.as_deref().unwrap_or_default();
    create::check_other_cluster(&view.image, cluster_id)?;
    let history: History = source
        .command(&Command {
            name: name.into(),
            action: Action::History,
        })
        .await?;
    if history.source_cluster_id != view.image.cluster_id {
        return Err(MirrorError::refused(format!(
            "mirror {name} there was copied from cluster {}: run this command in that one",
            history.source_cluster_id
        )));
    }
    let is_reversed = mirrors
        .link(name)
        .is_ok_and(|link| link.phase.has_copies() && link.cluster_id == cluster_id);
    if !is_reversed {
        MirrorError::all(&create::check_nodes(mirrors, name, &reach, cluster_id).await)?;
        let Spec {
            brokers, client_file, ..
        } = reach;
        let spec = Spec {
            brokers,
            client_file,
            since_ms: None,
            ..history.spec
        };
        turn(
            mirrors,
            name,
            &Link::new(spec, cluster_id.into(), Phase::Copying),
            history.topics,
        )
        .await?;
    }
    let failed = |topic: Copied| {
        let note = |(index, reason): (&u32, &String)| {
            format!(
                "{}-{index}: {}",
                topic.name(),
                MirrorError::failed(name, topic.name(), reason)
            )
        };
        topic.failed.iter().map(note).collect::<Vec<_>>()
    };
    let notes = Copied::all(&mirrors.context.view().image, name)
        .into_iter()
        .flat_map(failed)
        .collect();
    Ok(switch_of(mirrors, name, notes))
}

/// Freezes the topics that `promoted` came from, and makes them the copies of `link`.
async fn turn<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    name: &str,
    link: &Link,
    mut promoted: Vec<(TopicEnds, String, String)>,
) -> Result<(), MirrorError> {
    let view = mirrors.context.view();
    promoted.retain(|(ends, id, _)| {
        view.image
            .topic(&ends.name)
            .is_some_and(|topic| topic.id.to_string() == *id)
    });
    let names = promoted.iter().map(|(ends, ..)| ends.name.clone()).collect();
    let ours = freeze(mirrors, name, &link.cluster_id, names).await?;
    let ours: BTreeMap<String, Vec<i64>> = ours.into_iter().map(|ends| (ends.name, ends.end_offsets)).collect();
    let frozen = Link::new(Spec::default(), link.cluster_id.clone(), Phase::Frozen);
    let (mirror, now_ms) = (name.to_owned(), mirrors.context.monotonic_ms());
    let joined = mirrors.change_each(name, &frozen, promoted, move |_, image, (switch, id, new_id)| {
        let deleted = || MirrorError::not_yet(format!("{} was deleted", switch.name));
        let topic = image
            .topic(&switch.name)
            .filter(|topic| topic.id.to_string() == *id)
            .ok_or_else(deleted)?;
        let mut records = Copied::join(
            image,
            &topic.id,
            &mirror,
            new_id.parse().map_err(MirrorError::refused)?,
            now_ms,
        );
        records.push(rows::SWITCH_OFFSETS.of(topic.id).set(&switch.end_offsets));
        for (index, end) in (0_u32..).zip(ours.get(&switch.name).ok_or_else(deleted)?) {
            let shared = switch.end_offsets.get(index as usize).unwrap_or(&0);
            if end > shared {
                let reason = format!("only this cluster has its offsets from {shared} to {}", end - 1);
                records.push(rows::FAILED.of(topic.id).at(index).set(reason));
            }
        }
        Ok(records)
    });
    MirrorError::all(&joined.await)?;
    mirrors.replace(name, Some(&frozen), Some(link)).await
}

//! Copies everything but records: ACLs, topics, settings and the offsets of groups. The quorum's
//! leader does so in rounds, and commands do once more when they need it.

use std::{
    collections::BTreeSet,
    rc::Rc,
    time::{Duration, Instant},
};

use millrace_cluster::{
    access::acl::ResourceType,
    metadata::{Image, rows},
};
use millrace_engine::host::Host;

use super::{
    acl_plan::{Plan, Site, SourceAcls},
    acls::{AclChange, Listed},
    descriptions,
    groups::{self, Ends, Known},
    moved_rights,
    stale_offsets::Deletions,
    topics::{Original, Survey},
};
use crate::{
    mirror::{
        client::source::{self, Source, Wanted as WantedOffset},
        model::{
            api::{Action, Command, Status},
            error::{MirrorError, abridged},
            selection::Selection,
            stored::{self, Copied, Link, Part, Phase, Spec},
        },
        shared::{
            reports::{self, OfTopic, Report},
            state::{Mirror, Mirrors},
        },
    },
    node::{held_names, services::NodePlatform},
};

/// Time between two rounds.
const PAUSE: Duration = Duration::from_secs(5);
/// Longest time between two looks for a source that has not responded since the promotion.
const ABSENT_PAUSE: Duration = Duration::from_mins(1);
/// Offsets that have not changed are committed again after this time, so that they do not expire.
const RENEWAL: Duration = Duration::from_hours(1);
/// Bounds of the time between two updates of a topic's `current_ms`.
const CURRENT_PAUSE: (Duration, Duration) = (PAUSE, Duration::from_mins(10));

/// Runs on the first shard until the mirror is deleted.
pub(in crate::mirror) async fn run<P: NodePlatform>(mirrors: &Rc<Mirrors<P>>, mirror: &Mirror) {
    let (context, name) = (&mirrors.context, &mirror.name);
    let (mut groups, mut renewed) = (Groups::default(), context.now());
    let mut watcher = Watcher::default();
    while let Some(link) = mirrors.link_of(mirror) {
        let leads = mirrors.node.coordinator().controller.quorum.is_leader();
        if !leads || link.phase != Phase::Copying || context.now() >= renewed + RENEWAL {
            (groups, renewed) = (Groups::default(), context.now());
        }
        let mut errors = match link.phase {
            Phase::Copying if leads => (round(mirrors, name, &link, &mut groups).await).unwrap_or_else(|e| vec![e]),
            Phase::Promoted if leads => watcher.look(mirrors, mirror, &link).await,
            _ => Vec::new(),
        };
        if link.phase != Phase::Promoted || !leads {
            watcher = Watcher::default();
            if !link.phase.has_copies() {
                mirror.disconnect();
            }
        }
        errors.retain(|_| mirrors.link(name).is_ok_and(|now| now == link));
        let problems = abridged(errors.iter().map(ToString::to_string).collect());
        let before = mirror.problems.replace(problems.clone());
        for problem in problems.iter().filter(|problem| !before.contains(problem)) {
            tracing::warn!(mirror = name, problem, "a mirror has a problem");
        }
        context.sleep(PAUSE).await;
    }
}

/// What the steward remembers of groups between its rounds.
#[derive(Default)]
struct Groups {
    known: Known,
    deletions: Deletions,
}

/// Looks at the source of a promoted mirror. One that has been shut down is no problem, and is looked for less often.
#[derive(Default)]
struct Watcher {
    /// The node's client was started by the last look, and the source has responded.
    is_connected: bool,
    /// The times of the first look that has failed, and of the next one.
    absence: Option<(Instant, Instant)>,
}

impl Watcher {
    async fn look<P: NodePlatform>(
        &mut self,
        mirrors: &Rc<Mirrors<P>>,
        mirror: &Mirror,
        link: &Link,
    ) -> Vec<MirrorError> {
        if !self.is_connected {
            mirror.disconnect();
        }
        if self.absence.is_some_and(|(_, due)| mirrors.context.now() < due) {
            return Vec::new();
        }
        let (found, now) = (watch(mirrors, &mirror.name, link).await, mirrors.context.now());
        let since = self.absence.take().map(|(since, _)| since);
        self.is_connected = found.is_ok();
        found.unwrap_or_else(|error| {
            if since.is_none() {
                tracing::info!(
                    mirror = mirror.name,
                    %error,
                    "the source of a promoted mirror cannot be watched"
                );
            }
            let since = since.unwrap_or(now);
            self.absence = Some((since, now + ((now - since) / 4).min(ABSENT_PAUSE)));
            mirror.disconnect();
            Vec::new()
        })
    }
}

async fn round<P: NodePlatform>(
    mirrors: &Rc<Mirrors<P>>,
    name: &str,
    link: &Link,
    groups: &mut Groups,
) -> Result<Vec<MirrorError>, MirrorError> {
    let source = mirrors.source(name).await?;
    let mut followed = follow(mirrors, (name, link), &source, None).await?;
    if link.stages > 0 {
        followed
            .errors
            .extend(watch(mirrors, name, link).await.unwrap_or_default());
    }
    let reports = reports::gather(mirrors, name).await;
    followed
        .errors
        .extend(note_current(mirrors, name, link, &reports).await);
    let mut ends = Ends::new();
    // The offsets of a topic that was created anew, or has diverged, are not the copy's.
    for (topic, reports) in reports
        .iter()
        .filter(|(topic, _)| followed.originals.contains(topic.name()))
    {
        for (key, report) in topic.keys().zip(reports) {
            if let Some(report) = report.as_ref().ok().filter(|r| r.is_checked && r.problem.is_none()) {
                ends.insert((topic.name().into(), key.partition as i32), (key, report.end));
            }
        }
    }
    match groups::copy(mirrors, (name, link), &source, &ends, &mut groups.known).await {
        Ok(round) => {
            let is_whole = |(topic, _): &&OfTopic<Report>| {
                (topic.keys()).all(|key| ends.contains_key(&(topic.name().into(), key.partition as i32)))
            };
            let topics = reports
                .iter()
                .filter(is_whole)
                .map(|(topic, _)| topic.name().to_owned());
            if round.errors.is_empty() {
                let deleted =
                    (groups.deletions).follow(mirrors, (name, link), &source, topics.collect(), round.readers);
                // The next round tries again.
                followed
                    .errors
                    .extend(deleted.await.err().filter(|error| !error.is_passing()));
            }
            followed.errors.extend(round.errors);
        }
        Err(error) => followed.errors.push(error),
    }
    (followed.errors).extend(descriptions::follow(mirrors, (name, link), &source).await.err());
    Ok(followed.errors)
}

/// Stores when each copy last had all of its source, for its next leaders.
async fn note_current<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    name: &str,
    link: &Link,
    reports: &[OfTopic<Report>],
) -> Vec<MirrorError> {
    let now_ms = mirrors.context.monotonic_ms();
    let newer = |(topic, reports): &OfTopic<Report>| {
        let lags = reports.iter().map(|report| report.as_ref().ok()?.lag_ms);
        let current_ms = now_ms.saturating_sub_unsigned(lags.collect::<Option<Vec<u64>>>()?.into_iter().max()?);
        let kept = mirrors.context.topic_settings(&topic.image).delete_retention;
        let pause = (kept / 8).clamp(CURRENT_PAUSE.0, CURRENT_PAUSE.1);
        (current_ms - topic.current_ms >= pause.as_millis() as i64).then_some((topic.image.id, current_ms))
    };
    let newer = reports.iter().filter_map(newer).collect();
    let changed = mirrors.change_each(name, link, newer, |_, image, (id, ms)| {
        Ok(Vec::from_iter(
            image.topic_by_id(id).map(|_| rows::CURRENT_MS.of(*id).set(ms)),
        ))
    });
    changed.await
}

/// Finds records that the source has got since the promotion of a topic.
async fn watch<P: NodePlatform>(
    mirrors: &Rc<Mirrors<P>>,
    name: &str,
    link: &Link,
) -> Result<Vec<MirrorError>, MirrorError> {
    let (source, view) = (mirrors.source(name).await?, mirrors.context.view());
    let copies = match link.phase {
        Phase::Promoted => Copied::with_moved(&view.image, name),
        _ => Copied::moved(&view.image, name),
    };
    let metadata = source
        .metadata(Some(&link.cluster_id), Some(copies.iter().map(Copied::name).collect()))
        .await?;
    let (found, mut errors) = (source::by_name(&metadata.topics), Vec::new());
    let same = |copy: &Copied| {
        found
            .get(copy.name())
            .filter(|topic| source::may_be_same(topic.topic_id, copy.source_id))
            .copied()
    };
    let ends = source
        .offsets_of(copies.iter().filter_map(same), WantedOffset::HighWatermark)
        .await?;
    for ((topic, index), end) in ends {
        let copy = copies.binary_search_by(|copy| copy.name().cmp(&topic)).ok();
        let switch = copy
            .and_then(|at| copies[at].switch_offsets.get(index as usize))
            .unwrap_or(&0);
        if end > *switch {
            errors.push(MirrorError::refused(format!(
                "{topic}-{index} has grown at the source beyond the switch: move its producers here, and copy the \
                 records from offset {switch} on by hand. If you copy records back to the source, ignore this"
            )));
        }
    }
    if !errors.is_empty() && source.is_millrace().await? {
        // After a reversal the source grows by this cluster's records.
        let status = Command {
            name: name.into(),
            action: Action::Status,
        };
        let there: Vec<Status> = source.command(&status).await.unwrap_or_default();
        let own_id = mirrors.context.view().image.cluster_id.clone();
        errors.retain(|_| {
            !there
                .iter()
                .any(|there| there.cluster_id == own_id && there.state != Phase::Frozen.name())
        });
    }
    Ok(errors)
}

pub(in crate::mirror) fn site<'a, P: NodePlatform>(
    mirrors: &Mirrors<P>,
    image: &'a Image,
    mirror: &'a str,
) -> Site<'a> {
    let is_open = mirrors.access.allows_without_acl;
    Site { image, mirror, is_open }
}

/// The source's groups that a spec selects.
pub(in crate::mirror) async fn group_names(
    source: &Source,
    cluster_id: &str,
    spec: &Spec,
) -> Result<BTreeSet<String>, MirrorError> {
    let groups = groups::list(source, cluster_id, &Selection::of(spec)?).await?;
    Ok(groups.iter().map(|(_, group)| group.group_id.to_string()).collect())
}

/// How the ACLs of a mirror of the surveyed topics should change, and the metadata that this was decided in; `None` if
/// the mirror copies no ACLs.
pub(in crate::mirror) async fn plan_acls<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, spec): (&str, &Spec),
    source: &Source,
    survey: &Survey,
) -> Result<Option<(Plan, Image)>, MirrorError> {
    let mut listed = if spec.skips_acls {
        Listed::default()
    } else {
        Listed::read(source).await?
    };
    if !listed.has_authorizer {
        return Ok(None);
    }
    if mirrors.access.allows_without_acl {
        listed.for_open_cluster();
    }
    let image = Image::clone(&mirrors.context.view().image);
    let moved = moved_rights::in_force(&image, &BTreeSet::new());
    let groups = match moved.iter().any(|right| right.resource == ResourceType::Group) {
        true => group_names(source, &survey.cluster_id, spec).await,
        false => Ok(BTreeSet::new()),
    };
    let (unlisted, free) = (
        groups.as_ref().err().cloned(),
        survey.topics.iter().filter(|topic| !topic.is_taken(&image, name)),
    );
    let found = SourceAcls {
        listed,
        is_all: spec.is_all,
        topics: free.map(|topic| topic.name.clone()).collect(),
        groups: groups.ok(),
    };
    let mut plan = site(mirrors, &image, name).plan(&found);
    plan.errors.extend(unlisted);
    if !mirrors.access.is_on {
        plan.errors.push(MirrorError::refused(
            "the source restricts access, and this cluster has no authorizer: set authorizer.class.name on its \
             brokers, or use --no-acls",
        ));
    } else if mirrors.access.allows_without_acl {
        (plan.notes).push(
            "allow.everyone.if.no.acl.found lets everybody use a copy that has no ACL, and likewise a group and the \
             cluster itself"
                .into(),
        );
    }
    Ok(Some((plan, image)))
}

/// The outcome of [`follow`].
pub(in crate::mirror) struct Followed {
    /// The topics that the source has, and that have no error.
    pub originals: BTreeSet<String>,
    pub errors: Vec<MirrorError>,
    /// The ACLs that only one cluster has.
    pub notes: Vec<String>,
}

/// Makes the ACLs, topics, partitions and settings here like the source's. With a part, other topics stay as they are.
pub(in crate::mirror) async fn follow<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, link): (&str, &Link),
    source: &Source,
    part: Part<'_>,
) -> Result<Followed, MirrorError> {
    let (context, view) = (&mirrors.context, mirrors.context.view());
    let selection = match part {
        Some(_) => Selection::of(&Spec::default())?,
        None => Selection::of(&link.spec)?.without(stored::moved_names(&view.image, name)),
    };
    let selection = selection.without_descriptions();
    let followed = Copied::of_part(&view.image, name, part);
    let mut survey = Survey::take(source, (name, Some(&link.cluster_id)), &selection, &followed).await?;
    let originals: BTreeSet<String> = survey.topics.iter().map(|topic| topic.name.clone()).collect();
    let mut notes = Vec::new();
    let mut errors = match plan_acls(mirrors, (name, &link.spec), source, &survey).await {
        Ok(Some((plan, image))) => {
            notes.clone_from(&plan.notes);
            follow_acls(mirrors, (name, link), &image, plan).await
        }
        Ok(None) => Vec::new(),
        Err(error) => vec![error],
    };
    if !errors.is_empty() {
        // A new copy would not be protected as its original is.
        survey
            .topics
            .retain(|topic| context.view().image.topic(&topic.name).is_some());
    }
    survey.keep(context, link);
    held_names::release_for(&mirrors.node, survey.topics.iter().map(|topic| &topic.name)).await;
    let topics = (survey.topics.into_iter().map(|topic| (topic, context.host.random_id()))).collect();
    let (mirror, now_ms) = (name.to_owned(), context.monotonic_ms());
    let changed = mirrors.change_each(
        name,
        link,
        topics,
        move |defaults, image, (topic, id): &(Original, _)| topic.follow((defaults, image), &mirror, (*id, now_ms)),
    );
    errors.extend(changed.await.into_iter().chain(survey.errors));
    Ok(Followed {
        originals,
        errors,
        notes,
    })
}

async fn follow_acls<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    of: (&str, &Link),
    image: &Image,
    plan: Plan,
) -> Vec<MirrorError> {
    let [first, second, giving] = plan.steps;
    let mut errors = change_acls(mirrors, of, image, first).await;
    if errors.is_empty() {
        errors = change_acls(mirrors, of, image, second).await;
    }
    if errors.is_empty() && plan.errors.is_empty() {
        errors = change_acls(mirrors, of, image, giving).await;
    }
    [plan.errors, errors].concat()
}

/// Commits changes that were `decided` in that metadata, unless rights may have moved through another mirror since.
pub(in crate::mirror) async fn change_acls<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, link): (&str, &Link),
    decided: &Image,
    mut changes: Vec<AclChange>,
) -> Vec<MirrorError> {
    let (mirror, view) = (name.to_owned(), mirrors.context.view());
    let is_open = mirrors.access.allows_without_acl;
    changes.retain(|change| {
        !change
            .records(&view.image, name, is_open)
            .is_ok_and(|records| records.is_empty())
    });
    let others = decided.rows(&rows::LINK).into_iter();
    let others = others.filter(|(other, link)| other != name && link.phase.has_copies());
    let unchanged = Vec::from_iter(others.map(|(other, link)| stored::check_for(&other, &link)));
    (mirrors.change_each(name, link, changes, move |_, image, change| {
        unchanged.iter().try_for_each(|check| check(image))?;
        change.records(image, &mirror, is_open)
    }))
    .await
}

//! `mirror create`: reads the source, says what would not work here, and stores the mirror.

use std::rc::Rc;

use millrace_client::ResponseError;
use millrace_cluster::{
    controller::topics::Defaults,
    metadata::{Image, MetadataRecord, SAFE_DEFAULTS_LEVEL, rows},
};
use millrace_engine::host::Host;
use millrace_net::kafka::messages::DescribeClientQuotasRequest;

use super::lockouts;
use crate::{
    mirror::{
        client::source::{self, Source, Wanted},
        metadata::{
            acls::Listed,
            descriptions, group_settings, groups, steward,
            topics::{Original, Survey},
        },
        model::{
            api::{Bundle, Plan},
            error::{MirrorError, abridged},
            keep::Keeps,
            selection::Selection,
            stages::{self, Readers},
            stored::{self, Copied, Link, Phase, Spec},
        },
        shared::{
            calls::{self, MirrorCallKind, Results},
            missing,
            state::Mirrors,
        },
    },
    node::{controller, held_names, producer_ids, services::NodePlatform},
};

fn check_spec(spec: &Spec) -> Result<(), MirrorError> {
    let reason = if spec.topics.is_empty() && spec.patterns.is_empty() && !spec.is_all {
        "a mirror needs topics: choose them with --topic, --pattern or --all"
    } else if spec.bytes_per_second == Some(0) {
        "a rate of 0 copies nothing: leave it out, or use `millrace mirror pause`"
    } else if spec.since_ms.is_some_and(|ms| ms < 0) || spec.keep_ms.is_some_and(|ms| ms < 0) {
        "--since and --keep cannot be negative"
    } else {
        return Ok(());
    };
    Err(MirrorError::refused(reason))
}

/// Creates a mirror, or changes the spec of one that copies or is paused.
pub(in crate::mirror) async fn create<P: NodePlatform>(
    mirrors: &Rc<Mirrors<P>>,
    name: &str,
    spec: Spec,
    is_dry_run: bool,
) -> Result<Plan, MirrorError> {
    check_spec(&spec)?;
    let before = mirrors.link(name).ok();
    match &before {
        Some(link) if matches!(link.phase, Phase::Copying | Phase::Paused) => {}
        Some(link) => {
            return Err(MirrorError::in_phase(
                name,
                link,
                "choose another name, or delete that mirror first",
            ));
        }
        None => stored::check_room(&mirrors.context.view().image, name)?,
    }
    let source = Source::start::<P>(&mirrors.node.peers, &spec, false).await?;
    let known_id = before.as_ref().map(|link| &*link.cluster_id);
    let mut plan = plan(mirrors, (name, known_id), &spec, &source)
        .await
        .map_err(|error| source.explain(error))?;
    plan.notes.extend(source.warnings.iter().cloned());
    if is_dry_run || !plan.problems.is_empty() {
        return Ok(plan);
    }
    let leave_low_ids =
        |_: &_, image: &Image| Ok::<Vec<MetadataRecord>, MirrorError>(producer_ids::leave_low_ids(image));
    controller::propose(&mirrors.node, false, leave_low_ids).await?;
    store_starts(mirrors, name, &source, &plan).await?;
    let link = match &before {
        Some(link) => Link {
            spec,
            ..Link::clone(link)
        },
        None => {
            let (own, source) = (spec.keep_ms, None);
            let link = Link::new(spec, plan.cluster_id.clone(), Phase::Copying);
            Keeps { own, source }.store(link)
        }
    };
    mirrors.replace(name, before.as_deref(), Some(&link)).await?;
    // The steward tries again, and `status` has what remains.
    let followed = steward::follow(mirrors, (name, &link), &source, None).await;
    let errors = followed.map_or_else(|error| vec![error], |followed| followed.errors);
    plan.notes
        .extend(abridged(errors.iter().map(ToString::to_string).collect()));
    Ok(plan)
}

/// Stores where the logs of the chosen topics without a copy start. Their copies list all that they lack from there on.
async fn store_starts<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    name: &str,
    source: &Source,
    plan: &Plan,
) -> Result<(), MirrorError> {
    let view = mirrors.context.view();
    let names = plan.topics.iter().filter(|topic| view.image.topic(topic).is_none());
    let names = Vec::from_iter(names.map(String::as_str));
    if names.is_empty() || view.image.feature_level < SAFE_DEFAULTS_LEVEL {
        return Ok(());
    }
    let mut topics = source.metadata(Some(&plan.cluster_id), Some(names)).await?.topics;
    let counts = Vec::from_iter(topics.iter().map(|topic| topic.partitions.len()));
    // A partition that is offline counts from 0, which hides no gap.
    (topics.iter_mut()).for_each(|topic| topic.partitions.retain(|partition| partition.leader_id >= 0));
    let found = source.offsets_of(topics.iter(), Wanted::LogStart).await?;
    let mut records = Vec::new();
    for (topic, count) in topics.iter().zip(counts) {
        let topic_name = source::name_of(topic);
        let start_of = |index| found.get(&(topic_name.to_owned(), index)).copied().unwrap_or(0);
        let starts = Vec::from_iter((0..).take(count).map(start_of));
        let row = rows::SOURCE_STARTS
            .of(name)
            .at(missing::starts_key(topic_name, topic.topic_id));
        records.extend(starts.iter().any(|start| *start > 0).then(|| row.set(starts)));
    }
    let decide = |_: &Defaults, _: &Image, record: &MetadataRecord| Ok((vec![record.clone()], ()));
    let results: Results<()> = controller::propose_each(&mirrors.node, records, false, decide).await;
    results.into_iter().collect()
}

async fn plan<P: NodePlatform>(
    mirrors: &Rc<Mirrors<P>>,
    (name, known_id): (&str, Option<&str>),
    spec: &Spec,
    source: &Source,
) -> Result<Plan, MirrorError> {
    let view = mirrors.context.view();
    let selection = Selection::of(spec)?.without(stored::moved_names(&view.image, name));
    let selection = selection.without_descriptions();
    let survey = Survey::take(source, (name, known_id), &selection, &Copied::all(&view.image, name)).await?;
    check_other_cluster(&view.image, &survey.cluster_id)?;
    source.check_apis().await?;
    let mut plan = Plan {
        cluster_id: survey.cluster_id.clone(),
        topics: survey.topics.iter().map(|topic| topic.name.clone()).collect(),
        partitions: survey.topics.iter().map(|topic| topic.partitions).sum(),
        notes: survey.notes().collect(),
        ..Plan::default()
    };
    let compacted = abridged(survey.compacted()).join(", ");
    if spec.since_ms.is_some() && !compacted.is_empty() {
        (plan.notes).push(format!(
            "compacted topics are copied whole, in spite of --since: {compacted}"
        ));
    }
    let mut errors = Vec::new();
    let acls = steward::plan_acls(mirrors, (name, spec), source, &survey).await;
    for error in survey.errors {
        // A copy without an original must not keep an operator from changing the mirror.
        match error {
            MirrorError::Orphan { .. } => plan.notes.push(error.to_string()),
            _ => errors.push(error),
        }
    }
    match acls {
        Ok(acls) => {
            let (acls, _) = acls.unwrap_or_default();
            plan.acls = acls.count;
            plan.notes.extend(acls.notes);
            errors.extend(acls.errors);
        }
        Err(error) => errors.push(error),
    }
    for (pattern, _) in (spec.patterns.iter().zip(selection.unmatched(&plan.topics))).filter(|(_, is_idle)| *is_idle) {
        plan.notes.push(format!(
            "the pattern {pattern} chooses no topic yet: it is a regular expression for whole names, like `orders-.*`"
        ));
    }
    if spec.keep_ms.is_some() {
        (plan.notes).push("the copies get a retention.ms of at least --keep, and no retention.bytes".into());
    }
    if spec.skips_acls && Listed::read(source).await.is_err() {
        (plan.notes).push("the mirror's user lacks Describe on the cluster, so it finds only some groups".into());
    }
    let topics = plan.topics.iter().cloned().collect();
    let listed = groups::list(source, &plan.cluster_id, &selection).await?;
    let (readers, unread) = groups::readers_among(source, &listed, &topics).await;
    (plan.groups, plan.bundles) = (readers.len(), stages::bundles(&topics, &readers));
    errors.extend(unread);
    let typed = listed
        .iter()
        .map(|(_, group)| group)
        .filter(|group| group_settings::apply_to(group));
    let typed = Vec::from_iter(
        typed
            .map(|group| &*group.group_id)
            .filter(|id| readers.contains_key(*id)),
    );
    let described = group_settings::read(source, &typed).await;
    plan.notes.extend(described.notes);
    errors.extend(described.errors);
    for claim in claims(mirrors, name, &readers).await {
        // A mirror that exists must stay changeable.
        match claim {
            Ok(claim) if known_id.is_none() => errors.push(MirrorError::refused(claim)),
            Ok(note) | Err(note) => plan.notes.push(note),
        }
    }
    if source.may_be_millrace().await? {
        (plan.notes).extend(
            source
                .check_freezes(name, false)
                .await
                .err()
                .map(|error| error.to_string()),
        );
    }
    let groups = readers.keys().cloned().collect();
    (plan.notes).extend(lockouts::notes(mirrors, (name, spec), source, &Bundle { topics, groups }).await);
    plan.notes.extend(quotas(source).await);
    (plan.notes).extend(descriptions::note(mirrors, (name, &plan.cluster_id), spec, source).await);
    errors.extend(try_topics(mirrors, name, survey.topics).await);
    errors.extend(check_nodes(mirrors, name, spec, &plan.cluster_id).await);
    if errors.iter().all(MirrorError::is_passing) {
        MirrorError::all(&errors)?;
    }
    plan.problems = errors.iter().map(ToString::to_string).collect();
    Ok(plan)
}

/// A sentence for each other mirror that copies offsets of these groups, or whose groups are unknown.
async fn claims<P: NodePlatform>(
    mirrors: &Rc<Mirrors<P>>,
    name: &str,
    readers: &Readers,
) -> Vec<Result<String, String>> {
    let (view, mut claims) = (mirrors.context.view(), Vec::new());
    let others = view.image.rows(&rows::LINK).into_iter();
    for (other, link) in others.filter(|(other, link)| other != name && link.phase.has_copies() && !readers.is_empty())
    {
        let shared = async {
            let (source, selection) = (mirrors.source(&other).await?, Selection::of(&link.spec)?);
            let topics = Copied::all(&view.image, &other)
                .iter()
                .map(|copy| copy.name().to_owned())
                .collect();
            let (theirs, _) = groups::readers(&source, (&link.cluster_id, &selection), &topics).await?;
            Ok::<_, MirrorError>(Vec::from_iter(
                theirs.into_keys().filter(|group| readers.contains_key(group)),
            ))
        };
        match shared.await {
            Ok(shared) if shared.is_empty() => {}
            Ok(shared) => claims.push(Ok(format!(
                "mirror {other} copies the offsets of these groups, too: {}. Leave them out with --exclude-group, or add \
                 the topics to that mirror and promote it in stages",
                abridged(shared).join(", ")
            ))),
            Err(error) => claims.push(Err(format!("mirror {other} may copy the same groups: {error}"))),
        }
    }
    claims
}

pub(super) fn check_other_cluster(image: &Image, cluster_id: &str) -> Result<(), MirrorError> {
    match image.cluster_id == cluster_id {
        true => Err(MirrorError::refused(
            "the source is this cluster: give --from the address of the other one",
        )),
        false => Ok(()),
    }
}

/// Why copies of these topics could not be created.
async fn try_topics<P: NodePlatform>(mirrors: &Mirrors<P>, name: &str, topics: Vec<Original>) -> Vec<MirrorError> {
    held_names::release_for(&mirrors.node, topics.iter().map(|topic| &topic.name)).await;
    let topics = topics
        .into_iter()
        .map(|topic| (topic, mirrors.context.host.random_id()))
        .collect();
    let mirror = name.to_owned();
    let decide = move |defaults: &Defaults, image: &Image, (topic, id): &(Original, _)| {
        Ok((topic.follow((defaults, image), &mirror, (*id, 0))?, ()))
    };
    let results = controller::propose_each(&mirrors.node, topics, true, decide).await;
    results.into_iter().filter_map(Result::err).collect()
}

/// Why nodes cannot read the client file or reach the source.
pub(super) async fn check_nodes<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    name: &str,
    spec: &Spec,
    cluster_id: &str,
) -> Vec<MirrorError> {
    let (view, item) = (mirrors.context.view(), (&spec.brokers, &spec.client_file, cluster_id));
    let others: Vec<_> = view.image.active().filter(|node| *node != view.me).collect();
    let items: Vec<_> = others.iter().map(|node| (Some(*node), item)).collect();
    let results: Results<()> = calls::scatter(mirrors, (name, None), MirrorCallKind::Reach, &items).await;
    let failed = others
        .iter()
        .zip(results)
        .filter_map(|(node, result)| Some((node, result.err()?)));
    failed
        .map(|(node, error)| error.about(format!("node {node}")))
        .collect()
}

/// Serves a call of [`check_nodes`].
pub(in crate::mirror) async fn reach<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (brokers, client_file, cluster_id): (String, Option<String>, String),
) -> Result<(), MirrorError> {
    let spec = Spec {
        brokers,
        client_file,
        ..Spec::default()
    };
    let source = Source::start::<P>(&mirrors.node.peers, &spec, false).await?;
    let reached = source.metadata(Some(&cluster_id), Some(Vec::new())).await;
    reached.map(drop).map_err(|error| source.explain(error))
}

/// A note if the source may have quotas.
async fn quotas(source: &Source) -> Option<String> {
    let quotas = source
        .ask(None, 0..=1, DescribeClientQuotasRequest::default())
        .await
        .ok()?;
    let is_hidden = quotas.error_code == ResponseError::ClusterAuthorizationFailed.code();
    (is_hidden || quotas.entries.is_some_and(|entries| !entries.is_empty()))
        .then(|| "client quotas are not copied: set them with `millrace quota`".into())
}
